package integration_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// These tests check that a wrong setup is named, by Check and by the call that
// fails.

// advisedRules returns the ACL rules that err asks for.
func advisedRules(t *testing.T, err error) []string {
	t.Helper()
	require.Error(t, err)
	_, rules, found := strings.Cut(err.Error(), "; add to the user's ACL: ")
	require.True(t, found, "no advice in %q", err)
	return strings.Fields(rules)
}

func lockOnce(ctx context.Context, lk *redislock.Locker, name string) error {
	return lk.WithLock(ctx, name, time.Minute, func(context.Context, *redislock.Lock) error { return nil })
}

func codesOf(findings []redislock.Finding) (codes []string) {
	for _, f := range findings {
		codes = append(codes, f.Code)
	}
	return codes
}

func TestServerACLAdviceOfFirstAcquireSuffices(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"single", "replicas", "cluster", "quorum"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := startSite(t, kind)
			expect := func(prefix, name, acl, want string) {
				t.Helper()
				s.setUser(t, "app", strings.Fields(acl)...)
				rules := advisedRules(t, lockOnce(t.Context(), s.locker(t, redislock.WithPrefix(prefix)), name))
				require.Equal(t, want, strings.Join(rules, " "), acl)
				s.setUser(t, "app", append(strings.Fields(acl), rules...)...)
				require.NoError(t, lockOnce(t.Context(), s.locker(t, redislock.WithPrefix(prefix)), name), acl)
			}
			expect("app:", "a", "~app:* +@all", "~app:* ~{app:*")
			expect("", "app:a", "~app:* +@all", "~app:* ~{app:*")
			expect("[my app]*", "a", "~app:* +@all", `~\[my?app]\** ~{\[my?app]\**`)
			expect("app:", "a", "~* +@read +@write +@scripting +@connection +info +cluster +wait", "+time")
			expect("app:", "a", "~* +@all -set", "+set")
			expect("app:", "a", "~* +@all -@scripting", "+eval +evalsha")
			switch kind {
			case "replicas":
				expect("app:", "a", "~* +@all -wait", "+wait")
			case "cluster":
				expect("app:", "a", "~* +@all -cluster", "+cluster|slots")
			}
		})
	}
}

// The lock is taken with the documented ACL, and then one rule is withdrawn.
func TestServerEveryCallNamesTheMissingRule(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"single", "cluster", "quorum"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx, s := t.Context(), startSite(t, kind)
			lk := s.locker(t)
			var (
				lock *redislock.Lock
				set  *redislock.Locks
			)
			errorOf := func(_ any, err error) error { return err }
			list := func() (err error) {
				for _, err = range lk.List(ctx, "") {
				}
				return err
			}
			for i, tt := range []struct {
				name, deny, want string
				call             func() error
			}{
				{"Inspect", "-@scripting", "+eval +evalsha", func() error { return errorOf(lk.Inspect(ctx, lock.Name())) }},
				{"List, scanning", "-scan", "+scan", list},
				{"List, inspecting", "-@scripting", "+eval +evalsha", list},
				{"Revoke", "resetkeys", "~lock:* ~{lock:*", func() error { return errorOf(lk.Revoke(ctx, lock.Name())) }},
				{"Break", "-del", "+del", func() error { return errorOf(lk.Break(ctx, lock.Name())) }},
				{"TTL", "-pttl", "+pttl", func() error { return errorOf(lock.TTL(ctx)) }},
				{"Extend", "-pexpire", "+pexpire", func() error { return lock.Extend(ctx, time.Hour) }},
				{"Locks.Extend", "-pexpire", "+pexpire", func() error { return set.Extend(ctx, time.Hour) }},
				{"Release", "-del", "+del", func() error { return lock.Release(ctx) }},
			} {
				s.setUser(t, "app", documentedACL(t)...)
				var err error
				set, err = lk.AcquireAll(ctx, []string{fmt.Sprint("a", i), fmt.Sprint("b", i)}, time.Hour)
				require.NoError(t, err)
				lock, err = lk.Acquire(ctx, fmt.Sprint("c", i), time.Hour)
				require.NoError(t, err)

				s.setUser(t, "app", append(documentedACL(t), tt.deny)...)
				err = tt.call()
				require.ErrorAs(t, err, new(redis.Error), tt.name)
				advice := "; add to the user's ACL: " + tt.want
				assert.ErrorContains(t, err, advice, tt.name)
				assert.NotContains(t, err.Error(), advice+advice, tt.name)
			}

			s.setUser(t, "app", documentedACL(t)...)
			_, err := lk.Once(ctx, "job", time.Now(), time.Hour, func(context.Context, *redislock.Lock) error {
				s.setUser(t, "app", append(documentedACL(t), "-set")...)
				return nil
			})
			assert.Regexp(t, `recording the tick: .*; add to the user's ACL: \+set`, err)

			if s.quorum {
				return // its acquisitions need GET, and would fail before the read
			}
			s.setUser(t, "app", append(documentedACL(t), "-get")...)
			_, err = lk.Once(ctx, "other job", time.Now(), time.Hour, func(context.Context, *redislock.Lock) error { return nil })
			assert.Regexp(t, `reading the last tick: [^"]*; add to the user's ACL: \+get`, err)
		})
	}
}

// handOver takes a lock through its life and passes it to a waiter of other.
func handOver(ctx context.Context, lk, other *redislock.Locker, name string) error {
	lock, err := lk.TryAcquire(ctx, name, time.Minute)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Release(ctx) }()
	next := make(chan error, 1)
	go func() { next <- lockOnce(ctx, other, name) }()
	// Without +zrem, a waiter that gives up blocks its name, so it gets another.
	if _, err := lk.TryAcquire(ctx, name+" kept", time.Minute); err != nil {
		return err
	}
	if err := contend(ctx, other, name+" kept"); !isNotAcquired(err) {
		return fmt.Errorf("acquire while held: want ErrNotAcquired, got %w", err)
	}
	_, err = lock.TTL(ctx)
	if err := errors.Join(err, lock.Extend(ctx, time.Minute), lock.Release(ctx)); err != nil {
		return err
	}
	return <-next
}

// Whichever rule is missing, Check fails exactly if exclusive locks do, and
// names the rule if they need it at all. The ACL log shows what go-redis sends.
func TestServerCheckAgreesWithUseWithoutEachRule(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	for _, tt := range []struct {
		kind         string
		replicaReads bool
	}{
		{"replicas", false}, {"quorum", false}, {"sentinel", false}, {"sentinel", true}, {"cluster", false}, {"cluster", true},
	} {
		t.Run(fmt.Sprint(tt.kind, " ", tt.replicaReads), func(t *testing.T) {
			t.Parallel()
			s := startSite(t, tt.kind)
			s.readTimeout, s.replicaReads = time.Second, tt.replicaReads
			all := append(documentedACL(t), "+readonly")
			for i, rule := range all {
				if rule == "resetchannels" || rule == "+info" && s.quorum { // NewQuorum fails
					continue
				}
				t.Run(rule, func(t *testing.T) {
					s.setUser(t, "app", slices.Delete(slices.Clone(all), i, i+1)...)
					s.compareCheckWithUse(t, rule)
				})
			}
		})
	}
}

func (s *site) compareCheckWithUse(t *testing.T, missing string) {
	for _, server := range s.primaries {
		server.Do(t, "SCRIPT", "FLUSH")
		server.Do(t, "ACL", "LOG", "RESET")
	}
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	poll := redislock.WithPollInterval(20 * time.Millisecond)
	useErr := handOver(ctx, s.locker(t, poll), s.locker(t, poll), t.Name())
	denied := slices.ContainsFunc(s.primaries, func(server *redisserver.Server) bool {
		// A denied PING serves its purpose.
		return len(aclDenials(t, server.Client(t), "ping")) > 0
	})

	findings, err := runCheck(t, s.locker(t))
	require.Equal(t, useErr != nil, err != nil, "use: %v\nCheck: %v", useErr, err)
	if denied || err != nil {
		assert.Contains(t, fmt.Sprint(findings, err), missing)
	}
	unneeded := missing == "+command" && !denied || missing == "+asking" && s.cluster == nil
	if unneeded {
		assert.Empty(t, findings)
	}
}

func TestServerCheckRejectsClientThatMissesSlots(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := startSite(t, "cluster")
	asApp := func(o *redis.Options) { o.Username, o.Password = "app", "secret" }
	plain := redislock.New(s.servers[0].Client(t, asApp))
	var useErr error
	for i := 0; useErr == nil; i++ {
		useErr = lockOnce(ctx, plain, strconv.Itoa(i))
	}
	assert.ErrorContains(t, useErr, "NewClusterClient")

	for _, rules := range [][]string{documentedACL(t), append(documentedACL(t), "-info", "-cluster")} {
		s.setUser(t, "app", rules...)
		for range 10 { // one scratch lock alone passes a third of the time
			_, err := runCheck(t, plain)
			require.ErrorContains(t, err, "NewClusterClient")
		}
	}
	s.setUser(t, "app", documentedACL(t)...)

	// A hash tag in the prefix keeps all locks on one node.
	owner := s.cluster.Primary(t, "lock:{tag}")
	_, err := runCheck(t, redislock.New(owner.Client(t, asApp), redislock.WithPrefix("lock:{tag}")))
	assert.NoError(t, err)

	forget := []any{"CLUSTER", "DELSLOTS"}
	for slot := range 500 {
		forget = append(forget, slot)
	}
	// A node adopts the slots that their owner still claims, so that goes first.
	for _, server := range s.servers {
		server.Do(t, forget...)
	}
	_, err = runCheck(t, s.locker(t))
	assert.Error(t, err, "some slots have no owner")
}

// One server that has all slots suits either client, but other servers do not.
func TestServerCheckNamesTheRightClient(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	findings, err := runCheck(t, redislock.New(redisserver.StartCluster(t, 1, 0).Nodes()[0].Client(t)))
	require.NoError(t, err)
	assert.Empty(t, findings)

	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{redisserver.Start(t).Addr()}, TLSConfig: redisserver.ConfigFromEnv()})
	defer client.Close()
	_, err = runCheck(t, redislock.New(client))
	assert.ErrorContains(t, err, "use redis.NewClient")
	assert.ErrorContains(t, lockOnce(ctx, redislock.New(client), "a"), "use redis.NewClient")
}

func TestServerCheckWithNarrowKeyRules(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"single", "cluster", "quorum"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx, s := t.Context(), startSite(t, kind)
			for _, server := range s.servers { // this user may read the setting
				server.Do(t, "CONFIG", "SET", "appendfsync", "always")
			}
			acl := strings.Fields("~app:* ~{app:* resetchannels &inbox:* +@all")
			s.setUser(t, "app", acl...)
			lk := s.locker(t, redislock.WithPrefix(""))
			require.NoError(t, lockOnce(ctx, lk, "app:a"))
			findings, err := runCheck(t, lk)
			require.NoError(t, err)
			assert.Equal(t, []string{"unknown"}, slices.Compact(codesOf(findings)), "%v", findings)

			// Commands are still tried, with or without a prefix.
			s.setUser(t, "app", append(acl, "-time")...)
			_, err = runCheck(t, lk)
			assert.Equal(t, []string{"+time"}, advisedRules(t, err))
			_, err = runCheck(t, s.locker(t))
			assert.Equal(t, []string{"+time", "~lock:*", "~{lock:*"}, advisedRules(t, err))
		})
	}
}

func TestServerCheckReportsSlowSentinelClient(t *testing.T) {
	t.Parallel()
	s := startSite(t, "sentinel")
	for _, s.replicaReads = range []bool{false, true} {
		for timeout, want := range map[time.Duration][]string{0: {"timeout"}, -1: {"timeout"}, time.Second: nil} {
			s.readTimeout = timeout
			findings, err := runCheck(t, s.locker(t))
			require.NoError(t, err)
			assert.Equal(t, want, codesOf(findings), "%v", findings)
		}
	}
	for _, spoil := range []func(*redis.FailoverOptions){
		func(o *redis.FailoverOptions) { o.DialTimeout = time.Second },
		func(o *redis.FailoverOptions) { o.MaxRetries = 0 },
		func(o *redis.FailoverOptions) { o.DialerRetries = 0 },
	} {
		sound := func(o *redis.FailoverOptions) { o.ReadTimeout, o.MaxRetries, o.DialerRetries = time.Second, -1, 1 }
		soleFinding(t, redislock.New(s.sentinel.Client(t, sound, spoil)), "timeout")
	}
	type wrapper struct{ redis.UniversalClient }
	assert.Contains(t, soleFinding(t, redislock.New(wrapper{s.sentinel.Client(t)}), "timeout").Message, "ReadTimeout")

	_, err := runCheck(t, redislock.New(s.sentinel.Sentinels()[0].Client(t)))
	assert.ErrorContains(t, err, "NewFailoverClient")
}
