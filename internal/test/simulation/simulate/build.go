package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// deterministic removes chance and machine speed from the runtime's decisions:
// the order of select cases, map iteration and simultaneous timers, and
// preemption. Each bubble restarts the random sequence. With one thread and no
// garbage collection, a world then runs the same way nearly every time.
var deterministic = []patch{
	{"runtime/rand.go", "\tseed := &globalRand.seed\n", "\tstartupRand = sameRand[:]\n\tseed := &globalRand.seed\n"},
	{"runtime/rand.go", "func rand() uint64 {\n", "func rand() uint64 {\n\tif mainStarted {\n\t\treturn bubbleRand()\n\t}\n"},
	{"runtime/rand.go", "// rand32 is uint32(rand())", `var sameRand = [16]byte{1, 15: 1}

var bubbleState, outsideState uint64

//go:nosplit
func bubbleRand() uint64 {
	state := &outsideState
	if gp := getg(); gp.bubble != nil || gp.m.curg != nil && gp.m.curg.bubble != nil {
		state = &bubbleState
	}
	*state += 0x9e3779b97f4a7c15
	z := *state
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// rand32 is uint32(rand())`},
	// A thread can start at any moment, so it must not advance the sequence.
	{"runtime/rand.go", "\tmp.chacha8.Init64(seed)\n", "\tmp.chacha8.Init64(seed)\n\tmp.cheaprand = 1\n\treturn\n"},
	// Addresses vary with the number of threads at startup. They would decide the
	// order of a map whose keys are interfaces, such as a context's children. So
	// hash the order in which such pointers were first seen, while there is room.
	{"runtime/alg.go", "func interhash(p unsafe.Pointer, h uintptr) uintptr {\n", `var (
	serials    [1 << 20]struct{ addr, serial uintptr }
	lastSerial uintptr
)

func serialOf(addr uintptr) uintptr {
	for i := memhash(noescape(unsafe.Pointer(&addr)), 0, goarch.PtrSize); ; i++ {
		s := &serials[i%uintptr(len(serials))]
		if s.serial == 0 {
			if lastSerial == uintptr(len(serials)/2) {
				return addr
			}
			lastSerial++
			s.addr, s.serial = addr, lastSerial
		}
		if s.addr == addr {
			return s.serial
		}
	}
}

func interhash(p unsafe.Pointer, h uintptr) uintptr {
	if a := (*iface)(p); a.tab != nil && a.tab.Type.Kind() == abi.Pointer {
		serial := serialOf(uintptr(a.data))
		return memhash(noescape(unsafe.Pointer(&serial)), h, goarch.PtrSize)
	}
`},
	{"runtime/select.go", "j := cheaprandn(uint32(norder + 1))", "j := cheaprandn(uint32(norder + 1))\n\t\tif gp.bubble != nil {\n\t\t\tj = uint32(bubbleRand() % uint64(norder+1))\n\t\t}"},
	// A select starts its timers in the order of their channels' addresses, and each
	// timer draws a number to break ties. So sort channels by age instead.
	{"runtime/chan.go", "type hchan struct {\n", "var chansMade uintptr\n\ntype hchan struct {\n"},
	{"runtime/chan.go", "\tlock mutex\n", "\tlock mutex\n\tserial uintptr\n"},
	{"runtime/chan.go", "\tc.dataqsiz = uint(size)\n", "\tc.dataqsiz = uint(size)\n\tc.serial = atomic.Xadduintptr(&chansMade, 1)\n"},
	{"runtime/select.go", "return uintptr(unsafe.Pointer(c))", "return c.serial"},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = uint32(bubbleRand())"},
	{"runtime/synctest.go", "\tbubble.now = synctestBaseTime\n", "\tbubble.now = synctestBaseTime\n\tbubbleState, bubbleWall = 0, 0\n"},
	{"runtime/proc.go", "if pp.schedtick%61 == 0 && !sched.runq.empty() {", "if false {"},
	{"internal/sync/mutex.go", "starvationThresholdNs = 1e6", "starvationThresholdNs = 1 << 60"},
	{"runtime/proc.go", "if retake(now) != 0 {", "if false {"},
}

// twoClocks gives a bubble a wall clock that can step independently of its
// monotonic clock.
var twoClocks = []patch{
	{"runtime/time.go", "\t\tsec = bubble.now / (1000 * 1000 * 1000)\n\t\tnsec = int32(bubble.now % (1000 * 1000 * 1000))\n",
		"\t\twall := bubble.now + bubbleWall\n\t\tsec = wall / (1000 * 1000 * 1000)\n\t\tnsec = int32(wall % (1000 * 1000 * 1000))\n"},
	{"runtime/time.go", "\t\treturn sec, nsec, 0\n", "\t\treturn sec, nsec, bubble.now\n"},
	{"runtime/time.go", "//go:linkname time_runtimeNow time.runtimeNow\n", "//go:linkname bubbleWall\nvar bubbleWall int64\n\n//go:linkname time_runtimeNow time.runtimeNow\n"},
}

// An overlay makes the go command read patched copies of files.
type overlay struct {
	dir     string            // holds the copies
	Replace map[string]string // from original to copy
}

// apply patches copies of files under root.
func (o *overlay) apply(root string, patches []patch) error {
	for _, p := range patches {
		original := filepath.Join(root, p.file)
		changed, known := o.Replace[original]
		if !known {
			changed = filepath.Join(o.dir, fmt.Sprint(len(o.Replace), "-", filepath.Base(p.file)))
		}
		from := original
		if known {
			from = changed
		}
		text, err := os.ReadFile(from)
		if err != nil {
			return err
		}
		if n := strings.Count(string(text), p.old); n != 1 {
			return fmt.Errorf("%s has %d occurrences of %q, want 1", original, n, p.old)
		}
		if err := os.WriteFile(changed, []byte(strings.Replace(string(text), p.old, p.new, 1)), 0o600); err != nil {
			return err
		}
		o.Replace[original] = changed
	}
	return nil
}

// build compiles the simulation with the given patches to the library.
func build(dir string, patches []patch) (binary string, err error) {
	env, err := exec.Command("go", "env", "GOROOT", "GOMOD").Output()
	if err != nil {
		return "", err
	}
	goroot, gomod, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	if goroot, err = linkGOROOT(goroot, dir); err != nil {
		return "", err
	}
	root := filepath.Dir(gomod)
	o := overlay{dir: dir, Replace: make(map[string]string)}
	if err := o.apply(filepath.Join(goroot, "src"), slices.Concat(deterministic, twoClocks)); err != nil {
		return "", err
	}
	if err := o.apply(root, patches); err != nil {
		return "", err
	}
	text, err := json.Marshal(o)
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return "", err
	}
	binary = filepath.Join(dir, "simulation.test")
	cmd := exec.Command("go", "test", "-c", "-vet=off", "-ldflags=-w", "-tags", "simulate", "-overlay", file, "-o", binary, "./internal/test/simulation")
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "GOROOT="+goroot, "GOTOOLCHAIN=local", "GOEXPERIMENT="+fixedHeapExperiment(goroot))
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return binary, nil
}

// linkGOROOT returns another path to goroot. Overlays cannot replace files in
// the module cache, where downloaded toolchains live.
func linkGOROOT(goroot, dir string) (string, error) {
	link := filepath.Join(dir, "go")
	if err := os.Symlink(goroot, link); err != nil && !os.IsExist(err) {
		return "", err
	}
	return link, nil
}

// fixedHeapExperiment returns the GOEXPERIMENT that fixes the heap's base
// address. Before Go 1.26 none is needed.
func fixedHeapExperiment(goroot string) string {
	flags, err := os.ReadFile(filepath.Join(goroot, "src/internal/goexperiment/flags.go"))
	if err != nil || !strings.Contains(string(flags), "RandomizedHeapBase64") {
		return ""
	}
	return "norandomizedheapbase64"
}
