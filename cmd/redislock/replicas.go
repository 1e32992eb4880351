package main

import (
	"errors"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// setReplicas parses -replicas.
func (s *servers) setReplicas(text string) (err error) {
	if s.replicas, err = strconv.Atoi(text); err != nil || s.replicas < 0 {
		return errors.New("the number of replicas is a whole number of at least 0")
	}
	return nil
}

// replicaTimeout returns how long replicas may take to acknowledge a lease of
// ttl. It leaves a renewal time for further attempts, and lets Redis answer
// before client stops reading.
func replicaTimeout(client redislock.Client, ttl time.Duration) time.Duration {
	var read time.Duration
	switch c := client.(type) {
	case *redis.Client:
		read = c.Options().ReadTimeout
	case *redis.ClusterClient:
		read = c.Options().ReadTimeout
	}
	if read <= 0 { // no limit, but a Cluster's nodes may still get the default
		read = 5 * time.Second
	}
	return max(min(ttl/6, read/2), time.Millisecond)
}
