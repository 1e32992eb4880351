package redisserver

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

const (
	bootTimeout  = 20 * time.Second // includes loading an append-only file
	queryTimeout = time.Second
	adminTimeout = 30 * time.Second
	pollTick     = 2 * time.Millisecond
	bootTries    = 10
	configFile   = "redis.conf"
)

var errPortTaken = errors.New("port taken")

// An Option configures a server.
type Option func(*Server)

// WithConfig sets a redis.conf directive, as in WithConfig("maxmemory", "1mb").
// A requirepass value is also used by Do, Client and replication.
func WithConfig(directive string, values ...string) Option {
	return func(s *Server) {
		s.config = append(append(s.config, "--"+directive), values...)
		if directive == "requirepass" && len(values) == 1 {
			s.password = values[0]
			s.config = append(s.config, "--masterauth", s.password)
		}
	}
}

// withConfigs sets directives from alternating names and values.
func withConfigs(pairs ...string) Option {
	return func(s *Server) {
		for pair := range slices.Chunk(pairs, 2) {
			WithConfig(pair[0], pair[1])(s)
		}
	}
}

// WithPersistence preserves data across Kill and Restart, using an append-only
// file that is synced before every reply.
func WithPersistence() Option {
	return func(s *Server) {
		WithConfig("appendonly", "yes")(s)
		WithConfig("appendfsync", "always")(s)
	}
}

// WithDefaultUser gives the default user these rules in redis.conf. Do and Client
// log in as an administrator instead, but replicas do not.
func WithDefaultUser(rules string) Option {
	return func(s *Server) {
		s.username, s.password = "admin", "secret"
		s.file += "user admin on >secret ~* &* +@all\nuser default " + rules + "\n"
	}
}

// A Server is a redis-server process on a loopback port, without persistence by
// default. Its methods are safe for concurrent use. If Restart fails, it fails
// the test that started the server.
type Server struct {
	t        testing.TB
	bin      string
	major    int   // version of bin
	host     *Host // nil without OnNetwork
	dir      string
	port     int
	reserved io.Closer // see reservePort; nil without a port
	username string    // empty for the default user
	password string
	tls      bool
	config   []string // arguments from options
	file     string   // initial contents of the configuration file

	mu   sync.Mutex
	proc *process
}

// Start starts a redis-server and waits until it is ready. The server stops
// when the test ends, and its log is printed if the test failed. If
// redis-server is not installed, the test is skipped; see Require.
func Start(t testing.TB, opts ...Option) *Server {
	t.Helper()
	return StartMany(t, 1, opts...)[0]
}

// StartMany starts n independent servers concurrently; see Start.
func StartMany(t testing.TB, n int, opts ...Option) []*Server {
	t.Helper()
	servers := newServers(t, n, opts)
	t.Cleanup(func() { cleanup(servers) })
	if err := inParallel(servers, (*Server).bootOnFreePort); err != nil {
		t.Fatalf("redisserver: start: %v", err)
	}
	return servers
}

func newServers(t testing.TB, n int, opts []Option) []*Server {
	t.Helper()
	bin := Binary(t)
	major, err := majorVersion(bin)
	if err != nil {
		t.Fatalf("redisserver: %v", err)
	}
	servers := make([]*Server, n)
	for i := range servers {
		s := &Server{t: t, bin: bin, major: major, dir: t.TempDir(), tls: AllTLS()}
		for _, opt := range opts {
			opt(s)
		}
		// CONFIG REWRITE and Sentinel need a file to save changes to.
		if err := os.WriteFile(filepath.Join(s.dir, configFile), []byte(s.file), 0o600); err != nil {
			t.Fatalf("redisserver: %v", err)
		}
		servers[i] = s
	}
	return servers
}

// inParallel calls f concurrently for each server and joins the errors.
func inParallel(servers []*Server, f func(*Server) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(servers))
	for i, s := range servers {
		wg.Go(func() { errs[i] = f(s) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func cleanup(servers []*Server) {
	_ = inParallel(servers, func(s *Server) error {
		switch p := s.current(); {
		case p == nil:
		case s.t.Failed():
			p.stopOrAbort()
		default:
			p.stop()
		}
		if s.reserved != nil {
			s.reserved.Close()
		}
		return nil
	})
	for _, s := range servers {
		if s.t.Failed() {
			s.t.Logf("log of redis-server %s:\n%s", s.Addr(), s.log(0))
		}
	}
}

// baseConfig returns the default arguments for a major version.
func baseConfig(major int) []string {
	config := []string{
		"--bind", "127.0.0.1", "--daemonize", "no", "--loglevel", "warning", "--logfile", "",
		"--save", "", "--appendonly", "no",
	}
	if major >= 7 { // a paused replica must not keep its primary from stopping
		config = append(config, "--enable-debug-command", "local", "--shutdown-timeout", "0")
	}
	return config
}

// Addr returns the server's host:port, which is stable across restarts.
func (s *Server) Addr() string { return net.JoinHostPort(s.ip(), strconv.Itoa(s.port)) }

// Major returns the server's major version.
func (s *Server) Major() int { return s.major }

// Pause sends SIGSTOP and waits for the process to stop. The kernel still
// accepts connections and data, but the server does not reply.
func (s *Server) Pause() { s.current().pause() }

// Resume sends SIGCONT.
func (s *Server) Resume() { s.current().resume() }

// Kill sends SIGKILL and waits for the process to exit. Its connections are
// reset, and new ones are refused until Restart.
func (s *Server) Kill() { s.current().kill() }

// Restart stops the server with SIGTERM, if it is running, and starts it with
// the same port, directory and options. It waits until the server is ready.
//
// Data is lost without WithPersistence. CONFIG SET and ACL SETUSER changes are
// lost unless saved by CONFIG REWRITE. Cluster nodes, replicas and sentinels
// keep their roles.
func (s *Server) Restart() {
	s.t.Helper()
	s.current().stop()
	err := s.boot()
	// The port must not change. If another program took it, wait for it to
	// become free.
	for end := time.Now().Add(readyTimeout); errors.Is(err, errPortTaken) && time.Now().Before(end); err = s.boot() {
		time.Sleep(pollInterval)
	}
	if err != nil {
		s.t.Fatalf("redisserver: restart: %v", err)
	}
}

// RestartWith is like Restart, but adds opts to the server's options, as an edit
// of redis.conf would. It must not run concurrently with other methods.
func (s *Server) RestartWith(opts ...Option) {
	s.t.Helper()
	for _, opt := range opts {
		opt(s)
	}
	s.Restart()
}

// Client returns a client with opts applied to the go-redis defaults. It is
// closed when t ends.
func (s *Server) Client(t testing.TB, opts ...func(*redis.Options)) *redis.Client {
	t.Helper()
	return newClient(t, s.Addr(), append([]func(*redis.Options){
		func(o *redis.Options) { o.Username, o.Password, o.TLSConfig = s.username, s.password, configIf(s.tls) },
	}, opts...)...)
}

// NoRetry is a Client option that disables retries and all setup commands
// except HELLO, so that tests can count requests.
func NoRetry(o *redis.Options) {
	o.MaxRetries = -1
	o.DialerRetries = 1
	o.DisableIdentity = true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
}

func newClient(t testing.TB, addr string, opts ...func(*redis.Options)) *redis.Client {
	o := &redis.Options{Addr: addr, TLSConfig: ConfigFromEnv()}
	for _, opt := range opts {
		opt(o)
	}
	c := redis.NewClient(o)
	t.Cleanup(func() { _ = c.Close() })
	if AllTLS() {
		_ = FillPool(t.Context(), c)
	}
	return c
}

// Do runs one command as an administrator and returns the RESP2 reply: a
// string, int64, []any or nil. An error reply fails t. The timeout is 30 s, to
// allow for DEBUG SLEEP. Do uses a temporary connection, so it leaves nothing
// in CLIENT LIST.
func (s *Server) Do(t testing.TB, args ...any) any {
	t.Helper()
	reply, err := s.try(adminTimeout, args...)
	if err != nil {
		t.Fatalf("redisserver: %v: %v", args, err)
	}
	return reply
}

// try is like Do but returns the error instead of failing the test.
func (s *Server) try(timeout time.Duration, args ...any) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	o := &redis.Options{Addr: s.Addr(), Username: s.username, Password: s.password, Protocol: 2, ReadTimeout: timeout, TLSConfig: configIf(s.tls)}
	NoRetry(o)
	c := redis.NewClient(o)
	defer c.Close()
	reply, err := c.Do(ctx, args...).Result()
	if errors.Is(err, redis.Nil) {
		err = nil
	}
	return reply, err
}

func (s *Server) current() *process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc
}

// bootOnFreePort starts the server, trying another port if one is taken.
func (s *Server) bootOnFreePort() error {
	var err error
	for range bootTries {
		if s.port, s.reserved, err = reservePort(); err != nil {
			return err
		}
		if err = s.boot(); err == nil {
			return s.joinNetwork()
		}
		if !errors.Is(err, errPortTaken) {
			return err
		}
		s.reserved.Close()
	}
	return err
}

// boot starts the process and waits until it is ready.
func (s *Server) boot() error {
	log, err := os.OpenFile(s.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	info, err := log.Stat()
	if err != nil {
		return err
	}
	listen, err := s.listenArgs()
	if err != nil {
		return err
	}
	p, err := spawn(s.bin, s.dir, log, slices.Concat([]string{configFile, "--dir", s.dir}, listen, baseConfig(s.major), s.config)...)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.proc = p
	s.mu.Unlock()
	return s.await(p, info.Size())
}

// await waits until p is ready. Errors include its log, from offset logStart.
func (s *Server) await(p *process, logStart int64) error {
	timeout := time.NewTimer(bootTimeout)
	defer timeout.Stop()
	tick := time.NewTicker(pollTick)
	defer tick.Stop()
	for !s.isReady(p.pid()) {
		select {
		case <-tick.C:
		case <-p.exited:
			return s.exitError(logStart)
		case <-timeout.C:
			p.kill()
			return fmt.Errorf("no answer within %v: %s", bootTimeout, s.log(logStart))
		}
	}
	return nil
}

func (s *Server) exitError(logStart int64) error {
	log := s.log(logStart)
	if bytes.Contains(log, []byte("Address already in use")) {
		return fmt.Errorf("%w: %s", errPortTaken, s.Addr())
	}
	return fmt.Errorf("redis-server exited: %s", log)
}

// isReady reports whether process pid is serving commands. Checking the PID
// rules out another server that took the port first.
func (s *Server) isReady(pid int) bool {
	conn, err := net.DialTimeout("tcp", loopback(s.port), queryTimeout)
	if err != nil {
		return false
	}
	defer conn.Close()
	if s.tls {
		conn = tls.Client(conn, TLSConfig())
	}
	_ = conn.SetDeadline(time.Now().Add(queryTimeout))
	r := newRESPReader(conn)
	if s.password != "" {
		_, _ = roundTrip(conn, r, "AUTH", cmp.Or(s.username, "default"), s.password)
	}
	pong, err := roundTrip(conn, r, "PING") // fails while the server is loading
	if err != nil || pong != "+PONG\r\n" {
		return false
	}
	info, err := roundTrip(conn, r, "INFO", "server")
	return err == nil && strings.Contains(info, fmt.Sprintf("\nprocess_id:%d\r", pid))
}

func (s *Server) logPath() string { return filepath.Join(s.dir, "redis.log") }

func (s *Server) log(from int64) []byte {
	log, err := os.ReadFile(s.logPath())
	if err != nil {
		return []byte(err.Error())
	}
	return bytes.TrimSpace(log[min(from, int64(len(log))):])
}
