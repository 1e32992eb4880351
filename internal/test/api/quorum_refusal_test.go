package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/failure"
)

const refusalWarning = "WARN redislock: a server of the quorum cannot be used; going on without it"

// A refuser decides whether a server's new connections are refused.
type refuser struct {
	refuses atomic.Bool
	dials   atomic.Int32
}

// The causes of a refusal, as they appear in its error.
const (
	wrongPassword      = "WRONGPASS"
	expiredCertificate = "certificate has expired"
	ourCertificate     = "bad certificate"
)

// refusedBy calls NewQuorum while the first n servers refuse for the given cause.
func (q *fakeQuorum) refusedBy(n int, cause string) (*redislock.Locker, *refuser, error) {
	f := new(refuser)
	f.refuses.Store(true)
	var clients []redislock.Client
	for i, r := range q.nodes {
		r.OnCommand(func(cmd string, _ ...string) string {
			if i < n && f.refuses.Load() && (cmd == "HELLO" || cmd == "AUTH") {
				return "WRONGPASS invalid username-password pair or user is disabled."
			}
			return ""
		})
		clients = append(clients, r.Connect(func(o *redis.Options) {
			o.Addr, o.DialerRetries, o.Password = fmt.Sprint("127.0.0.1:700", i), 1, "secret"
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if i < n && f.refuses.Load() {
					switch f.dials.Add(1); cause {
					case expiredCertificate:
						return nil, &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired}}
					case ourCertificate:
						return nil, &net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}
					}
				}
				return r.Net.Dial(ctx, network, addr)
			}
		}))
	}
	slow := q.nodes[0].Log.Logger(func(slog.Record) { time.Sleep(time.Millisecond) })
	lk, err := redislock.NewQuorum(clients, redislock.WithLogger(slow))
	return lk, f, err
}

func TestQuorumStartsWithoutMinorityThatRefuses(t *testing.T) {
	for _, cause := range []string{wrongPassword, expiredCertificate, ourCertificate} {
		t.Run(cause, func(t *testing.T) {
			inQuorum(t, 5, func(t *testing.T, q *fakeQuorum) {
				lk, f, err := q.refusedBy(2, cause)
				require.NoError(t, err)
				warnings := q.nodes[0].Logged("")
				require.Len(t, warnings, 2)
				for i, line := range warnings {
					require.Regexp(t, fmt.Sprintf("^%s addr=127.0.0.1:700%d error=.*%s", refusalWarning, i, cause), line)
					require.NotContains(t, line, "secret")
				}
				q.Locker = lk
				q.requireOn("a", q.acquire("a", time.Minute).Token(), 2, 3, 4)

				// A busy Locker must not dial for each request.
				time.Sleep(2 * time.Second)
				f.dials.Store(0)
				for range 30 {
					require.NoError(t, lk.WithLock(t.Context(), "b", time.Minute, doNothing))
					synctest.Wait()
				}
				require.Less(t, f.dials.Load(), int32(30))

				f.refuses.Store(false)
				time.Sleep(time.Second)
				q.requireOn("c", q.acquire("c", time.Minute).Token(), 0, 1, 2, 3, 4)
				time.Sleep(cleanupWindow)
				require.Equal(t, warnings, q.nodes[0].Logged(""))
			})
		})
	}
}

func TestNewQuorumFailsIfRefusalsLeaveNoMajority(t *testing.T) {
	for _, cause := range []string{wrongPassword, expiredCertificate} {
		for servers, refusing := range map[int]int{1: 1, 2: 1, 3: 2, 4: 2, 5: 3} {
			inQuorum(t, servers, func(t *testing.T, q *fakeQuorum) {
				_, _, err := q.refusedBy(refusing, cause)
				require.ErrorContains(t, err, cause)
				time.Sleep(time.Second)
				require.Empty(t, q.nodes[0].Logged(""))
			})
		}
	}
}

// Servers that were down at the start refuse only later. Skipping them must not
// turn that into an outage, which a call would wait for.
func TestQuorumReportsRefusalsAfterStart(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		end := refusing.strike(q.nodes)
		lk, _, err := q.refusedBy(2, wrongPassword)
		require.NoError(t, err)
		require.Empty(t, q.nodes[0].Logged(""))
		end()
		for range 30 {
			time.Sleep(70 * time.Millisecond)
			err := lk.WithLock(t.Context(), "a", time.Minute, doNothing)
			require.ErrorContains(t, err, wrongPassword)
			require.True(t, failure.IsRejected(err), "%v", err)
		}
		require.Len(t, q.nodes[0].Logged(refusalWarning), 2)
	})
}
