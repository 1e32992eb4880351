package redisserver

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
)

// maxBulk is the largest string Redis accepts. A larger size means the reader
// is out of sync.
const maxBulk = 512 << 20

// errMalformed marks bytes that are not RESP, as opposed to a connection that
// ended.
var errMalformed = errors.New("malformed RESP")

// A request is one command as the client sent it.
type request struct {
	raw  []byte
	args []string // empty for an empty array, which a server ignores
}

// A frame is one reply or push as the server sent it.
type frame struct {
	raw   []byte
	kind  byte     // RESP type byte, skipping any attribute
	words []string // the first two elements of an array or push; "" if not strings
}

// A respReader reads complete RESP2 and RESP3 values, preserving their raw
// bytes.
type respReader struct {
	in  *bufio.Reader
	raw []byte // the value being read; ownership passes to the caller
}

func newRESPReader(conn io.Reader) *respReader {
	return &respReader{in: bufio.NewReaderSize(conn, 32<<10)}
}

// partial returns the bytes consumed by the last, incomplete read.
func (r *respReader) partial() []byte { return r.raw }

// request reads one array of bulk strings.
func (r *respReader) request() (request, error) {
	r.raw = nil
	n, err := r.header('*')
	if err != nil {
		return request{}, err
	}
	args := make([]string, 0, max(n, 0))
	for range n {
		size, err := r.header('$')
		if err != nil {
			return request{}, err
		}
		arg, err := r.bulk(size)
		if err != nil {
			return request{}, err
		}
		args = append(args, string(arg))
	}
	return request{raw: r.raw, args: args}, nil
}

// header reads a length line of the given kind.
func (r *respReader) header(kind byte) (int, error) {
	line, err := r.line()
	if err != nil {
		return 0, err
	}
	if line[0] != kind {
		return 0, fmt.Errorf("%w: %q in place of %q", errMalformed, line, kind)
	}
	return size(line)
}

// frame reads one reply. The bare newline that a primary sends as a keepalive
// to a waiting replica is a frame of kind '\n'.
func (r *respReader) frame() (frame, error) {
	r.raw = nil
	if b, err := r.in.Peek(1); err == nil && b[0] == '\n' {
		_, err = r.in.Discard(1)
		return frame{raw: []byte{'\n'}, kind: '\n'}, err
	}
	var f frame
	kind, _, err := r.value(&f.words)
	f.raw, f.kind = r.raw, kind
	return f, err
}

// value reads one value recursively. For a scalar it returns the text. For an
// aggregate it appends the first two elements to words, if non-nil.
func (r *respReader) value(words *[]string) (kind byte, text []byte, err error) {
	line, err := r.line()
	if err != nil {
		return 0, nil, err
	}
	kind = line[0]
	switch kind {
	case '+', '-', ':', '_', '#', ',', '(':
		return kind, line[1:], nil
	}
	n, err := size(line)
	if err != nil {
		return kind, nil, err
	}
	switch kind {
	case '$', '=', '!':
		text, err = r.bulk(n)
	case '*', '~', '>':
		err = r.elements(n, words)
	case '%':
		err = r.elements(2*n, words)
	case '|': // an attribute belongs to the value that follows
		if err = r.elements(2*n, nil); err == nil {
			return r.value(words)
		}
	default:
		err = fmt.Errorf("%w: %q", errMalformed, line)
	}
	return kind, text, err
}

func (r *respReader) elements(n int, words *[]string) error {
	for range n {
		_, text, err := r.value(nil)
		if err != nil {
			return err
		}
		if words != nil && len(*words) < 2 {
			*words = append(*words, string(text))
		}
	}
	return nil
}

// bulk reads n bytes and the line end; a null string (-1) has neither.
func (r *respReader) bulk(n int) ([]byte, error) {
	if n < 0 {
		return nil, nil
	}
	start, end := len(r.raw), len(r.raw)+n+2
	for len(r.raw) < end { // grow as data arrives; n is untrusted
		if err := r.fill(min(end-len(r.raw), 1<<20)); err != nil {
			return nil, err
		}
	}
	if string(r.raw[start+n:]) != "\r\n" {
		return nil, fmt.Errorf("%w: string of %d bytes has no end", errMalformed, n)
	}
	return r.raw[start : start+n], nil
}

// fill reads n bytes into w.raw, keeping a partial read on error.
func (r *respReader) fill(n int) error {
	start := len(r.raw)
	r.raw = slices.Grow(r.raw, n)[:start+n]
	got, err := io.ReadFull(r.in, r.raw[start:])
	r.raw = r.raw[:start+got]
	return err
}

// line reads a non-empty line and returns it without the CRLF.
func (r *respReader) line() ([]byte, error) {
	start := len(r.raw)
	for {
		part, err := r.in.ReadSlice('\n')
		r.raw = append(r.raw, part...)
		if err == nil {
			break
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
	}
	line := r.raw[start:]
	if len(line) < 3 || line[len(line)-2] != '\r' {
		return nil, fmt.Errorf("%w: %q", errMalformed, line)
	}
	return line[:len(line)-2], nil
}

func size(line []byte) (int, error) {
	n, err := strconv.Atoi(string(line[1:]))
	if err != nil || n < -1 || n > maxBulk {
		return 0, fmt.Errorf("%w: %q", errMalformed, line)
	}
	return n, nil
}

// encode returns the RESP encoding of a request.
func encode(args ...string) []byte {
	b := fmt.Appendf(nil, "*%d\r\n", len(args))
	for _, arg := range args {
		b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(arg), arg)
	}
	return b
}

// roundTrip sends one request and returns the raw reply.
func roundTrip(conn io.Writer, r *respReader, args ...string) (string, error) {
	if _, err := conn.Write(encode(args...)); err != nil {
		return "", err
	}
	f, err := r.frame()
	return string(f.raw), err
}
