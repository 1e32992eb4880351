package simulation

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	defaultDuration = 2 * time.Second
	shrinkDuration  = time.Minute
)

// settings come from REDISLOCK_SIMULATION and the variables with that prefix.
type settings struct {
	duration time.Duration // setting it also selects a new first seed
	seed     uint64        // _SEED: of the first world
	stride   uint64        // _STRIDE: between seeds; 0 runs one world
	planFile string        // _PLAN: the first plan, in JSON
	shrink   bool          // _SHRINK=true: minimize a failing plan
	tags     []string      // _TAGS: comma-separated; see plan.tags
}

func readSettings(t *testing.T) settings {
	const env = "REDISLOCK_SIMULATION"
	s := settings{
		duration: defaultDuration, seed: 1, stride: 1,
		planFile: os.Getenv(env + "_PLAN"), shrink: os.Getenv(env+"_SHRINK") == "true",
		tags: strings.FieldsFunc(os.Getenv(env+"_TAGS"), func(r rune) bool { return r == ',' }),
	}
	var err error
	if text := os.Getenv(env); text != "" {
		s.seed = uint64(time.Now().UnixNano())
		s.duration, err = time.ParseDuration(text)
		require.NoError(t, err)
	}
	for suffix, n := range map[string]*uint64{"_SEED": &s.seed, "_STRIDE": &s.stride} {
		if text := os.Getenv(env + suffix); text != "" {
			*n, err = strconv.ParseUint(text, 10, 64)
			require.NoError(t, err)
		}
	}
	return s
}

// plan returns the plan for seed. If that lacks a requested tag, it searches
// distant seeds, so that neighboring seeds still get different plans.
func (s settings) plan(t *testing.T, seed uint64) (p plan) {
	if s.planFile != "" && seed == s.seed {
		text, err := os.ReadFile(s.planFile)
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(text, &p))
		return p
	}
	for i := range uint64(10_000) {
		p = newPlan(seed + i<<32 + i)
		if !slices.ContainsFunc(s.tags, func(tag string) bool { return !slices.Contains(p.tags(), tag) }) {
			return p
		}
	}
	t.Fatalf("no world has the tags %v", s.tags)
	return p
}

// totals is the summary that the simulate command reads.
type totals struct {
	Worlds       int
	Simulated    time.Duration
	Acquisitions int
	Faults       map[faultKind]int
	Trace        trace  // of the last world
	Variant      string `json:",omitempty"` // that TestEverySchedule has searched
}

func (s *totals) add(r result) {
	s.Worlds++
	s.Trace = r.trace
	s.Simulated += r.simulated
	s.Acquisitions += r.acquisitions
	for kind, n := range r.faults {
		s.Faults[kind] += n
	}
}

func TestSimulation(t *testing.T) {
	redisserver.SkipIfShort(t)
	s := readSettings(t)
	sum := totals{Faults: make(map[faultKind]int)}
	for began, seed := time.Now(), s.seed; ; seed += s.stride {
		p := s.plan(t, seed)
		r := simulate(t, p)
		sum.add(r)
		if len(r.violations) > 0 {
			t.Errorf("seed %d %v, trace %x: %s\n%s", p.Seed, p.tags(), r.trace, r.violations[0], toJSON(t, p))
			// Less load would fail the throughput check for the wrong reason.
			if s.shrink && p.Kind != overloadWorld {
				p, r = shrink(t, p, r, time.Now().Add(shrinkDuration))
				t.Errorf("shrunk, trace %x: %s\n%s", r.trace, r.violations[0], toJSON(t, p))
			}
		} else if s.stride == 0 {
			t.Logf("trace %x", r.trace)
		}
		if t.Failed() || s.stride == 0 || time.Since(began) >= s.duration {
			break
		}
		runtime.GC() // between worlds, where it cannot affect scheduling
	}
	fmt.Printf("report %s\n", toJSON(t, sum))
}

func toJSON(t *testing.T, v any) []byte {
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return text
}
