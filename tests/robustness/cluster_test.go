// Starts, stops and queries the members of a cluster.

package robustness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.uber.org/zap"
)

var (
	program = flag.String("program", "", "the etcd to test")
	folder  = flag.String("folder", "", "where scenarios keep their files")
)

// The ports are fixed, because the network is our own and one cluster runs at a time.
const (
	firstClientPort = 20000
	firstPeerPort   = 20010
	firstRelayPort  = 20020
)

type member struct {
	// Nil. The suite demands this interface, but calls only EndpointsGRPC.
	e2e.EtcdProcess
	number  int
	dataDir string
	process *exec.Cmd
	pid     atomic.Int64
	// A removed member may exit by itself, with status 0.
	isRemoved bool
	// Its requests are not in the history, so it must not change keys while one is recorded.
	client *clientv3.Client
}

func (m *member) name() string                 { return fmt.Sprint("member-", m.number) }
func (m *member) address(firstPort int) string { return fmt.Sprint("127.0.0.1:", firstPort+m.number) }
func (m *member) url(firstPort int) string     { return "http://" + m.address(firstPort) }
func (m *member) EndpointsGRPC() []string      { return []string{m.url(firstClientPort)} }

type cluster struct {
	t       *testing.T
	folder  string
	flags   []string
	members []*member
	network *network
}

func startCluster(t *testing.T, flags []string) *cluster {
	require.NotEmpty(t, *folder, "start these tests with tests/robustness/run")
	c := &cluster{t: t, folder: filepath.Join(*folder, strings.ReplaceAll(t.Name(), "/", "_")), flags: flags}
	require.NoError(t, os.Mkdir(c.folder, 0o700))
	t.Cleanup(func() {
		c.kill(c.members...)
		if !t.Failed() {
			require.NoError(t, os.RemoveAll(c.folder))
		}
	})
	for number := range 3 {
		m := &member{number: number}
		m.dataDir = filepath.Join(c.folder, m.name())
		c.members = append(c.members, m)
	}
	c.network = startNetwork(t, c.members)
	for _, m := range c.members {
		c.start(m)
	}
	c.awaitServing()
	return c
}

func (c *cluster) start(m *member, flags ...string) {
	// A start may replace a prepared segment, and a new member uses the same names again.
	require.NoError(c.t, os.RemoveAll(m.keptSegments()))
	var initial []string
	for _, peer := range c.members {
		initial = append(initial, peer.name()+"="+peer.url(firstRelayPort))
	}
	log, err := os.OpenFile(m.dataDir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(c.t, err)
	defer log.Close()
	m.client, err = clientv3.New(clientv3.Config{Endpoints: m.EndpointsGRPC(), Logger: zap.NewNop()})
	require.NoError(c.t, err)
	process := exec.Command(*program, slices.Concat([]string{
		"--name=" + m.name(),
		"--data-dir=" + m.dataDir,
		"--listen-client-urls=" + m.url(firstClientPort),
		"--advertise-client-urls=" + m.url(firstClientPort),
		"--listen-peer-urls=" + m.url(firstPeerPort),
		"--initial-advertise-peer-urls=" + m.url(firstRelayPort),
		"--initial-cluster=" + strings.Join(initial, ","),
		"--election-timeout=1500",
		"--watch-progress-notify-interval=100ms",
	}, c.flags, flags)...)
	process.Stderr = log
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(c.t, process.Start())
	m.process = process
	m.isRemoved = false
	m.pid.Store(int64(process.Process.Pid))
}

func (c *cluster) signal(m *member, signal syscall.Signal) {
	require.NoError(c.t, m.process.Process.Signal(signal))
}

// kill signals all members before it waits for any, so that they die together. One that had already ended fails the test.
func (c *cluster) kill(members ...*member) {
	running := slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return m.process == nil })
	for _, m := range running {
		c.signal(m, syscall.SIGKILL)
	}
	for _, m := range running {
		if err := m.process.Wait(); err != nil || !m.isRemoved {
			assert.EqualError(c.t, err, "signal: killed", "%s ended before it was killed", m.name())
		}
		m.process = nil
		m.client.Close()
	}
}

func (c *cluster) await(what string, attempt func(context.Context) error) {
	c.t.Helper()
	deadline := time.Now().Add(90 * time.Second)
	for {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		err := attempt(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting for %s: %v", what, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// revision waits until the member answers a linearizable read.
func (c *cluster) revision(m *member) (revision int64) {
	c.await("a read at "+m.name(), func(ctx context.Context) error {
		response, err := m.client.Get(ctx, "absent")
		if err == nil {
			revision = response.Header.Revision
		}
		return err
	})
	return revision
}

func (c *cluster) awaitServing() {
	for _, m := range c.members {
		c.revision(m)
	}
}

// awaitWrites measures a phase in revisions instead of time, so that a slow machine checks as much as a fast one.
func (c *cluster) awaitWrites(m *member) {
	for _, each := range c.members {
		each.keepSegments(c.t)
	}
	goal := c.revision(m) + 100
	c.await("writes at "+m.name(), func(context.Context) error {
		if revision := c.revision(m); revision < goal {
			return fmt.Errorf("revision %d is below %d", revision, goal)
		}
		return nil
	})
}

func (c *cluster) status(m *member) (status *clientv3.StatusResponse) {
	c.await("the status of "+m.name(), func(ctx context.Context) (err error) {
		status, err = m.client.Status(ctx, m.url(firstClientPort))
		return err
	})
	return status
}

func (c *cluster) leader() (leader *member) {
	c.await("a leader", func(context.Context) error {
		for _, m := range c.members {
			if status := c.status(m); status.Leader == status.Header.MemberId {
				leader = m
				return nil
			}
		}
		return errors.New("no member leads")
	})
	return leader
}

func (c *cluster) next(m *member) *member { return c.members[(m.number+1)%len(c.members)] }
func (c *cluster) follower() *member      { return c.next(c.leader()) }

func (c *cluster) forSuite() *e2e.EtcdProcessCluster {
	var suite e2e.EtcdProcessCluster
	for _, m := range c.members {
		suite.Procs = append(suite.Procs, m)
	}
	return &suite
}
