package main

// What clients do, from which the loads are made.

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

const secretBytes = 100_000

// Runs `count` jobs at once, and returns the first error.
func inParallel(count int, job func(number int) error) error {
	results := make(chan error, count)
	for number := range count {
		go func() { results <- job(number) }()
	}
	var first error
	for range count {
		if err := <-results; first == nil {
			first = err
		}
	}
	return first
}

func random(bytes int) []byte {
	value := make([]byte, bytes)
	rand.Read(value)
	return value
}

func (m *member) put(connection *grpc.ClientConn, key string, value []byte) error {
	_, err := pb.NewKVClient(connection).Put(m.ctx, &pb.PutRequest{Key: []byte(key), Value: value})
	return err
}

// Writes keys under `/s/`, in an order that is not theirs.
func (m *member) fill(keys, valueBytes int) error {
	kv := pb.NewKVClient(m.connect(nil))
	batch := min(100, 1_000_000/valueBytes)
	for first := 0; first < keys; first += batch {
		var txn pb.TxnRequest
		for number := first; number < min(keys, first+batch); number++ {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "/s/%08x", uint32(number)*2654435761), Value: random(valueBytes)}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		if _, err := kv.Txn(m.ctx, &txn); err != nil {
			return fmt.Errorf("filling: %w", err)
		}
	}
	return nil
}

// Reads the first keys under `/s/` in one response.
func list(ctx context.Context, connection *grpc.ClientConn, keys int) error {
	request := &pb.RangeRequest{Key: []byte("/s/"), RangeEnd: []byte("/s0"), Limit: int64(keys)}
	response, err := pb.NewKVClient(connection).Range(ctx, request)
	if err == nil && len(response.Kvs) != keys {
		return fmt.Errorf("listed %d of %d keys", len(response.Kvs), keys)
	}
	return err
}

func (m *member) listAsJSON(keys, valueBytes int) error {
	encode := base64.StdEncoding.EncodeToString
	body := fmt.Sprintf(`{"key":%q,"range_end":%q,"limit":%d}`, encode([]byte("/s/")), encode([]byte("/s0")), keys)
	request, _ := http.NewRequestWithContext(m.ctx, "POST", "http://"+m.address+"/v3/kv/range", strings.NewReader(body))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	bytes, err := io.Copy(io.Discard, response.Body)
	if err == nil && int(bytes) < keys*valueBytes/3*4 {
		return fmt.Errorf("a list as JSON: %s with %d bytes", response.Status, bytes)
	}
	return err
}

// Opens a stream with `count` watchers, for keys that begin with `prefix` and end with their number.
func (m *member) watch(connection *grpc.ClientConn, prefix string, count int) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(connection).Watch(m.ctx)
	if err != nil {
		return nil, err
	}
	go func() {
		for number := range count {
			create := &pb.WatchCreateRequest{Key: fmt.Append(nil, prefix, number)}
			if stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
				return
			}
		}
	}()
	var refusal error
	for range count {
		response, err := stream.Recv()
		if err != nil {
			return nil, err
		}
		if response.Canceled {
			refusal = fmt.Errorf("a watcher was cancelled: %s", response.CancelReason)
		}
	}
	return stream, refusal
}

func receive(stream pb.Watch_WatchClient, events int) error {
	for events > 0 {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		events -= len(response.Events)
	}
	return nil
}

// A socket that is read at a limited rate.
type throttled struct {
	net.Conn
	bytesPerSecond int
}

func throttle(bytesPerSecond int) func(net.Conn) net.Conn {
	return func(socket net.Conn) net.Conn { return throttled{socket, bytesPerSecond} }
}

func (t throttled) Read(into []byte) (int, error) {
	count, err := t.Conn.Read(into)
	time.Sleep(time.Duration(count) * time.Second / time.Duration(t.bytesPerSecond))
	return count, err
}

// A socket whose writes arrive a whole round trip late.
type distant struct {
	net.Conn
	writes chan func()
}

const roundTrip = 100 * time.Millisecond

func delay(socket net.Conn) net.Conn {
	d := distant{socket, make(chan func(), 4096)}
	go func() {
		for write := range d.writes {
			write()
		}
	}()
	return d
}

func (d distant) Write(data []byte) (int, error) {
	due := time.Now().Add(roundTrip)
	copied := append([]byte(nil), data...)
	d.writes <- func() {
		time.Sleep(time.Until(due))
		d.Conn.Write(copied)
	}
	return len(data), nil
}
