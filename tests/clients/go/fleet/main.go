// Runs a service registry on the Go client of etcd, and reports what its clients lose.
//
// Every client has its own connection to each member. A service keeps one key alive with a lease
// and watches one setting; a controller does so many times. A publisher changes the settings.
//
// The program prints a report as a line of JSON when all have registered, and another after each
// command on its standard input. It ends with that input. The commands are:
//
//	restarted  one member was restarted: wait until the fleet has recovered
//	burst N    a controller creates N more watches, receives an event on each, and cancels them
//
// With --load it runs one of the benchmark's loads in place of the registry; see load.go and rollout.go.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

var (
	endpoints   = flag.String("endpoints", "", "HTTPS URLs of the members, separated by commas")
	user        = flag.String("user", "", "NAME:PASSWORD with which every client logs in")
	prefix      = flag.String("prefix", "fleet/", "prefix of all keys, which must not exist yet")
	services    = flag.Int("services", 1000, "clients with one lease and one watch")
	controllers = flag.Int("controllers", 3, "clients with many leases and watches")
	controlled  = flag.Int("controlled", 1000, "leases, and watches, of each controller")
	ttl         = flag.Int64("ttl", 10, "TTL of the leases in seconds")
	timeout     = flag.Duration("timeout", time.Minute, "limit of each wait; what is then outstanding is lost")

	loadName   = flag.String("load", "", "puts, reads, mutex or rollout")
	workers    = flag.Int("workers", 16, "requests in flight, or sessions")
	steps      = flag.Int("steps", 100, "operations that each worker makes at least")
	duration   = flag.Duration("duration", 0, "time for which each worker continues at least")
	warmUp     = flag.Duration("warm-up", 0, "time of work before the measured one")
	valueBytes = flag.Int("value-bytes", 10_000, "size of each value that is put or read")
	storedKeys = flag.Int("keys", 200_000, "keys that there are to read")
	listDigits = flag.Int("list-digits", 0, "a read lists the keys that differ in so many last digits")
	pageKeys   = flag.Int64("page-keys", 0, "a read lists all keys instead, in pages of so many")
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "FAILED:", err)
		os.Exit(1)
	}
}

func run() error {
	var files transport.TLSInfo
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "CA to trust")
	flag.StringVar(&files.CertFile, "cert", "", "client certificate")
	flag.StringVar(&files.KeyFile, "key", "", "its key")
	flag.Parse()
	if !strings.HasPrefix(*endpoints, "https://") {
		return errors.New("--endpoints must be HTTPS URLs: connections are counted by their handshakes")
	}
	config, err := files.ClientConfig()
	if err != nil {
		return err
	}
	if *loadName == "rollout" {
		return writeThroughRollout(strings.Split(*endpoints, ","), config)
	}
	if *loadName != "" {
		return runLoad(strings.Split(*endpoints, ","), config)
	}
	f := &fleet{urls: strings.Split(*endpoints, ","), tls: config}
	if err := f.start(); err != nil {
		return err
	}
	for commands := bufio.NewScanner(os.Stdin); ; {
		result, err := f.check()
		if err != nil {
			return err
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			return err
		}
		if !commands.Scan() {
			return commands.Err()
		}
		if err := f.execute(commands.Text()); err != nil {
			return err
		}
	}
}

func (f *fleet) execute(command string) error {
	if command == "restarted" {
		f.restarts++
		f.expectRenewals()
		return nil
	}
	var count int
	if _, err := fmt.Sscanf(command, "burst %d", &count); err != nil {
		return fmt.Errorf("unknown command %q", command)
	}
	return f.burst(count)
}
