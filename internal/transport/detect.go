package transport

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/redis/go-redis/v9"
)

// sharded identifies a *redis.Ring, once a cluster client has been ruled out.
type sharded interface {
	ForEachShard(ctx context.Context, fn func(ctx context.Context, shard *redis.Client) error) error
}

// multiDB identifies a *redis.MultiDBClient, a type that the oldest supported
// go-redis does not have.
type multiDB interface {
	SetActiveDatabase(ctx context.Context, id int) error
}

var (
	multiDBType  = reflect.TypeFor[multiDB]()
	clientType   = reflect.TypeFor[Client]()
	topologyType = reflect.TypeFor[Topology]()
	shardedType  = reflect.TypeFor[sharded]()
)

// A ClientInfo describes what is behind a client.
type ClientInfo struct {
	Cluster Topology       // nil unless the client is known to use a cluster
	Single  bool           // the client is known to use one server
	Options *redis.Options // of the *redis.Client, if it is reachable
}

// Detect classifies client by its methods, so that a wrapper counts as the
// client it embeds. It also follows fields of interface type, such as
// redis.UniversalClient, which hide methods.
//
// It returns an error if the client is unsafe for locks, or wraps a cluster
// client without exposing its [Topology]. For an opaque wrapper it returns the
// zero ClientInfo.
func Detect(client Client) (ClientInfo, error) {
	return detect(reflect.ValueOf(client), 0)
}

// maxWrappers bounds the depth of the search, in case wrappers form a cycle.
const maxWrappers = 16

func detect(v reflect.Value, depth int) (d ClientInfo, err error) {
	for v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	switch {
	case !v.IsValid() || depth == maxWrappers:
		return d, nil
	case v.Type().Implements(multiDBType):
		return d, errMultiDB
	case v.Type().Implements(topologyType):
		if !v.CanInterface() {
			return d, &hiddenError{v.Type()}
		}
		d.Cluster = v.Interface().(Topology)
		return d, nil
	case v.Type().Implements(shardedType):
		return d, errRing
	case v.Type() == reflect.TypeFor[*redis.Client]():
		d.Single = true
		if v.CanInterface() && !v.IsNil() {
			d.Options = v.Interface().(*redis.Client).Options()
		}
		return d, nil
	}
	if v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	if v.Kind() != reflect.Struct {
		return d, nil
	}
	return detectFields(v, depth)
}

// detectFields classifies a struct by the client that it embeds, or else by the
// clients in its fields. Since any of those may be the one in use, it rejects
// the struct only if it rejects them all.
func detectFields(v reflect.Value, depth int) (d ClientInfo, err error) {
	var embedded, named []reflect.Value
	for i := range v.NumField() {
		switch field := v.Field(i); {
		case !holdsClient(field):
		case v.Type().Field(i).Anonymous:
			embedded = append(embedded, field)
		default:
			named = append(named, field)
		}
	}
	if len(embedded) == 1 {
		return detect(embedded[0], depth+1)
	}
	candidates := append(embedded, named...)
	d.Single = len(candidates) > 0
	usable := false
	for _, field := range candidates {
		found, fieldErr := detect(field, depth+1)
		switch {
		case fieldErr != nil:
			err = fieldErr
		case found.Cluster != nil:
			err = &hiddenError{reflect.TypeOf(found.Cluster)}
		default:
			usable = true
		}
		d.Single = d.Single && found.Single
	}
	if usable {
		err = nil
	}
	return d, err
}

func holdsClient(field reflect.Value) bool {
	if field.Kind() == reflect.Interface {
		field = field.Elem()
	}
	if !field.IsValid() || field.Kind() == reflect.Pointer && field.IsNil() {
		return false
	}
	t := field.Type()
	return t.Implements(clientType) || t.Kind() == reflect.Struct && reflect.PointerTo(t).Implements(clientType)
}

var errMultiDB = errors.New("a *redis.MultiDBClient, which switches between independent databases, and would grant a lock twice")

var errRing = errors.New("a *redis.Ring, which moves keys when a shard is marked down, and would grant a lock twice")

// A hiddenError reports a wrapper that hides the methods of a cluster client.
type hiddenError struct{ client reflect.Type }

func (e *hiddenError) Error() string {
	return fmt.Sprintf("a wrapper of a %s, but does not have its methods ForEachMaster, MasterForKey and ReloadState, "+
		"which locks on a cluster need: embed the client or add them", e.client)
}
