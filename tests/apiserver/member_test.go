// A member that demands client certificates, and limits the rate of kube-apiserver's.

package apiserver

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.opentelemetry.io/otel/trace/noop"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	"k8s.io/apiserver/pkg/storage/etcd3/testserver"
	"k8s.io/apiserver/pkg/storage/storagebackend"
)

const limitedName = "kube-apiserver"

type member struct {
	config    *embed.Config
	unlimited *kubernetes.Client
	limited   storagebackend.TransportConfig
}

func startMember(t *testing.T) *member {
	issue := newCA(t)
	m := &member{}
	m.unlimited = testserver.RunEtcd(t, func(config *embed.Config) {
		config.ClientTLSInfo = issue("member")
		config.ClientTLSInfo.ClientCertAuth = true
		config.ListenClientUrls[0].Scheme = "https"
		config.AdvertiseClientUrls[0].Scheme = "https"
		m.config = config
	})
	files := issue(limitedName)
	m.limited = storagebackend.TransportConfig{
		ServerList:     m.unlimited.Endpoints(),
		CertFile:       files.CertFile,
		KeyFile:        files.KeyFile,
		TrustedCAFile:  files.TrustedCAFile,
		TracerProvider: noop.NewTracerProvider(),
	}
	return m
}

func newCA(t *testing.T) (issue func(name string) transport.TLSInfo) {
	write := func(kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		require.NoError(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	template := func(name string) *x509.Certificate {
		return &x509.Certificate{
			Subject:               pkix.Name{CommonName: name},
			DNSNames:              []string{"localhost"},
			NotBefore:             time.Now().Add(-time.Hour),
			NotAfter:              time.Now().Add(24 * time.Hour),
			BasicConstraintsValid: true,
		}
	}
	ca := template("CA")
	ca.IsCA = true
	caPublic, caKey, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	sign := func(certificate *x509.Certificate, public ed25519.PublicKey) string {
		der, err := x509.CreateCertificate(rand.Reader, certificate, ca, public, caKey)
		require.NoError(t, err)
		return write("CERTIFICATE", der)
	}
	caFile := sign(ca, caPublic)
	return func(name string) transport.TLSInfo {
		public, key, err := ed25519.GenerateKey(nil)
		require.NoError(t, err)
		der, err := x509.MarshalPKCS8PrivateKey(key)
		require.NoError(t, err)
		return transport.TLSInfo{CertFile: sign(template(name), public), KeyFile: write("PRIVATE KEY", der), TrustedCAFile: caFile}
	}
}

func advisedRate(t *testing.T) int {
	page, err := os.ReadFile("../../docs/deploy/kubeadm.md")
	require.NoError(t, err)
	advice := regexp.MustCompile(limitedName + `\s+--requests\s+(\d+)`).FindSubmatch(page)
	require.NotNil(t, advice, "docs/deploy/kubeadm.md advises no rate")
	rate, err := strconv.Atoi(string(advice[1]))
	require.NoError(t, err)
	return rate
}

// setLimit sends a LimitSetRequest of src/proto/defs/load.proto, whose only field is encoded like a BytesValue.
func (m *member) setLimit(t *testing.T, requestsPerSecond int) {
	subject := protowire.AppendString(protowire.AppendTag(nil, 2, protowire.BytesType), limitedName)
	limit := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), subject)
	limit = protowire.AppendVarint(protowire.AppendTag(limit, 2, protowire.VarintType), uint64(requestsPerSecond))
	err := m.unlimited.ActiveConnection().Invoke(t.Context(), "/load.Load/LimitSet", wrapperspb.Bytes(limit), &emptypb.Empty{})
	require.NoError(t, err)
}

// exceeded returns how many requests the limit has "slowed" or "refused".
func (m *member) exceeded(t require.TestingT, action string) int {
	metrics, err := m.config.Get("/metrics")
	require.NoError(t, err)
	for line := range strings.Lines(metrics) {
		if strings.HasPrefix(line, "etcd_rs_limit_rate_exceeded_total{") && strings.Contains(line, action) {
			count, err := strconv.Atoi(strings.Fields(line)[1])
			require.NoError(t, err)
			return count
		}
	}
	return 0
}
