package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/redislock/redislock"
)

// heldVariable lists the locks of all enclosing runs, separated by spaces. An
// entry is "KEY:TOKEN", with a digest in place of each. Redis does not report
// the tokens of shared holders, so their entry is "KEY:SERVERS:PID".
const heldVariable = "REDISLOCK_HELD"

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%x", sum[:6])
}

// identity returns a digest of the servers and their databases.
func (s *servers) identity() string {
	var all []string
	for _, a := range s.addresses {
		all = append(all, a.String()+"/"+cmp.Or(a.database(), "0"))
	}
	slices.Sort(all)
	return digest(s.sentinel + " " + strings.Join(all, " "))
}

// heldVariableValue returns the value of heldVariable for the command.
func (r *runner) heldVariableValue(locks []*redislock.Lock) string {
	entries := strings.Fields(os.Getenv(heldVariable))
	for _, lock := range locks {
		owner := digest(lock.Token())
		if r.shared {
			owner = r.servers.identity() + ":" + strconv.Itoa(os.Getpid())
		}
		entries = append(entries, digest(lock.Key())+":"+owner)
	}
	return strings.Join(entries, " ")
}

// checkNesting fails if an enclosing run holds one of the names. It confirms a
// match with Redis, because the same name on another server is another lock,
// and a daemon keeps its environment after the enclosing run has ended.
func (w *waiter) checkNesting(ctx context.Context) error {
	owners := make(map[string][]string)
	for entry := range strings.FieldsSeq(os.Getenv(heldVariable)) {
		key, owner, _ := strings.Cut(entry, ":")
		owners[key] = append(owners[key], owner)
	}
	for _, name := range w.names {
		for _, owner := range owners[digest(w.servers.prefix+name)] {
			var info redislock.Info
			err := w.outlastOutage(ctx, func() (err error) {
				info, err = w.locker.Inspect(ctx, name)
				return err
			})
			if err != nil {
				return w.servers.explain(err)
			}
			if !w.stillHolds(owner, info) {
				continue
			}
			err = fmt.Errorf(
				"%q is held by an enclosing redislock run, so waiting for it could deadlock: locks are not reentrant", name)
			if w.try || w.wait.given && w.wait.value == 0 {
				return w.takenError(err) // without waiting there is no deadlock
			}
			return withStatus(statusUsage, err)
		}
	}
	return nil
}

// stillHolds reports whether the owner named in an entry holds the lock.
func (w *waiter) stillHolds(owner string, info redislock.Info) bool {
	if !info.Shared {
		return owner == digest(info.Token)
	}
	servers, process, _ := strings.Cut(owner, ":")
	pid, _ := strconv.Atoi(process)
	return servers == w.servers.identity() && pid > 0 && !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}
