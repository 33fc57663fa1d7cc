// For a consistent list, Kubernetes reads the store's revision and waits 3 s for its watch cache to reach it. If the
// last write was to another resource, only a progress notification gets the cache there.

package apiserver

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/cacher"
	"k8s.io/apiserver/pkg/storage/feature"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/apiserver/pkg/storage/storagebackend/factory"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

const (
	// An API server has a connection, a watch and a cache for each of about this many resources.
	resources = 60
	rounds    = 8
)

var pods = storagetesting.StoreConfigForBenchmarks()

func TestConsistentReadsAtTheRateLimit(t *testing.T) {
	rate := advisedRate(t)
	// A second's worth of requests may wait. Further ones are refused.
	for action, writers := range map[string]int{"slowed": rate / 2, "refused": rate * 3 / 2} {
		t.Run(action, func(t *testing.T) {
			m := startMember(t)
			caches := map[string]*cacher.Cacher{}
			for number := range resources {
				prefix := fmt.Sprint("/registry/", number)
				caches[prefix] = newCache(t, newStorage(t, m, prefix))
			}
			m.setLimit(t, rate)
			overload(t, m, writers)
			isHit := func(t *assert.CollectT) { assert.Positive(t, m.exceeded(t, action)) }
			require.EventuallyWithT(t, isHit, time.Minute, 100*time.Millisecond)
			for round := range rounds {
				before := m.exceeded(t, action)
				began := time.Now()
				var lists errgroup.Group
				for prefix, cache := range caches {
					lists.Go(func() error { return addPodAndList(t.Context(), m, prefix, cache, round+1) })
				}
				require.NoError(t, lists.Wait())
				exceeded := m.exceeded(t, action) - before
				t.Logf("%d lists took %v, while %d requests were %s", resources, time.Since(began), exceeded, action)
				require.Positive(t, exceeded, "the limit was not hit during these lists")
			}
		})
	}
}

type withoutProgress struct{ storage.Interface }

func (withoutProgress) RequestWatchProgress(context.Context) error { return nil }

func TestConsistentReadFailsWithoutProgressNotifications(t *testing.T) {
	m := startMember(t)
	cache := newCache(t, withoutProgress{newStorage(t, m, "/registry")})
	err := addPodAndList(t.Context(), m, "/registry", cache, 1)
	require.True(t, storage.IsTooLargeResourceVersion(err), "expected a timeout of the cache, got %v", err)
}

func newStorage(t *testing.T, m *member, prefix string) storage.Interface {
	config := storagebackend.NewDefaultConfig(prefix, pods.Codec)
	config.Transport = m.limited
	nameOfKey := storagetesting.PodReverseKeyFunc(pods.ResourcePrefix, true)
	store, destroy, err := factory.Create(*config.ForResource(pods.GroupResource), pods.NewFunc, pods.NewListFunc, nameOfKey, pods.ResourcePrefix)
	require.NoError(t, err)
	t.Cleanup(destroy)
	isTrusted := func() bool { return feature.DefaultFeatureSupportChecker.Supports(storage.RequestWatchProgress) }
	require.Eventually(t, isTrusted, time.Minute, 10*time.Millisecond, "Kubernetes asks this version for no progress notifications")
	return store
}

// newCache leaves out Kubernetes' delegator, which could hide a timeout by listing from etcd instead.
func newCache(t *testing.T, store storage.Interface) *cacher.Cacher {
	cache, err := cacher.NewCacherFromConfig(cacher.Config{
		Storage:             store,
		Codec:               pods.Codec,
		Versioner:           pods.Versioner,
		GroupResource:       pods.GroupResource,
		ResourcePrefix:      pods.ResourcePrefix,
		KeyFunc:             pods.KeyFunc,
		GetAttrsFunc:        pods.GetAttrsFunc,
		NewFunc:             pods.NewFunc,
		NewListFunc:         pods.NewListFunc,
		EventsHistoryWindow: cacher.DefaultEventFreshDuration,
	})
	require.NoError(t, err)
	t.Cleanup(cache.Stop)
	require.NoError(t, cache.Wait(t.Context()))
	return cache
}

// overload writes under the limited name until the test ends.
func overload(t *testing.T, m *member, writers int) {
	files := transport.TLSInfo{CertFile: m.limited.CertFile, KeyFile: m.limited.KeyFile, TrustedCAFile: m.limited.TrustedCAFile}
	tls, err := files.ClientConfig()
	require.NoError(t, err)
	client, err := clientv3.New(clientv3.Config{Endpoints: m.limited.ServerList, TLS: tls, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for range writers {
		running.Go(func() {
			for t.Context().Err() == nil {
				if _, err := client.Put(t.Context(), "/load", ""); err != nil {
					time.Sleep(500 * time.Millisecond)
				}
			}
		})
	}
}

// addPodAndList writes a pod and then an unwatched key. The list must have all pods, and the revision of that key.
func addPodAndList(ctx context.Context, m *member, prefix string, cache *cacher.Cacher, count int) error {
	// This is kube-apiserver's default timeout of a request.
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("pod-", count)}}
	if _, err := m.unlimited.KV.Put(ctx, prefix+"/pods/default/"+pod.Name, runtime.EncodeOrDie(pods.Codec, pod)); err != nil {
		return err
	}
	last, err := m.unlimited.KV.Put(ctx, "/unwatched", "")
	if err != nil {
		return err
	}
	var list corev1.PodList
	if err := cache.GetList(ctx, pods.ResourcePrefix, storage.ListOptions{Recursive: true, Predicate: storage.Everything}, &list); err != nil {
		return err
	}
	revision, err := strconv.ParseInt(list.ResourceVersion, 10, 64)
	if err == nil && (len(list.Items) != count || revision < last.Header.Revision) {
		return fmt.Errorf("listed %d pods at revision %d, expected %d at %d or later", len(list.Items), revision, count, last.Header.Revision)
	}
	return err
}
