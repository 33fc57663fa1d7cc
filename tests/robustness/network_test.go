// Relays between the members, which hold back or delay what they send each other.

package robustness

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type network struct {
	t       *testing.T
	members []*member
	isCut   [3][3]atomic.Bool
	isSlow  atomic.Bool
}

const slowDelay = 30 * time.Millisecond

func startNetwork(t *testing.T, members []*member) *network {
	n := &network{t: t, members: members}
	for _, m := range members {
		listener, err := net.Listen("tcp", m.address(firstRelayPort))
		require.NoError(t, err)
		t.Cleanup(func() { listener.Close() })
		go func() {
			for {
				accepted, err := listener.Accept()
				if err != nil {
					return
				}
				go n.relay(accepted, m)
			}
		}()
	}
	return n
}

func (n *network) link(a, b *member) *atomic.Bool {
	return &n.isCut[min(a.number, b.number)][max(a.number, b.number)]
}

// cut separates a member from others, in both directions.
func (n *network) cut(m *member, others ...*member) (heal func()) {
	set := func(isCut bool) {
		for _, other := range others {
			n.link(m, other).Store(isCut)
		}
	}
	set(true)
	return func() { set(false) }
}

func (n *network) relay(accepted net.Conn, to *member) {
	defer accepted.Close()
	from := n.dialer(accepted)
	if from == nil {
		return
	}
	dialed, err := net.Dial("tcp", to.address(firstPeerPort))
	if err != nil {
		return
	}
	go n.forward(accepted, dialed, n.link(from, to))
	n.forward(dialed, accepted, n.link(from, to))
}

func (n *network) forward(from, to net.Conn, isCut *atomic.Bool) {
	defer to.Close()
	buffer := make([]byte, 64<<10)
	for {
		length, readError := from.Read(buffer)
		for isCut.Load() && n.t.Context().Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		if n.isSlow.Load() {
			time.Sleep(slowDelay)
		}
		if _, err := to.Write(buffer[:length]); err != nil || readError != nil {
			return
		}
	}
}

// dialer finds the member that holds the other end of a connection; nil if it has closed that end.
// All members dial from the same address, so only the kernel can tell them apart.
func (n *network) dialer(accepted net.Conn) *member {
	hasPortOf := func(field string, address net.Addr) bool {
		return strings.HasSuffix(field, fmt.Sprintf(":%04X", address.(*net.TCPAddr).Port))
	}
	table, _ := os.ReadFile("/proc/net/tcp")
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		if hasPortOf(fields[1], accepted.RemoteAddr()) && hasPortOf(fields[2], accepted.LocalAddr()) {
			return n.socketOwner(fields[9])
		}
	}
	return nil
}

func (n *network) socketOwner(inode string) *member {
	for _, m := range n.members {
		descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", m.pid.Load()))
		for _, descriptor := range descriptors {
			if target, _ := os.Readlink(descriptor); target == "socket:["+inode+"]" {
				return m
			}
		}
	}
	return nil
}
