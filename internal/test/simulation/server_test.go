package simulation

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/fakelua"
	"github.com/redislock/redislock/internal/transport"
)

// A redisServer is a simulated Redis with its own clock. It reports the effect
// of each script to the checker.
type redisServer struct {
	*world
	id         int
	clock      *clock
	restarting atomic.Bool
	refusing   map[faultKind]*atomic.Int32 // counts the active faults of each kind in refusals
	current    atomic.Pointer[instance]
}

// An instance is one run of a server, from its start to its crash.
type instance struct {
	*redisServer
	mini *miniredis.Miniredis
	lua  *fakelua.Interpreter

	running sync.Mutex        // held while a script runs
	scripts map[string]string // sources by digest
	crashed bool

	afterScript func(script string) // may be nil
}

func newRedisServer(w *world, id int, c *clock) *redisServer {
	s := &redisServer{world: w, id: id, clock: c, refusing: make(map[faultKind]*atomic.Int32)}
	for kind := range refusals {
		s.refusing[kind] = new(atomic.Int32)
	}
	s.start(snapshot{})
	return s
}

// start starts a new instance with the keys of data that s owns.
func (s *redisServer) start(data snapshot) {
	i := &instance{redisServer: s, mini: miniredis.NewMiniRedis(), scripts: make(map[string]string)}
	conn, err := i.mini.Dial() // starts miniredis without a listener
	if err = errors.Join(err, conn.Close()); err != nil {
		panic(err)
	}
	i.mini.SetTime(s.clock.now())
	i.mini.ClockTTL(true)
	for key, e := range data.entries {
		if s.owns(key) {
			i.restore(key, e)
		}
	}
	s.checker.restarted(s, i.readAll())
	i.lua = fakelua.New(i.mini.Server(), false)
	i.mini.Server().SetPreHook(i.intercept)
	s.current.Store(i)
}

// lock returns the current instance with its running mutex held.
func (s *redisServer) lock() *instance {
	i := s.current.Load()
	i.running.Lock()
	return i
}

func (s *redisServer) crash() {
	i := s.lock()
	i.crashed = true
	i.running.Unlock()
	i.mini.Close()
}

// serve accepts a connection.
func (s *redisServer) serve(c net.Conn) {
	i := s.lock()
	defer i.running.Unlock()
	if i.crashed {
		_ = c.Close()
		return
	}
	i.mini.Server().ServeConn(c)
}

// intercept runs before each command, including those that scripts call.
func (i *instance) intercept(peer *server.Peer, cmd string, args ...string) (replied bool) {
	switch {
	case cmd == "SUBSCRIBE" && i.plan.NoPubSub:
		peer.WriteError("NOPERM this user has no permissions to access one of the channels used as arguments")
		return true
	case cmd == "INFO": // miniredis lacks this section
		peer.WriteBulk(fmt.Sprintf("# Server\r\nrun_id:%040d\r\n", i.id))
		return true
	case cmd == "CLUSTER" && i.slots != nil:
		i.slots.reply(peer)
		return true
	case slices.Contains(writes, cmd):
		return i.refuse(peer, faultNoWrites)
	case cmd == "PUBLISH":
		i.broadcast(args[0], args[1])
	case cmd == "EVALSHA" || cmd == "EVAL":
		i.eval(peer, cmd, args)
		return true
	}
	return false
}

// writes are the commands with which scripts change keys.
var writes = []string{"SET", "DEL", "PEXPIRE", "ZADD", "ZREM", "ZPOPMIN", "HSET", "HDEL"}

// refuse replies with an error if a fault of one of the kinds is active, and
// reports whether it did.
func (s *redisServer) refuse(peer *server.Peer, kinds ...faultKind) bool {
	for _, kind := range kinds {
		if s.refusing[kind].Load() > 0 {
			peer.WriteError(refusals[kind])
			return true
		}
	}
	return false
}

// eval runs a script atomically, on the server's clock.
func (i *instance) eval(peer *server.Peer, cmd string, args []string) {
	i.running.Lock()
	defer i.running.Unlock()
	if i.crashed || i.redirect(args[2], peer) {
		return
	}
	if i.refuse(peer, faultBusy, faultLoading, faultUnfamiliar) || args[1] != "1" && i.refuse(peer, faultMigrate) {
		return
	}
	source := args[0]
	if cmd == "EVAL" {
		i.scripts[transport.NewScript(source).Digest()] = source
	} else if source = i.scripts[args[0]]; source == "" {
		peer.WriteError("NOSCRIPT No matching script. Please use EVAL.")
		return
	}
	n, err := strconv.Atoi(args[1])
	if err != nil {
		panic(err)
	}
	keys, args := args[2:2+n], args[2+n:]
	i.mini.SetTime(i.clock.now())
	i.lua.Run(source, keys, args, peer)
	i.heartbeat.beat(time.Since(i.began))
	if prefix, name, _ := strings.Cut(keys[0], lockPrefix); name != "" && (prefix == "" || prefix == hookPrefix) {
		s := i.read(keys[0], prefix+companionKey(name, leasesSuffix), prefix+companionKey(name, holdersSuffix))
		i.checker.scriptRan(i.id, name, scriptName(source), args, s.grants(name))
	}
	if i.afterScript != nil {
		i.afterScript(scriptName(source))
	}
}

// libraryScripts are the embedded scripts, which differ from the files in lua/
// when the simulate command injects a fault.
//
//go:linkname libraryScripts github.com/redislock/redislock.scripts
var libraryScripts protocol.Scripts

func scriptName(source string) string {
	for _, s := range libraryScripts {
		if s.Source() == source {
			return s.Name
		}
	}
	panic("unknown script: " + source)
}

func (s *redisServer) flushScripts() {
	i := s.lock()
	defer i.running.Unlock()
	clear(i.scripts)
}

// stepClock moves the clock. Redis stores when a key expires and miniredis how
// long it has left, so a step back has to be added to the TTLs.
func (s *redisServer) stepClock(step time.Duration) {
	i := s.lock()
	defer i.running.Unlock()
	if i.crashed {
		return
	}
	s.checker.clockStepped(s.id, step)
	i.mini.SetTime(s.clock.now())
	i.mini.Keys() // updates the TTLs
	s.clock.step(step)
	i.mini.SetTime(s.clock.now())
	if step < 0 {
		i.mini.FastForward(step)
	}
}

// snapshot copies all keys. It also works after a crash.
func (s *redisServer) snapshot() snapshot {
	i := s.lock()
	defer i.running.Unlock()
	return i.readAll()
}

func (s *redisServer) subscriptions() []string { return s.current.Load().mini.PubSubChannels("*") }
