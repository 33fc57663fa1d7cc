package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"math/rand/v2"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The benchmark's keys are the prefix and a number of so many digits.
const keyDigits = 16

// Gets or lists of keys that the benchmark has written, over one client.
type reads struct {
	*client
	// Keys in each response.
	size int
	// The first lists have different prefixes, so that none finds what another has cached.
	unread []int
	sent   atomic.Int64
}

func newReads(urls []string, config *tls.Config) (l load, err error) {
	r := &reads{size: int(math.Pow10(*listDigits))}
	if r.size < 1 || r.size > *storedKeys {
		return nil, fmt.Errorf("--list-digits is %d, which does not fit %d keys", *listDigits, *storedKeys)
	}
	if r.size > 1 {
		r.unread = rand.Perm(*storedKeys / r.size)
	}
	r.client, err = connected(urls, config)
	return r, err
}

func (r *reads) step(ctx context.Context, _ int) error {
	group := rand.IntN(*storedKeys / r.size)
	if turn := int(r.sent.Add(1)) - 1; turn < len(r.unread) {
		group = r.unread[turn]
	}
	key := fmt.Sprintf("%s%0*d", *prefix, keyDigits-*listDigits, group)
	var options []clientv3.OpOption
	if r.size > 1 {
		options = append(options, clientv3.WithPrefix())
	}
	found, err := r.Get(ctx, key, options...)
	if err != nil {
		return err
	}
	if len(found.Kvs) != r.size {
		return fmt.Errorf("%s has %d of %d keys", key, len(found.Kvs), r.size)
	}
	for _, kv := range found.Kvs {
		if len(kv.Value) != *valueBytes {
			return fmt.Errorf("%s has %d of %d bytes", kv.Key, len(kv.Value), *valueBytes)
		}
	}
	return nil
}

func (r *reads) check(context.Context) error {
	found, err := r.list(*prefix, clientv3.WithCountOnly())
	if err == nil && found.Count != int64(*storedKeys) {
		return fmt.Errorf("the store has %d of %d keys", found.Count, *storedKeys)
	}
	return err
}
