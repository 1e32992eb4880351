package protocol_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

func TestCompanionKeysShareLockSlot(t *testing.T) {
	for name, want := range fakeredis.Names {
		keys, err := protocol.Naming{}.KeysFor(name)
		require.NoError(t, err)
		require.Equal(t, name, keys.Lock)
		require.Equal(t, strings.TrimSuffix(keys.All()[1].(string), ":fence"), strings.TrimSuffix(keys.All()[2].(string), ":queue"))
		if want.Fence != "" {
			require.Equal(t, want.Fence, keys.All()[1].(string))
			for _, key := range []string{keys.Lock, keys.All()[1].(string), keys.All()[2].(string)} {
				require.Equal(t, fakeredis.KeySlot(keys.Lock), fakeredis.KeySlot(key), "%.40q", key)
			}
		}
	}
}

func TestPrefixIsPartOfKey(t *testing.T) {
	for _, c := range []struct{ prefix, name, lock, fence string }{
		{"lock:", "a", "lock:a", "{lock:a}:fence"},
		{"", "a", "a", "{a}:fence"},
		{"{app}:", "a", "{app}:a", "{app}:a:fence"},
		{"{app}:", "x}y", "{app}:x}y", "{app}:x}y:fence"},
		{"p{", "a}b", "p{a}b", "p{a}b:fence"},
	} {
		keys, err := protocol.Naming{Prefix: c.prefix}.KeysFor(c.name)
		require.NoError(t, err)
		require.Equal(t, c.lock, keys.Lock)
		require.Equal(t, c.fence, keys.All()[1].(string))
		for _, key := range []string{keys.Lock, keys.All()[1].(string), keys.All()[2].(string)} {
			require.Equal(t, fakeredis.KeySlot(keys.Lock), fakeredis.KeySlot(key))
		}
	}
}

func TestInvalidNames(t *testing.T) {
	plain, bare, cluster := protocol.Naming{Prefix: "lock:"}, protocol.Naming{}, protocol.Naming{Prefix: "lock:", Clustered: true}
	for naming, names := range map[protocol.Naming]map[string]bool{
		plain:             {"": false, "{t}:fence": false, "{t}:queue": false, "a:fence": true, "a}b": true},
		bare:              {"{x}": false, "{x}:fence": false, "{}x}:fence": false, "{x}y": true, "y{x}": true, "{}:fence": true, "x}:fence": true, "{x:fence": true},
		cluster:           {"a}b": false, "{}x": false, "a{b}": true, "a": true},
		{Prefix: "{app}"}: {":fence": true, "a:fence": false, "long name}": true},
	} {
		for name, valid := range names {
			_, err := naming.KeysFor(name)
			require.Equal(t, valid, err == nil, "%+v, %q", naming, name)
		}
	}
}
