package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Clients list all Secrets at once. If they are several, one more then lists as JSON.
func lists(secrets, clients int) func(*member) error {
	return func(m *member) error {
		if err := m.fill(secrets, secretBytes); err != nil {
			return err
		}
		if err := inParallel(clients, func(int) error { return list(m.ctx, m.connect(nil), secrets) }); err != nil {
			return err
		}
		if clients == 1 {
			return nil
		}
		return m.listAsJSON(secrets, secretBytes)
	}
}

// Such values are copied into the response, and fill the value cache.
func listOfSmallValues(m *member) error {
	const keys = 100_000
	if err := m.fill(keys, 1000); err != nil {
		return err
	}
	return inParallel(6, func(number int) error { return list(m.ctx, m.connect(nil), keys>>(number%3)) })
}

func watchStreams(m *member) error {
	connection := m.connect(nil)
	streams := make([]pb.Watch_WatchClient, 3500)
	err := inParallel(len(streams), func(number int) (err error) {
		streams[number], err = m.watch(connection, "w", 1)
		return err
	})
	if err = errors.Join(err, m.put(connection, "w0", random(1000))); err != nil {
		return err
	}
	return inParallel(len(streams), func(number int) error { return receive(streams[number], 1) })
}

func watchers(m *member) error {
	for client, count := range []int{60_000, 60_000, 2_000} {
		connection := m.connect(nil)
		prefix := fmt.Sprint("w", client, "/")
		stream, err := m.watch(connection, prefix, count)
		if err = errors.Join(err, m.put(connection, fmt.Sprint(prefix, count-1), nil)); err != nil {
			return err
		}
		if err := receive(stream, 1); err != nil {
			return err
		}
	}
	return nil
}

// The best of a few puts counts, since a busy machine can only make one slower.
func distantPut(m *member) error {
	connection := m.connect(delay)
	best := timeout
	for range 4 {
		began := time.Now()
		if err := m.put(connection, "k", random(1_000_000)); err != nil {
			return err
		}
		best = min(best, time.Since(began))
	}
	if m.isOurs && best > 4*roundTrip {
		return fmt.Errorf("a put of 1 MB took %v at a round trip of %v", best, roundTrip)
	}
	return nil
}

func putBurst(connections, each int) func(*member) error {
	return func(m *member) error {
		value := random(1_000_000)
		return inParallel(connections, func(int) error {
			connection := m.connect(nil)
			return inParallel(each, func(int) error { return m.put(connection, "k", value) })
		})
	}
}

func raisedLimit(m *member) error {
	const secrets = 1200
	if err := m.fill(secrets, secretBytes); err != nil {
		return err
	}
	connection := m.connect(nil)
	if err := list(m.ctx, connection, secrets); err == nil || !strings.Contains(err.Error(), "--memory-limit") {
		return fmt.Errorf("a list that cannot fit: %v", err)
	}
	if err := m.setLimit(2 * m.mebibytes); err != nil {
		return err
	}
	deadline := time.Now().Add(20 * time.Second)
	for {
		if err := list(m.ctx, connection, secrets); err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// Clients take all that they can get, in every way at once. Small requests and health checks still pass.
func flood(m *member) error {
	const secrets = 600
	if err := m.fill(secrets, secretBytes); err != nil {
		return err
	}
	modest := m.connect(nil)
	ctx, cancel := context.WithCancel(m.ctx)
	defer cancel()
	for range 20 {
		go list(ctx, m.connect(throttle(100_000)), secrets)
	}
	go putBurst(20, 10)(m)
	refusal := inParallel(4, func(int) error {
		_, err := m.watch(m.connect(nil), strings.Repeat("w", 2000), 50_000)
		return err
	})
	if refusal == nil || !strings.Contains(refusal.Error(), "watchers and open calls hold") {
		return fmt.Errorf("400 MB of watchers: %v", refusal)
	}
	return errors.Join(m.put(modest, "small", nil), list(m.ctx, modest, 1), m.health())
}

// Thousands of connections each write, and request more than they read. The member recovers when they leave.
func floodOfConnections(m *member) error {
	if err := m.fill(10, secretBytes); err != nil {
		return err
	}
	value := random(200_000)
	ctx, cancel := context.WithTimeout(m.ctx, 20*time.Second)
	defer cancel()
	// Refusals and timeouts are expected here.
	_ = inParallel(4000, func(number int) error {
		connection := m.connect(throttle(50_000))
		context.AfterFunc(ctx, func() { connection.Close() })
		go m.put(connection, "k", value)
		return list(ctx, connection, 1+number%10)
	})
	cancel()
	for m.health() != nil {
		if m.ctx.Err() != nil {
			return m.ctx.Err()
		}
		time.Sleep(100 * time.Millisecond)
	}
	return list(m.ctx, m.connect(nil), 10)
}

// Lists, watches, large puts and slow readers at once, in amounts that grow with the limit.
func mix(seed int64) func(*member) error {
	return func(m *member) error {
		dice := rand.New(rand.NewSource(seed))
		valueBytes := []int{2_000, 20_000, secretBytes}[dice.Intn(3)]
		keys := min(m.mebibytes, 1024) << 20 / (4 + dice.Intn(12)) / valueBytes
		if err := m.fill(keys, valueBytes); err != nil {
			return err
		}
		var clients []func() error
		for range 1 + dice.Intn(8) {
			page := 1 + dice.Intn(keys)
			clients = append(clients, [](func() error){
				func() error { return list(m.ctx, m.connect(nil), page) },
				func() error { return list(m.ctx, m.connect(throttle(page*valueBytes/3+1<<20)), page) },
				func() error { return m.listAsJSON(page, valueBytes) },
			}[dice.Intn(3)])
		}
		puts := 1 + dice.Intn(m.mebibytes/8)
		value := random(100_000 + dice.Intn(1_000_000))
		writer := m.connect(nil)
		clients = append(clients, func() error {
			return inParallel(puts, func(int) error { return m.put(writer, "w0", value) })
		})
		for range 1 + dice.Intn(6) {
			rate := []int{puts*len(value)/3 + 1<<20, 1 << 30}[dice.Intn(2)]
			stream, err := m.watch(m.connect(throttle(rate)), "w", 1+dice.Intn(20*m.mebibytes))
			if err != nil {
				return err
			}
			clients = append(clients, func() error { return receive(stream, puts) })
		}
		return inParallel(len(clients), func(number int) error { return clients[number]() })
	}
}
