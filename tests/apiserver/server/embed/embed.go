// Package embed has the names of etcd's package that Kubernetes' tests use, but starts our etcd as a process.
// A test that sets anything else does not compile.
package embed

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

type Config struct {
	Name                        string
	Dir                         string
	InitialCluster              string
	ListenPeerUrls              []url.URL
	AdvertisePeerUrls           []url.URL
	ListenClientUrls            []url.URL
	AdvertiseClientUrls         []url.URL
	ClientTLSInfo               transport.TLSInfo
	UnsafeNoFsync               bool
	QuotaBackendBytes           int64
	WatchProgressNotifyInterval time.Duration
	ZapLoggerBuilder            *zap.Logger
}

func NewConfig() *Config { return &Config{Name: "default"} }

func NewZapLoggerBuilder(log *zap.Logger) *zap.Logger { return log }

func (c *Config) InitialClusterFromName(name string) string {
	return name + "=" + c.AdvertisePeerUrls[0].String()
}

func (c *Config) flags() []string {
	return []string{
		"--name=" + c.Name,
		"--data-dir=" + c.Dir,
		"--initial-cluster=" + c.InitialCluster,
		"--listen-peer-urls=" + c.ListenPeerUrls[0].String(),
		"--initial-advertise-peer-urls=" + c.AdvertisePeerUrls[0].String(),
		"--listen-client-urls=" + c.ListenClientUrls[0].String(),
		"--advertise-client-urls=" + c.AdvertiseClientUrls[0].String(),
		"--cert-file=" + c.ClientTLSInfo.CertFile,
		"--key-file=" + c.ClientTLSInfo.KeyFile,
		"--trusted-ca-file=" + c.ClientTLSInfo.TrustedCAFile,
		fmt.Sprint("--client-cert-auth=", c.ClientTLSInfo.ClientCertAuth),
		fmt.Sprint("--unsafe-no-fsync=", c.UnsafeNoFsync),
		fmt.Sprint("--quota-backend-bytes=", c.QuotaBackendBytes),
		fmt.Sprint("--watch-progress-notify-interval=", cmp.Or(c.WatchProgressNotifyInterval, 10*time.Minute)),
	}
}

// Get returns a page of the client port. etcd's package has no such method.
func (c *Config) Get(path string) (string, error) {
	tls, err := c.ClientTLSInfo.ClientConfig()
	if err != nil {
		return "", err
	}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: tls, DisableKeepAlives: true}, Timeout: 5 * time.Second}
	response, err := client.Get(c.AdvertiseClientUrls[0].String() + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", path, response.Status)
	}
	page, err := io.ReadAll(response.Body)
	return string(page), err
}

// Etcd also stands for etcd's types of the server and the cluster.
type Etcd struct {
	Server  *Etcd
	config  *Config
	process *exec.Cmd
	log     strings.Builder
	ready   chan struct{}
	exited  chan struct{}
	failure chan error
}

// StartEtcd returns once the program in APISERVER_TEST_ETCD serves, and has shown that it is ours.
func StartEtcd(config *Config) (*Etcd, error) {
	program := os.Getenv("APISERVER_TEST_ETCD")
	if program == "" {
		return nil, errors.New("start these tests with tests/apiserver/run")
	}
	e := &Etcd{
		config:  config,
		process: exec.Command(program, config.flags()...),
		ready:   make(chan struct{}),
		exited:  make(chan struct{}),
		failure: make(chan error, 1),
	}
	e.Server = e
	e.process.Stderr = &e.log
	e.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := e.process.Start(); err != nil {
		return nil, err
	}
	go e.awaitExit()
	if err := e.awaitReady(); err != nil {
		e.Close()
		// The caller then tries other ports.
		if strings.Contains(strings.ToLower(e.log.String()), syscall.EADDRINUSE.Error()) {
			err = syscall.EADDRINUSE
		}
		return nil, fmt.Errorf("%w\n%s", err, &e.log)
	}
	// The script counts these lines.
	fmt.Println("started our etcd")
	close(e.ready)
	return e, nil
}

func (e *Etcd) awaitExit() {
	_ = e.process.Wait()
	if state := e.process.ProcessState; state.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		e.failure <- fmt.Errorf("etcd has ended during the test: %s\n%s", state, &e.log)
	}
	close(e.failure)
	close(e.exited)
}

func (e *Etcd) awaitReady() error {
	deadline := time.After(time.Minute)
	for {
		_, err := e.config.Get("/readyz")
		if err == nil {
			break
		}
		select {
		case <-e.exited:
			return errors.New("etcd has ended before it was ready")
		case <-deadline:
			return fmt.Errorf("etcd is not ready: %w", err)
		case <-time.After(10 * time.Millisecond):
		}
	}
	metrics, err := e.config.Get("/metrics")
	if err == nil && !strings.Contains(metrics, "\netcd_rs_") {
		return errors.New("the server is not ours: no metric begins with etcd_rs_")
	}
	return err
}

func (e *Etcd) Close() {
	_ = e.process.Process.Kill()
	<-e.exited
}

func (e *Etcd) Stop()                        { e.Close() }
func (e *Etcd) Err() <-chan error            { return e.failure }
func (e *Etcd) ReadyNotify() <-chan struct{} { return e.ready }
func (e *Etcd) Cluster() *Etcd               { return e }
func (e *Etcd) ClientURLs() []string         { return []string{e.config.AdvertiseClientUrls[0].String()} }
