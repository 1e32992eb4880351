// Package wrapped provides test clients that embed a go-redis client, as
// applications do to add or override a method.
//
// The compiler generates hundreds of promoted methods for each such type. In a
// test file they would dominate the build time; here they are compiled once.
package wrapped

import (
	"context"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// Client embeds a single-server client.
type Client struct{ *redis.Client }

// Ring embeds a ring client.
type Ring struct{ *redis.Ring }

// Cluster embeds a cluster client.
type Cluster struct {
	*redis.ClusterClient
	Requests *atomic.Int64 // if not nil, counts calls to Process
}

// Process counts the request and forwards it to the embedded client.
func (c Cluster) Process(ctx context.Context, cmd redis.Cmder) error {
	count(c.Requests)
	return c.ClusterClient.Process(ctx, cmd)
}

// Universal embeds the client interface alongside an unrelated field.
type Universal struct {
	redis.UniversalClient
	Requests *atomic.Int64 // if not nil, counts calls to Process
}

// Process counts the request and forwards it to the embedded client.
func (c Universal) Process(ctx context.Context, cmd redis.Cmder) error {
	count(c.Requests)
	return c.UniversalClient.Process(ctx, cmd)
}

// Pointer and Value add a second level of embedding.
type (
	Pointer struct{ *Universal }
	Value   struct{ Universal }
)

// Beside embeds a single-server client and also holds an unrelated cluster
// client.
type Beside struct {
	*redis.Client
	shards *redis.ClusterClient
}

// NewBeside returns a Beside that sends commands through client.
func NewBeside(client *redis.Client, shards *redis.ClusterClient) *Beside {
	return &Beside{Client: client, shards: shards}
}

func count(requests *atomic.Int64) {
	if requests != nil {
		requests.Add(1)
	}
}
