package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// What has gone wrong since the start. All fields are 0 if the fleet is served.
type report struct {
	FailedLogins   int64 `json:"failed_logins"`
	FailedRequests int64 `json:"failed_requests"`
	LostLeases     int64 `json:"lost_leases"`
	MissedEvents   int64 `json:"missed_events"`
	EndedWatches   int64 `json:"ended_watches"`
	// Connections beyond one for each client and each start of a member.
	Reconnects         int64 `json:"reconnects"`
	MissingConnections int64 `json:"missing_connections"`
	// Refused requests and closed connections, as the members have counted them since their last
	// start. The Go etcd has no such counters.
	Refusals int64 `json:"refusals"`
}

// Waits until every connection is up, every lease renewed and every event received.
func (f *fleet) check() (r report, err error) {
	r.FailedLogins, r.FailedRequests = f.failedLogins.Load(), f.failedRequests.Load()
	handshakes := int64(len(f.urls)) + f.restarts
	awaitAll(f.clients, func(c *client) bool { return c.handshakes.Load() >= handshakes })
	if r.LostLeases, err = f.lostLeases(); err != nil {
		return r, err
	}
	current, err := f.checker.list(*prefix+"settings/", clientv3.WithKeysOnly())
	if err != nil {
		return r, err
	}
	if len(current.Kvs) != settings {
		return r, fmt.Errorf("only %d of %d settings exist", len(current.Kvs), settings)
	}
	versions := map[string]int64{}
	for _, kv := range current.Kvs {
		versions[string(kv.Key)] = kv.Version
	}
	r.MissedEvents = f.missedInBursts + missedEvents(f.watches, versions)
	for _, w := range f.watches {
		if w.ended.Load() {
			r.EndedWatches++
		}
	}
	for _, c := range f.clients {
		extra := c.handshakes.Load() - handshakes
		r.Reconnects += max(extra, 0)
		r.MissingConnections += max(-extra, 0)
	}
	r.Refusals, err = f.sumMetrics("etcd_rs_client_refusals_total", "etcd_rs_network_connections_closed_total")
	return r, err
}

// A lease is lost if its client has given it up or cannot renew it, or if its key is gone.
func (f *fleet) lostLeases() (lost int64, err error) {
	awaitAll(f.leases, func(l *lease) bool { return l.renewed.Load() || l.ended.Load() })
	for _, l := range f.leases {
		if l.ended.Load() || !l.renewed.Load() {
			lost++
		}
	}
	registered, err := f.checker.list(*prefix+"services/", clientv3.WithCountOnly())
	if err != nil {
		return 0, err
	}
	return max(lost, int64(len(f.leases))-registered.Count), nil
}

// Waits until the watches have reached the versions of their keys, and counts what they lack.
func missedEvents(watches []*watch, versions map[string]int64) (missed int64) {
	awaitAll(watches, func(w *watch) bool { return w.version.Load() >= versions[w.key] || w.ended.Load() })
	for _, w := range watches {
		missed += w.wrong.Load() + max(versions[w.key]-w.version.Load(), 0)
	}
	return missed
}

// The sum of all series of these metrics over all members.
func (f *fleet) sumMetrics(names ...string) (sum int64, err error) {
	for _, url := range f.urls {
		text, err := f.get(url + "/metrics")
		if err != nil {
			return 0, err
		}
		for line := range strings.SplitSeq(text, "\n") {
			end := strings.IndexAny(line, "{ ")
			if end < 0 || !slices.Contains(names, line[:end]) {
				continue
			}
			value, err := strconv.ParseFloat(line[strings.LastIndex(line, " ")+1:], 64)
			if err != nil {
				return 0, err
			}
			if value > 0 && strings.Contains(line, "reason=") {
				logOnce(url, line)
			}
			sum += int64(value)
		}
	}
	return sum, nil
}

func (f *fleet) get(url string) (string, error) {
	config := f.tls.Clone()
	config.NextProtos = nil
	transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: *timeout}).Get(url)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", url, response.Status)
	}
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func awaitCreated(watches []*watch) {
	awaitAll(watches, func(w *watch) bool { return w.created.Load() || w.ended.Load() })
}

// Waits for the items one after another, so a slow machine has time as long as it makes progress.
func awaitAll[T any](items []T, done func(T) bool) {
	for _, item := range items {
		if !await(func() bool { return done(item) }) {
			return
		}
	}
}

// Reports whether the condition came true within the timeout.
func await(condition func() bool) bool {
	for start := time.Now(); !condition(); time.Sleep(100 * time.Millisecond) {
		if time.Since(start) > *timeout {
			return false
		}
	}
	return true
}
