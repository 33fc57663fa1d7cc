package main

// A real kube-apiserver stores 200 MB of Secrets, and lists them after a restart.

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

const (
	kubernetesSecrets = 2000
	secretsPath       = "/api/v1/namespaces/default/secrets"
)

type apiServer struct {
	ctx     context.Context
	address string
	token   string
	client  http.Client
}

func kubernetes(program string) func(*member) error {
	return func(m *member) error {
		if err := withAPIServer(m, program, (*apiServer).createSecrets); err != nil {
			return err
		}
		return withAPIServer(m, program, (*apiServer).listSecrets)
	}
}

func withAPIServer(m *member, program string, use func(*apiServer) error) error {
	ctx, cancel := context.WithCancel(m.ctx)
	defer cancel()
	// The server makes up its own certificate, and listens only on loopback.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	server := &apiServer{ctx: ctx, address: freeAddress(), token: rand.Text(), client: http.Client{Transport: transport}}
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	encoded, _ := x509.MarshalECPrivateKey(key)
	keyFile := filepath.Join(m.home, "accounts.key")
	tokenFile := filepath.Join(m.home, "tokens.csv")
	err := errors.Join(os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encoded}), 0o600),
		os.WriteFile(tokenFile, []byte(server.token+",admin,1,system:masters\n"), 0o600))
	if err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(server.address)
	process := exec.CommandContext(ctx, program, "--etcd-servers=http://"+m.address, "--cert-dir="+m.home,
		"--bind-address="+host, "--advertise-address="+host, "--secure-port="+port, "--endpoint-reconciler-type=none",
		"--token-auth-file="+tokenFile, "--service-cluster-ip-range=10.96.0.0/24", "--service-account-issuer=test",
		"--service-account-key-file="+keyFile, "--service-account-signing-key-file="+keyFile)
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := process.Start(); err != nil {
		return err
	}
	defer process.Wait()
	defer cancel()
	for _, path := range []string{"/readyz", "/api/v1/namespaces/default"} {
		for err := server.call("GET", path, nil, nil); err != nil; err = server.call("GET", path, nil, nil) {
			if ctx.Err() != nil {
				return fmt.Errorf("kube-apiserver does not become ready: %w", err)
			}
			time.Sleep(200 * time.Millisecond)
		}
	}
	return use(server)
}

func (s *apiServer) call(verb, path string, body []byte, result any) error {
	request, _ := http.NewRequestWithContext(s.ctx, verb, "https://"+s.address+path, bytes.NewReader(body))
	request.Header.Set("Authorization", "Bearer "+s.token)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept-Encoding", "identity")
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode < 300 && result != nil {
		return json.NewDecoder(response.Body).Decode(result)
	}
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s: %.300s", verb, path, response.Status, text)
	}
	return err
}

func (s *apiServer) createSecrets() error {
	const writers = 2
	return inParallel(writers, func(writer int) error {
		for number := writer; number < kubernetesSecrets; number += writers {
			value := base64.StdEncoding.EncodeToString(random(secretBytes))
			secret := fmt.Appendf(nil, `{"metadata":{"name":"s%d"},"data":{"k":"%s"}}`, number, value)
			if err := s.call("POST", secretsPath, secret, nil); err != nil {
				return err
			}
		}
		return nil
	})
}

// With version 0 the list comes from the watch cache, which the server has to fill from the member first.
func (s *apiServer) listSecrets() error {
	for _, query := range []string{"?timeout=3m", "?timeout=3m&resourceVersion=0"} {
		var found struct{ Items []struct{} }
		if err := s.call("GET", secretsPath+query, nil, &found); err != nil {
			return err
		}
		if len(found.Items) != kubernetesSecrets {
			return fmt.Errorf("listed %d of %d Secrets", len(found.Items), kubernetesSecrets)
		}
	}
	return nil
}
