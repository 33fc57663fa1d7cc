package main

// A single member in a cgroup of its own, which is a child of this program's.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// The time for a whole load, on a machine that is busy with other things.
const timeout = 5 * time.Minute

var errNoCgroup = errors.New("a cgroup with a memory limit cannot be created below the caller's")

type member struct {
	// Ends with the process, so that no load waits for a member that was killed.
	ctx       context.Context
	address   string
	home      string
	mebibytes int
	isOurs    bool
	group     string
	limitFile string
	process   *exec.Cmd
	ended     chan struct{}
}

func freeAddress() string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	defer listener.Close()
	return listener.Addr().String()
}

func (m *member) createGroup() error {
	groups, _ := os.ReadFile("/proc/self/cgroup")
	parent := ""
	swapFile := "memory.swap.max"
	m.limitFile = "memory.max"
	if own := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(groups); own != nil {
		parent = "memory" + string(own[1])
		swapFile = "memory.swappiness"
		m.limitFile = "memory.limit_in_bytes"
	} else if own := regexp.MustCompile(`(?m)^0::(.*)$`).FindSubmatch(groups); own != nil {
		parent = string(own[1])
	}
	m.group = filepath.Join("/sys/fs/cgroup", parent, fmt.Sprint("etcd-test-", os.Getpid()))
	if err := os.Mkdir(m.group, 0o755); err != nil {
		return err
	}
	// A kernel without swap has no such file.
	_ = os.WriteFile(filepath.Join(m.group, swapFile), []byte("0"), 0o644)
	return m.setLimit(m.mebibytes)
}

func (m *member) setLimit(mebibytes int) error {
	return os.WriteFile(filepath.Join(m.group, m.limitFile), []byte(strconv.Itoa(mebibytes<<20)), 0o644)
}

func start(programs string, mebibytes int, isOurs bool, flags []string) (*member, error) {
	m := &member{address: freeAddress(), mebibytes: mebibytes, isOurs: isOurs, ended: make(chan struct{})}
	if err := m.createGroup(); err != nil {
		os.Remove(m.group)
		return nil, fmt.Errorf("%w: %v", errNoCgroup, err)
	}
	if err := m.launch(filepath.Join(programs, "etcd"), flags); err != nil {
		m.close()
		return nil, err
	}
	for m.health() != nil {
		if m.hasEnded(50*time.Millisecond) || m.ctx.Err() != nil {
			defer m.close()
			return nil, fmt.Errorf("the etcd of %s does not start:\n%s", programs, m.lastLines())
		}
	}
	return m, nil
}

func (m *member) launch(program string, flags []string) (err error) {
	// The files of a tmpfs would count against the limit.
	if m.home, err = os.MkdirTemp("/var/tmp", "etcd-memory-"); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(m.home, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	url := "http://" + m.address
	process := exec.Command("/bin/sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(m.group, "cgroup.procs"), program,
		"--data-dir="+filepath.Join(m.home, "data"), "--listen-client-urls="+url, "--advertise-client-urls="+url,
		"--listen-peer-urls=http://127.0.0.1:0", "--heartbeat-interval=20", "--election-timeout=1000")
	process.Args = append(process.Args, flags...)
	process.Env = []string{}
	process.Stderr = log
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := process.Start(); err != nil {
		return err
	}
	m.process = process
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	m.ctx = ctx
	go func() {
		process.Wait()
		cancel()
		close(m.ended)
	}()
	return nil
}

func (m *member) close() {
	if m.process != nil {
		m.process.Process.Kill()
		<-m.ended
	}
	os.Remove(m.group)
	os.RemoveAll(m.home)
}

func (m *member) hasEnded(within time.Duration) bool {
	select {
	case <-m.ended:
		return true
	case <-time.After(within):
		return false
	}
}

func (m *member) health() error {
	request, _ := http.NewRequestWithContext(m.ctx, "GET", "http://"+m.address+"/health", nil)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("/health: %s", response.Status)
	}
	return nil
}

// The peak resident size, in bytes.
func (m *member) peak() int {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.process.Process.Pid))
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	kibibytes := 0
	fmt.Sscan(rest, &kibibytes)
	return kibibytes << 10
}

func (m *member) lastLines() string {
	log, _ := os.ReadFile(filepath.Join(m.home, "log"))
	return string(log[max(0, len(log)-2000):])
}

// Opens a connection that lasts as long as the member. `wrap` may put a slow network in between.
func (m *member) connect(wrap func(net.Conn) net.Conn) *grpc.ClientConn {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		socket, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil || wrap == nil {
			return socket, err
		}
		return wrap(socket), nil
	}
	connection, err := grpc.NewClient("passthrough:///"+m.address, grpc.WithContextDialer(dial), grpc.WithNoProxy(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
	if err != nil {
		panic(err)
	}
	context.AfterFunc(m.ctx, func() { connection.Close() })
	return connection
}
