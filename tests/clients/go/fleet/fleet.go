package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The watches are spread over this many keys.
	settings        = 100
	publishInterval = 100 * time.Millisecond
	// The clients share a few processors, on which more handshakes at a time would time out.
	connectingAtOnce = 50
)

type fleet struct {
	urls []string
	tls  *tls.Config

	publisher, controller *client
	// Sends one request at a time: while clientv3 replaces a token, its other requests have none.
	checker *client

	// Guards the three lists while the fleet starts. They do not change afterwards.
	lock    sync.Mutex
	clients []*client
	leases  []*lease
	watches []*watch

	keys, failedLogins, failedRequests atomic.Int64
	restarts, missedInBursts           int64
}

// Registers the services and then the controllers, which thus have the newest connections.
func (f *fleet) start() error {
	f.publisher, f.checker = f.join(0, func() {}), f.join(0, func() {})
	if f.publisher == nil || f.checker == nil {
		return errors.New("the first clients cannot log in")
	}
	var starting, connecting sync.WaitGroup
	connecting.Add(*services)
	slots := make(chan struct{}, connectingAtOnce)
	for range *services {
		slots <- struct{}{}
		starting.Go(func() {
			connected := sync.OnceFunc(func() {
				<-slots
				connecting.Done()
			})
			defer connected()
			// All services log in at the same moment.
			f.join(1, func() {
				connected()
				connecting.Wait()
			})
		})
	}
	starting.Wait()
	for range *controllers {
		f.controller = f.join(*controlled, func() {})
	}
	awaitCreated(f.watches)
	// Every watch is due an event in the first report.
	for number := range int64(settings) {
		starting.Go(func() { f.publish(setting(number)) })
	}
	starting.Wait()
	go func() {
		for number := int64(0); ; number++ {
			time.Sleep(publishInterval)
			// A put may be lost with a member, and its timeout must not hold up the next ones.
			go f.publish(setting(number))
		}
	}()
	return nil
}

func setting(number int64) string {
	return fmt.Sprint(*prefix, "settings/", number%settings)
}

// Versions show which puts took effect, so one that fails while a member is down does no harm.
func (f *fleet) publish(key string) {
	if err := f.publisher.put(key); err != nil {
		logOnce("a setting was not changed", err)
	}
}

// Adds a client with so many leases and watches. Returns nil if it cannot log in.
func (f *fleet) join(count int, beforeLogin func()) *client {
	c, err := retry(func(context.Context) (*client, error) { return connect(f.urls, f.tls, beforeLogin) })
	if err != nil {
		f.failedLogins.Add(1)
		logOnce("a login failed", err)
		return nil
	}
	var registering sync.WaitGroup
	for range count {
		registering.Go(func() { f.register(c) })
	}
	registering.Wait()
	f.lock.Lock()
	defer f.lock.Unlock()
	f.clients = append(f.clients, c)
	return c
}

func (f *fleet) register(c *client) {
	number := f.keys.Add(1)
	l, err := c.register(fmt.Sprint(*prefix, "services/", number))
	if err != nil {
		f.failedRequests.Add(1)
		logOnce("a registration failed", err)
		return
	}
	f.lock.Lock()
	defer f.lock.Unlock()
	f.leases = append(f.leases, l)
	f.watches = append(f.watches, c.follow(context.Background(), setting(number)))
}

// Makes the next report wait for a new renewal of every lease.
func (f *fleet) expectRenewals() {
	for _, l := range f.leases {
		l.renewed.Store(false)
	}
}

// The controller's other watches keep its stream open, so each cancellation is a request.
func (f *fleet) burst(count int) error {
	const watchers = "etcd_debugging_mvcc_watcher_total"
	if f.controller == nil {
		return errors.New("a burst needs a controller")
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	key := fmt.Sprint(*prefix, "bursts/", f.keys.Add(1))
	watches := make([]*watch, count)
	for index := range watches {
		watches[index] = f.controller.follow(ctx, key)
	}
	awaitCreated(watches)
	if err := f.checker.put(key); err != nil {
		return err
	}
	f.missedInBursts += missedEvents(watches, map[string]int64{key: 1})
	cancel()
	if !await(func() bool {
		sum, err := f.sumMetrics(watchers)
		return err == nil && sum <= int64(len(f.watches))
	}) {
		return errors.New("the members keep watches that were cancelled")
	}
	return nil
}

var logged sync.Map

// Thousands of clients tend to fail in the same way.
func logOnce(what string, detail any) {
	line := fmt.Sprintf("%s: %v", what, detail)
	if _, seen := logged.LoadOrStore(line, true); !seen {
		fmt.Fprintln(os.Stderr, line)
	}
}
