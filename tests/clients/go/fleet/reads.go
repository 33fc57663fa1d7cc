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
	// Lists take the prefixes in turn, so that none of the first finds what another has cached.
	order []int
	sent  atomic.Int64
}

func newReads(urls []string, config *tls.Config) (l load, err error) {
	r := &reads{size: int(math.Pow10(*listDigits))}
	if r.size < 1 || r.size > *storedKeys {
		return nil, fmt.Errorf("--list-digits is %d, which does not fit %d keys", *listDigits, *storedKeys)
	}
	if r.size > 1 {
		r.order = rand.Perm(*storedKeys / r.size)
	}
	r.client, err = connected(urls, config)
	return r, err
}

func (r *reads) step(ctx context.Context, _ int) error {
	if *pageKeys > 0 {
		return r.listInPages(ctx)
	}
	group := rand.IntN(*storedKeys / r.size)
	if len(r.order) > 0 {
		group = r.order[int(r.sent.Add(1)-1)%len(r.order)]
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
	return checkValues(found)
}

// Lists all keys at one revision, as a Kubernetes API server does.
func (r *reads) listInPages(ctx context.Context) error {
	from, end := *prefix, clientv3.WithRange(clientv3.GetPrefixRangeEnd(*prefix))
	revision, listed := int64(0), 0
	for more := true; more; {
		page, err := r.Get(ctx, from, end, clientv3.WithLimit(*pageKeys), clientv3.WithRev(revision))
		if err != nil {
			return err
		}
		if err := checkValues(page); err != nil {
			return err
		}
		listed += len(page.Kvs)
		if more = page.More; more {
			from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
	}
	if listed != *storedKeys {
		return fmt.Errorf("the pages have %d of %d keys", listed, *storedKeys)
	}
	return nil
}

func checkValues(found *clientv3.GetResponse) error {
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
