// Command simulate runs the simulation reproducibly, one process per world:
//
//	go run ./internal/test/simulation/simulate                      # 200 worlds
//	go run ./internal/test/simulation/simulate -seed 17 -worlds 1   # one world, shrunk if it fails
//	go run ./internal/test/simulation/simulate -tags hot,quorum     # only such worlds
//	go run ./internal/test/simulation/simulate -faults              # check that known bugs are found
//	go run ./internal/test/simulation/simulate -runs 5              # check that each seed repeats its trace
//	go run ./internal/test/simulation/simulate -search              # every schedule of the scenes
//	go run ./internal/test/simulation/simulate -search -faults      # check that the search finds known bugs
//
// It builds the simulation with a patched Go runtime (build.go), which takes
// about a minute the first time.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

func main() {
	log.SetFlags(0)
	seed := flag.Uint64("seed", 1, "seed of the first world")
	worlds := flag.Uint64("worlds", 0, "number of worlds (default 200, or up to 1000 per fault with -faults)")
	limit := flag.Duration("time", 24*time.Hour, "start no world after this time")
	jobs := flag.Int("jobs", 2, "number of worlds to run in parallel")
	runs := flag.Int("runs", 1, "run each world this many times, and fail if its traces differ")
	findFaults := flag.Bool("faults", false, "inject known bugs one at a time and report how soon each is found")
	search := flag.Bool("search", false, "run every schedule of the scenes instead of random worlds; -seed and -worlds then count the scenes' variants, and -tags takes parts of their names, with | between alternatives")
	all := flag.Bool("all", false, "continue after a failure and print every one")
	only := flag.String("only", "", "with -faults: inject only those whose name contains this text")
	tags := flag.String("tags", "", "run only worlds with these comma-separated tags: a kind of world or fault; single, quorum or cluster; exclusive, shared or limited; hooks; outage wait; for recovery worlds, alone (one fault) and nagging (impatient calls throughout); for map worlds, writers, readers, pairs, tries, leader, arrivals or links")
	flag.Parse()
	switch {
	case *worlds > 0:
	case *search:
		*worlds = math.MaxUint32
	case *findFaults:
		*worlds = 1000
	default:
		*worlds = 200
	}
	dir, err := os.MkdirTemp("", "simulate")
	if err != nil {
		log.Fatal(err)
	}
	r := runner{dir: dir, seed: *seed, worlds: *worlds, limit: *limit, jobs: *jobs, runs: *runs, all: *all && !*findFaults, search: *search, progress: *search && !*findFaults}
	if *findFaults {
		err = r.findFaults(*only)
	} else {
		err = r.check(*tags)
	}
	if err := errors.Join(err, os.RemoveAll(dir)); err != nil {
		log.Fatal(err)
	}
}

type runner struct {
	dir          string
	seed, worlds uint64
	limit        time.Duration
	jobs         int
	runs         int  // of each world
	all          bool // continue after a failure
	search       bool // a seed stands for all schedules of one variant of a scene
	progress     bool // print the result of each seed
}

// check runs the worlds and returns the first failure.
func (r *runner) check(tags string) error {
	binary, err := build(r.dir, nil)
	if err != nil {
		return err
	}
	found := r.run(binary, tags)
	fmt.Println(found)
	if found.failure == "" {
		return nil
	}
	if r.worlds == 1 {
		return errors.New(found.failure)
	}
	if r.search {
		return fmt.Errorf("%s\n\nTo reproduce: go run ./internal/test/simulation/simulate -search -worlds 1 -seed %d -tags=%q", found.failure, found.seed, tags)
	}
	return fmt.Errorf("%s\n\nTo reproduce and shrink: go run ./internal/test/simulation/simulate -worlds 1 -seed %d -tags=%s", found.failure, found.seed, tags)
}

// findFaults injects each matching fault and fails if the simulation misses
// one.
func (r *runner) findFaults(only string) error {
	missed, known := 0, faults
	if r.search {
		known = searchFaults
	}
	fmt.Println("| fault | found after | by |\n| --- | --- | --- |")
	for _, f := range known {
		if !strings.Contains(f.name, only) {
			continue
		}
		binary, err := build(r.dir, f.patches)
		if err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		found := r.run(binary, f.tags)
		what := "not found"
		if found.failure == "" {
			missed++
		} else {
			what, _, _ = strings.Cut(found.failure, "\n")
		}
		fmt.Printf("| %s | %s | %s |\n", f.name, found, what)
	}
	if missed > 0 {
		return fmt.Errorf("%d faults were not found", missed)
	}
	return nil
}

// A result sums up one or more worlds.
type result struct {
	Worlds       int
	Simulated    time.Duration
	Acquisitions int
	Faults       map[string]int
	Trace        uint64 // a hash of the events of a single world
	Variant      string // of a single seed of the search

	took    time.Duration
	failure string // output of the first failing world, if any
	seed    uint64 // of that world
}

func (r result) String() string {
	faults := 0
	for _, n := range r.Faults {
		faults += n
	}
	return fmt.Sprintf("%d worlds, %s (%.1f h simulated, %d acquisitions, %d faults)",
		r.Worlds, r.took.Round(100*time.Millisecond), r.Simulated.Hours(), r.Acquisitions, faults)
}

// run runs worlds that have the given tags. It stops at the first failure
// unless r.all is set.
func (r *runner) run(binary string, tags string) result {
	all := result{Faults: make(map[string]int)}
	began, next := time.Now(), r.seed
	var mu sync.Mutex
	var wg sync.WaitGroup
	for range r.jobs {
		wg.Go(func() {
			for {
				mu.Lock()
				seed := next
				next++
				done := seed >= r.seed+r.worlds || all.failure != "" && !r.all || time.Since(began) >= r.limit
				mu.Unlock()
				if done {
					return
				}
				started := time.Now()
				one := r.repeatWorld(binary, seed, tags)
				one.took = time.Since(started)
				if one.Worlds == 0 && one.failure == "" { // past the last variant
					return
				}
				mu.Lock()
				all.add(one)
				if r.progress {
					fmt.Printf("seed %d, %s: %s\n", seed, one.Variant, one)
				}
				if r.all && one.failure != "" {
					fmt.Printf("seed %d fails:\n%s\n\n", seed, one.failure)
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	all.took = time.Since(began)
	return all
}

func (r *result) add(one result) {
	r.Worlds += max(one.Worlds, 1) // the search plays one for each schedule
	r.Simulated += one.Simulated
	r.Acquisitions += one.Acquisitions
	for kind, n := range one.Faults {
		r.Faults[kind] += n
	}
	if one.failure != "" && r.failure == "" {
		r.failure, r.seed = one.failure, one.seed
	}
}

// repeatWorld runs one world r.runs times. It fails if two runs differ.
func (r *runner) repeatWorld(binary string, seed uint64, tags string) result {
	first := r.runWorld(binary, seed, tags, r.worlds == 1)
	for run := 2; run <= r.runs && first.failure == ""; run++ {
		if again := r.runWorld(binary, seed, tags, false); again.Trace != first.Trace {
			first.seed = seed
			first.failure = fmt.Sprintf("seed %d has trace %x in run 1, and %x in run %d", seed, first.Trace, again.Trace, run)
		}
	}
	return first
}

// runWorld runs one world, with one thread and no garbage collection to keep
// scheduling deterministic.
func (r *runner) runWorld(binary string, seed uint64, tags string, shrink bool) (res result) {
	test := "^TestSimulation$"
	if r.search {
		test = "^TestEverySchedule$"
	}
	cmd := exec.Command(binary, "-test.run="+test, "-test.v")
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=2GiB",
		"REDISLOCK_SIMULATION_STRIDE=0", fmt.Sprint("REDISLOCK_SIMULATION_SEED=", seed),
		"REDISLOCK_SIMULATION_TAGS="+tags, fmt.Sprint("REDISLOCK_SIMULATION_SHRINK=", shrink))
	out, err := cmd.CombinedOutput()
	for line := range strings.Lines(string(out)) {
		if report, ok := strings.CutPrefix(line, "report "); ok {
			err = errors.Join(err, json.Unmarshal([]byte(report), &res))
		}
	}
	if err != nil {
		_, text, _ := strings.Cut(string(out), "\n") // skip "=== RUN"
		res.failure, res.seed = strings.TrimSpace(text), seed
		if text == "" {
			res.failure = err.Error()
		}
	}
	return res
}
