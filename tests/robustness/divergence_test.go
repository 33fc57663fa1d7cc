// Shows that the comparison of hashes can fail: one member becomes a cluster of its own, and gets other requests.

package robustness

import (
	"context"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type divergence struct {
	name      string
	complaint string
	inject    func(c *cluster, alone *member)
}

var divergences = []divergence{
	{"different-revision", "latest revision", differentRevision},
	{"different-compaction", "compactRevision mismatch", differentCompaction},
	{"different-value", "hash mismatch", differentValue},
}

func (d divergence) test(t *testing.T) {
	c := startCluster(t, nil)
	alone := c.members[2]
	c.kill(alone)
	c.network.cut(alone, c.members...)
	require.NoError(t, os.RemoveAll(alone.dataDir))
	c.start(alone, "--initial-cluster="+alone.name()+"="+alone.url(firstRelayPort))
	create(c, alone, "shared", "right")
	create(c, c.next(alone), "shared", "right")
	require.NoError(t, compareHashes(c))

	d.inject(c, alone)
	require.ErrorContains(t, compareHashes(c), d.complaint)
}

func differentRevision(c *cluster, alone *member) {
	create(c, alone, "key", "wrong")
}

func differentCompaction(c *cluster, alone *member) {
	c.await("a compaction at "+alone.name(), func(ctx context.Context) error {
		_, err := alone.client.Compact(ctx, 1, clientv3.WithCompactPhysical())
		return ignore(err, rpctypes.ErrCompacted)
	})
}

func differentValue(c *cluster, alone *member) {
	create(c, alone, "key", "wrong")
	create(c, c.next(alone), "key", "right")
}

// create adds exactly one revision, however often it has to try.
func create(c *cluster, m *member, key, value string) {
	c.await("a write at "+m.name(), func(ctx context.Context) error {
		isAbsent := clientv3.Compare(clientv3.Version(key), "=", 0)
		_, err := m.client.Txn(ctx).If(isAbsent).Then(clientv3.OpPut(key, value)).Commit()
		return err
	})
}
