// The faults. Each returns once it has been undone.

package robustness

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"regexp"
	"syscall"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

type fault struct {
	name   string
	inject func(*cluster)
	flags  []string
}

var shortLog = []string{"--snapshot-count=20", "--snapshot-catchup-entries=10"}

var faults = []fault{
	{name: "kill-follower", inject: func(c *cluster) { killOne(c, c.follower()) }},
	{name: "kill-leader", inject: func(c *cluster) { killOne(c, c.leader()) }},
	{name: "kill-all", inject: killAll},
	{name: "pause-leader", inject: pauseLeader},
	{name: "isolate-follower", inject: func(c *cluster) { isolate(c, c.follower()) }},
	{name: "isolate-leader", inject: func(c *cluster) { isolate(c, c.leader()) }},
	{name: "isolate-until-snapshot", inject: isolateUntilSnapshot, flags: shortLog},
	{name: "cut-one-link", inject: cutOneLink},
	{name: "slow-network", inject: slowNetwork},
	{name: "move-leader", inject: moveLeader},
	{name: "request-defragmentation", inject: requestDefragmentation},
	{name: "replace-member", inject: replaceMember},
}

func killOne(c *cluster, m *member) {
	c.kill(m)
	c.awaitWrites(c.next(m))
	c.start(m)
}

func killAll(c *cluster) {
	c.kill(c.members...)
	for _, m := range c.members {
		c.start(m)
	}
}

func pauseLeader(c *cluster) {
	leader := c.leader()
	c.signal(leader, syscall.SIGSTOP)
	c.awaitWrites(c.next(leader))
	c.signal(leader, syscall.SIGCONT)
}

func isolate(c *cluster, m *member) {
	heal := c.network.cut(m, c.members...)
	defer heal()
	awaitIsolation(c, m)
}

func awaitIsolation(c *cluster, m *member) {
	c.awaitWrites(c.next(m))
	missed := c.revision(c.next(m))
	c.await(m.name()+" to lose its leader", func(context.Context) error {
		if c.status(m).Leader != 0 {
			return errors.New("it still names one")
		}
		return nil
	})
	require.Less(c.t, c.status(m).Header.Revision, missed, "writes have reached the isolated member")
}

var snapshotReceived = regexp.MustCompile(`(?m)^etcd_network_snapshot_receive_success\S* [1-9]`)
var peerInactive = regexp.MustCompile(`(?m)^etcd_network_active_peers\S* 0`)

func isolateUntilSnapshot(c *cluster) {
	m := c.follower()
	c.await("a snapshot at "+m.name(), func(context.Context) error {
		isolateUntilDisconnected(c, m)
		c.awaitWrites(m)
		if !snapshotReceived.Match(metrics(c, m)) {
			return errors.New("it has caught up from the log")
		}
		return nil
	})
}

// The leader keeps the entries for a connection that is still open, and the network delivers them afterwards.
func isolateUntilDisconnected(c *cluster, m *member) {
	leader := c.leader()
	heal := c.network.cut(m, c.members...)
	defer heal()
	awaitIsolation(c, m)
	c.await("the leader to disconnect "+m.name(), func(context.Context) error {
		if !peerInactive.Match(metrics(c, leader)) {
			return errors.New("all its peers are active")
		}
		return nil
	})
	c.awaitWrites(c.next(m))
}

func metrics(c *cluster, m *member) []byte {
	response, err := http.Get(m.url(firstClientPort) + "/metrics")
	require.NoError(c.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(c.t, err)
	return text
}

func cutOneLink(c *cluster) {
	leader := c.leader()
	follower := c.next(leader)
	heal := c.network.cut(leader, follower)
	defer heal()
	// At the traffic's rate, this outlasts an election timeout.
	for range 3 {
		c.awaitWrites(c.next(follower))
	}
}

func slowNetwork(c *cluster) {
	c.network.isSlow.Store(true)
	c.awaitWrites(c.follower())
	c.network.isSlow.Store(false)
}

func moveLeader(c *cluster) {
	for range c.members {
		c.await("a transfer of leadership", func(ctx context.Context) error {
			leader := c.leader()
			successor := c.next(leader)
			if _, err := leader.client.MoveLeader(ctx, c.status(successor).Header.MemberId); err != nil {
				return err
			}
			// On a busy machine an election can undo a transfer, so this is a reason to try again.
			if c.leader() != successor {
				return errors.New("it was acknowledged, but another member leads")
			}
			return nil
		})
	}
}

// requestDefragmentation may rewrite nothing: a member does so only if its waste exceeds both 1 MiB and an eighth of its data.
func requestDefragmentation(c *cluster) {
	for _, m := range c.members {
		_, err := m.client.Defragment(c.t.Context(), m.url(firstClientPort))
		require.NoError(c.t, err)
	}
}

func replaceMember(c *cluster) {
	leader := c.leader()
	m := c.next(leader)
	id := c.status(m).Header.MemberId
	m.isRemoved = true
	c.await("the removal of "+m.name(), func(ctx context.Context) error {
		_, err := leader.client.MemberRemove(ctx, id)
		return ignore(err, rpctypes.ErrMemberNotFound)
	})
	c.kill(m)
	require.NoError(c.t, os.RemoveAll(m.dataDir))
	c.await("the addition of "+m.name(), func(ctx context.Context) error {
		_, err := leader.client.MemberAdd(ctx, []string{m.url(firstRelayPort)})
		return ignore(err, rpctypes.ErrPeerURLExist)
	})
	c.start(m, "--initial-cluster-state=existing")
	require.NotEqual(c.t, id, c.status(m).Header.MemberId)
}

// ignore drops the error which says that an earlier attempt has taken effect.
func ignore(err, alreadyDone error) error {
	if errors.Is(err, alreadyDone) {
		return nil
	}
	return err
}
