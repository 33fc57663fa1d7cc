package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Work for the benchmark.
type load interface {
	// Makes one operation. Each worker has one in flight.
	step(ctx context.Context, worker int) error
	// Fails unless the members did what they acknowledged.
	check(ctx context.Context) error
}

// Prints a line when it has connected, and starts after a line of input. It then reports its
// cost, and checks the results when the input ends, so that only the work is measured.
func runLoad(urls []string, config *tls.Config) error {
	loads := map[string]func([]string, *tls.Config) (load, error){"puts": newPuts, "reads": newReads, "mutex": newContest}
	prepare, known := loads[*loadName]
	if !known {
		return fmt.Errorf("--load is %q, and must be puts, reads, mutex or rollout", *loadName)
	}
	l, err := prepare(urls, config)
	if err != nil {
		return err
	}
	if _, err := drive(l, 0, *warmUp); err != nil {
		return err
	}
	fmt.Println("{}")
	if _, err := fmt.Scanln(new(string)); err != nil {
		return err
	}
	start, before := time.Now(), cpuSeconds()
	made, err := drive(l, *steps, *duration)
	if err != nil {
		return err
	}
	cost := map[string]float64{"seconds": time.Since(start).Seconds(), "cpu_seconds": cpuSeconds() - before, "steps": float64(made)}
	if err := json.NewEncoder(os.Stdout).Encode(cost); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	return bounded(l.check)
}

// Returns the number of steps that all workers have made.
func drive(l load, minSteps int, minTime time.Duration) (int64, error) {
	start := time.Now()
	failures := make([]error, *workers)
	var made atomic.Int64
	var working sync.WaitGroup
	for worker := range *workers {
		working.Go(func() {
			for done := 0; failures[worker] == nil && (done < minSteps || time.Since(start) < minTime); done++ {
				failures[worker] = bounded(func(ctx context.Context) error { return l.step(ctx, worker) })
				made.Add(1)
			}
		})
	}
	working.Wait()
	return made.Load(), errors.Join(failures...)
}

func bounded(work func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	return work(ctx)
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	// It fails only for bad arguments.
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

// Returns a client whose connections are up.
func connected(urls []string, config *tls.Config) (*client, error) {
	c, err := connect(urls, config, func() {})
	for range urls {
		if err == nil {
			_, err = c.list(*prefix, clientv3.WithCountOnly())
		}
	}
	return c, err
}

const (
	keysPerWorker = 625
	// Values are cut from so many random bytes, so that they cost nothing to make and do not compress.
	poolBytes = 32 << 20
)

// Puts over one client. Each worker has its own keys.
type puts struct {
	*client
	pool string
	last []struct{ key, value string }
}

func newPuts(urls []string, config *tls.Config) (load, error) {
	pool := make([]byte, poolBytes+*valueBytes)
	rand.Read(pool)
	c, err := connected(urls, config)
	return &puts{c, string(pool), make([]struct{ key, value string }, *workers)}, err
}

func (p *puts) step(ctx context.Context, worker int) error {
	put := &p.last[worker]
	put.key = fmt.Sprintf("%s%03d/%022d", *prefix, worker, mathrand.IntN(keysPerWorker))
	put.value = p.pool[mathrand.IntN(poolBytes):][:*valueBytes]
	_, err := p.Put(ctx, put.key, put.value)
	return err
}

func (p *puts) check(ctx context.Context) error {
	for _, put := range p.last {
		found, err := p.Get(ctx, put.key)
		if err != nil {
			return err
		}
		if len(found.Kvs) != 1 || string(found.Kvs[0].Value) != put.value {
			return fmt.Errorf("%s does not have the value that was put", put.key)
		}
	}
	return nil
}

// Sessions that lock and unlock one mutex, each on a client of its own.
type contest struct {
	*client
	mutexes []*concurrency.Mutex

	lock sync.Mutex
	// In the order in which Lock returned.
	grants []grant
}

type grant struct {
	key string
	// The revision at which the client saw that it held the mutex.
	revision int64
}

func newContest(urls []string, config *tls.Config) (l load, err error) {
	c := &contest{}
	for range *workers {
		if c.client, err = connected(urls, config); err != nil {
			return nil, err
		}
		session, err := concurrency.NewSession(c.Client)
		if err != nil {
			return nil, err
		}
		c.mutexes = append(c.mutexes, concurrency.NewMutex(session, *prefix+"mutex"))
	}
	return c, nil
}

func (c *contest) step(ctx context.Context, worker int) error {
	mutex := c.mutexes[worker]
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	c.lock.Lock()
	c.grants = append(c.grants, grant{mutex.Key(), mutex.Header().Revision})
	c.lock.Unlock()
	return mutex.Unlock(ctx)
}

// The history must show that each holder's key was deleted before the next was granted the mutex.
func (c *contest) check(ctx context.Context) error {
	var releases []*mvccpb.KeyValue
	history := c.Watch(ctx, *prefix+"mutex/", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithFilterPut())
	for len(releases) < len(c.grants) {
		response, open := <-history
		if !open {
			return fmt.Errorf("the history has %d of %d releases", len(releases), len(c.grants))
		}
		for _, event := range response.Events {
			releases = append(releases, event.Kv)
		}
	}
	for turn, held := range c.grants {
		if string(releases[turn].Key) != held.key || turn > 0 && held.revision < releases[turn-1].ModRevision {
			return fmt.Errorf("two sessions held the mutex at revision %d", held.revision)
		}
	}
	return nil
}
