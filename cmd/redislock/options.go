package main

import (
	"errors"
	"flag"
	"strconv"
	"time"

	"github.com/redislock/redislock"
)

const (
	defaultTTL   = 30 * time.Second
	defaultGrace = 10 * time.Second
)

// options holds the flags of all subcommands.
type options struct {
	servers servers

	ttl, wait, grace    duration
	fixedTTL            duration // the -ttl of acquire and extend
	minHold, maxHold    duration
	once, maxAge        duration
	try, shared         bool
	limit, takenStatus  int
	metadata, shellLine string
	file                string
	json, yes, man      bool
}

func newOptions() *options {
	return &options{servers: servers{prefix: "lock:", nodeTimeout: duration{min: time.Millisecond}}, takenStatus: statusTaken}
}

// serverFlags defines the global flags. They default to their current values,
// because they are parsed both before and after the subcommand.
func (o *options) serverFlags(flags *flag.FlagSet) {
	s, c := &o.servers, &o.servers.certificates
	flags.Func("redis", "`URL` of Redis: redis://user:password@host:port/database, rediss:// for TLS,\n"+
		"unix:///path or host:port. Several URLs form a quorum of independent servers.\n"+
		"The default is $REDIS_URL, or else "+defaultURL+".\n"+
		"$REDISCLI_AUTH, or else $VALKEYCLI_AUTH, is the password if the URL has none.",
		func(text string) error {
			s.urls = append(s.urls, text)
			return nil // validated later, since package flag would quote the value
		})
	flags.BoolVar(&s.cluster, "cluster", s.cluster, "the URLs are nodes of one Redis Cluster")
	flags.StringVar(&s.sentinel, "sentinel", s.sentinel, "the URLs are sentinels that monitor the primary `NAME`")
	flags.StringVar(&s.prefix, "prefix", s.prefix, "prepend `TEXT` to each name to form its Redis key")
	flags.StringVar(&c.caFile, "cacert", c.caFile, "verify the servers with the CA certificates in this PEM `FILE`")
	flags.StringVar(&c.certFile, "cert", c.certFile, "present the client certificate in this PEM `FILE`")
	flags.StringVar(&c.keyFile, "key", c.keyFile, "read the private key for -cert from `FILE` (default: the -cert file)")
	flags.Func("replicas", "count a lease only once `N` replicas have acknowledged it; with fewer,\n"+
		"nothing is granted and held locks run out. For run, acquire, extend and check;\n"+
		"not on a quorum.", s.setReplicas)
	flags.Var(&s.nodeTimeout, "node-timeout", "wait at most `DURATION` for each server of a quorum\n"+
		"(default: a tenth of -ttl, at most 500ms, and more if all are slow)")
}

// leaseFlags defines the flags of run that most users need.
func (o *options) leaseFlags(flags *flag.FlagSet) {
	o.ttl = duration{value: defaultTTL, min: redislock.MinTTL}
	flags.Var(&o.ttl, "ttl", "lease `DURATION`: how long the names stay taken if this machine dies.\n"+
		"The lease is renewed each time a third of it has passed.")
	o.waitFlags(flags)
}

func (o *options) waitFlags(flags *flag.FlagSet) {
	flags.Var(&o.wait, "wait", "wait at most `DURATION` for names that are taken (default: no limit)")
	flags.BoolVar(&o.try, "try", false, "do not wait")
}

func (o *options) runFlags(flags *flag.FlagSet) {
	o.grace = duration{value: defaultGrace}
	flags.Var(&o.minHold, "min-hold", "keep the names for at least `DURATION`, even if the command exits sooner")
	flags.Var(&o.maxHold, "max-hold", "end the command and its descendants `DURATION` after the lock was granted,\n"+
		"and exit with 124 (default: no limit)")
	o.once = duration{min: time.Second}
	flags.Var(&o.once, "once", "complete the command once among all runs of this name that start in the\n"+
		"same `PERIOD`; use 1m in a crontab, and put pipes, && and > into a script")
	flags.Var(&o.grace, "grace", "allow at most `DURATION` between SIGTERM and SIGKILL when run itself ends the job")
	o.holderFlags(flags)
}

func (o *options) holderFlags(flags *flag.FlagSet) {
	flags.StringVar(&o.metadata, "metadata", "", "describe the holder to others with `TEXT` (default: host/pid command)")
	flags.BoolFunc("shared", "take shared (read) locks, which exclude only exclusive holders", o.setShared)
	flags.Func("limit", "take shared locks with at most `N` holders each; not on a quorum", func(text string) (err error) {
		if o.limit, err = strconv.Atoi(text); err != nil || o.limit < 1 {
			return errors.New("a limit is a whole number of at least 1")
		}
		o.shared = true
		return nil
	})
}

// fixedTTLFlag defines the -ttl of a lock that nothing renews.
func (o *options) fixedTTLFlag(flags *flag.FlagSet) {
	o.fixedTTL = duration{min: redislock.MinTTL}
	flags.Var(&o.fixedTTL, "ttl", "keep the name for `DURATION` from now; nothing renews this lease (required)")
}

func (o *options) fileFlag(flags *flag.FlagSet) {
	flags.StringVar(&o.file, "file", "", "the `FILE` in which acquire stores the lock's token (required)")
}

// outageFlag defines the -wait of a subcommand that has its lock already.
func (o *options) outageFlag(flags *flag.FlagSet) {
	flags.Var(&o.wait, "wait", "keep trying for `DURATION` while Redis is unavailable (default: do not wait)")
}

// setShared parses -shared. Turning it off also drops an earlier -limit.
func (o *options) setShared(text string) (err error) {
	if o.shared, err = strconv.ParseBool(text); !o.shared {
		o.limit = 0
	}
	return err
}

func (o *options) jsonFlag(flags *flag.FlagSet) { flags.BoolVar(&o.json, "json", false, "print JSON") }

func (o *options) maxAgeFlag(flags *flag.FlagSet) {
	flags.Var(&o.maxAge, "max-age", "exit with 1 if the tick is more than `DURATION` old or ahead")
}

func (o *options) yesFlag(flags *flag.FlagSet) {
	flags.BoolVar(&o.yes, "yes", false, "do not ask")
	flags.BoolVar(&o.yes, "y", false, "same as -yes")
}

func (o *options) manFlag(flags *flag.FlagSet) {
	flags.BoolVar(&o.man, "man", false, "print the manual page, for man -l -")
}
