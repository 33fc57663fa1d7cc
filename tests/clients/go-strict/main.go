// Writes and reads a key with the strictest settings of etcd's Go client 3.7: it refuses old
// clusters, and offers only the post-quantum key exchange. Prints the value and the negotiated group.
package main

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const timeout = 60 * time.Second

func main() {
	if err := run(); err != nil {
		fmt.Println("FAILED:", err)
		os.Exit(1)
	}
}

func run() error {
	var files transport.TLSInfo
	endpoint := flag.String("endpoint", "", "URLs of the members, separated by commas")
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "CA to trust")
	flag.StringVar(&files.CertFile, "cert", "", "client certificate")
	flag.StringVar(&files.KeyFile, "key", "", "key of the client certificate")
	flag.StringVar(&files.ServerName, "server-name", "", "name to send as SNI and to verify")
	flag.Parse()
	config, err := files.ClientConfig()
	if err != nil {
		return err
	}
	groups := make(chan tls.CurveID, 1)
	config.CurvePreferences = []tls.CurveID{tls.X25519MLKEM768}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		select {
		case groups <- state.CurveID:
		default:
		}
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{
		Context:          ctx,
		Endpoints:        strings.Split(*endpoint, ","),
		DialTimeout:      timeout,
		TLS:              config,
		RejectOldCluster: true,
		Logger:           zap.NewNop(),
	})
	if err != nil {
		return err
	}
	defer client.Close()
	if _, err := client.Put(ctx, "key", "value"); err != nil {
		return err
	}
	response, err := client.Get(ctx, "key")
	if err != nil {
		return err
	}
	for _, pair := range response.Kvs {
		fmt.Printf("%s=%s\n", pair.Key, pair.Value)
	}
	fmt.Println(<-groups)
	return nil
}
