package main

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A client that counts its TLS handshakes, because clientv3 reconnects without telling its caller.
type client struct {
	*clientv3.Client
	handshakes atomic.Int64
}

// Connects to all members. With a user, it then calls beforeLogin and logs in.
func connect(urls []string, shared *tls.Config, beforeLogin func()) (c *client, err error) {
	c = &client{}
	config := shared.Clone()
	config.VerifyConnection = func(tls.ConnectionState) error {
		c.handshakes.Add(1)
		return nil
	}
	gate := sync.OnceFunc(func() {
		if *user != "" {
			await(func() bool { return c.handshakes.Load() >= int64(len(urls)) })
			beforeLogin()
		}
	})
	intercept := func(ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		gate()
		return invoke(ctx, method, request, response, conn, options...)
	}
	name, password, _ := strings.Cut(*user, ":")
	c.Client, err = clientv3.New(clientv3.Config{
		Endpoints:   urls,
		DialTimeout: *timeout,
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)},
		TLS:         config,
		Username:    name,
		Password:    password,
		Logger:      zap.NewNop(),
	})
	return c, err
}

// Whether an election or a dead member can cause the error. A refusal has another code.
func isTransient(err error) bool {
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return known.Code() == codes.Unavailable
	}
	return status.Code(err) == codes.Unavailable
}

func retry[T any](request func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	for {
		response, err := request(ctx)
		if !isTransient(err) || ctx.Err() != nil {
			return response, err
		}
		logOnce("a request is repeated", err)
		time.Sleep(100 * time.Millisecond)
	}
}

func (c *client) put(key string, options ...clientv3.OpOption) error {
	_, err := retry(func(ctx context.Context) (*clientv3.PutResponse, error) {
		return c.Put(ctx, key, "192.0.2.1:8080", options...)
	})
	return err
}

func (c *client) list(keys string, option clientv3.OpOption) (*clientv3.GetResponse, error) {
	return retry(func(ctx context.Context) (*clientv3.GetResponse, error) {
		return c.Get(ctx, keys, clientv3.WithPrefix(), option)
	})
}

type lease struct {
	renewed, ended atomic.Bool
}

// Puts a key with a new lease, and keeps the lease alive until the program ends.
func (c *client) register(key string) (*lease, error) {
	granted, err := retry(func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		return c.Grant(ctx, *ttl)
	})
	if err != nil {
		return nil, err
	}
	renewals, err := c.KeepAlive(context.Background(), granted.ID)
	if err != nil {
		return nil, err
	}
	l := &lease{}
	go func() {
		for range renewals {
			l.renewed.Store(true)
		}
		l.ended.Store(true)
	}()
	return l, c.put(key, clientv3.WithLease(granted.ID))
}

// A watch of a key that does not exist yet, so its events must have the versions 1, 2, 3 and so on.
type watch struct {
	key            string
	created, ended atomic.Bool
	version        atomic.Int64
	// Events that were skipped or repeated.
	wrong atomic.Int64
	// The revision at which the watch resumes.
	next int64
}

// Starts a watch, and does not wait for its creation.
func (c *client) follow(ctx context.Context, key string) *watch {
	w := &watch{key: key}
	go func() {
		// clientv3 logs in for each new stream, and ends its watches if an election fails that login.
		for isTransient(w.receive(ctx, c)) {
			w.next = max(w.next, 1)
		}
		w.ended.Store(true)
	}()
	return w
}

func (w *watch) receive(ctx context.Context, c *client) error {
	for response := range c.Watch(ctx, w.key, clientv3.WithCreatedNotify(), clientv3.WithRev(w.next)) {
		if err := response.Err(); err != nil && ctx.Err() == nil {
			logOnce("a watch ended", err)
			return err
		}
		w.created.Store(true)
		for _, event := range response.Events {
			skipped := event.Kv.Version - w.version.Load() - 1
			w.wrong.Add(max(skipped, -skipped))
			w.version.Store(event.Kv.Version)
			w.next = event.Kv.ModRevision + 1
		}
	}
	return nil
}
