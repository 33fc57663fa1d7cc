package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// What Kubernetes' controllers allow for one renewal of their leader lease.
	putTimeout = 5 * time.Second
	putPause   = 5 * time.Millisecond
	// A report waits for so many further puts.
	putsPerReport = 20
)

// Puts one new key after the other through a client of all members, each until it is acknowledged.
// After each line of input it reports the longest time between two acknowledgements. When the
// input ends, it checks that every member has every key.
func writeThroughRollout(urls []string, config *tls.Config) error {
	c, err := connected(urls, config)
	if err != nil {
		return err
	}
	wanted := make(chan struct{})
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			wanted <- struct{}{}
		}
		close(wanted)
	}()
	var count, reportAt int64
	var longest time.Duration
	for last := time.Now(); ; time.Sleep(putPause) {
		select {
		case _, open := <-wanted:
			if !open {
				return checkCount(urls, config, count)
			}
			reportAt = count + putsPerReport
		default:
		}
		ctx, cancel := context.WithTimeout(context.Background(), putTimeout)
		_, err := c.Put(ctx, fmt.Sprintf("%s%09d", *prefix, count), "1")
		cancel()
		if err != nil && time.Since(last) > *timeout {
			return err
		} else if err != nil {
			continue
		}
		longest, last = max(longest, time.Since(last)), time.Now()
		if count++; count == reportAt {
			if err := json.NewEncoder(os.Stdout).Encode(longest.Seconds()); err != nil {
				return err
			}
		}
	}
}

func checkCount(urls []string, config *tls.Config, count int64) error {
	for _, url := range urls {
		c, err := connected([]string{url}, config)
		if err != nil {
			return err
		}
		found, err := c.list(*prefix, clientv3.WithCountOnly())
		if err != nil {
			return err
		}
		if found.Count < count {
			return fmt.Errorf("%s has %d of %d acknowledged keys", url, found.Count, count)
		}
	}
	return nil
}
