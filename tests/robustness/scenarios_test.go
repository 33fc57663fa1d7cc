// Runs each workload under each fault, and has the suite validate what the clients saw.

package robustness

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
)

type workload struct {
	name       string
	traffic    traffic.Traffic
	compaction *traffic.Compaction
}

// Without compactions, a watcher that has fallen behind must get every event.
var wholeHistory = workload{"whole-history", traffic.EtcdPutDeleteLease, nil}

var workloads = []workload{
	wholeHistory,
	{"etcd", traffic.EtcdPutDeleteLease, &traffic.CompactionDefault},
	{"kubernetes", traffic.Kubernetes, &traffic.CompactionDefault},
}

func init() {
	// The suite's 200 ms fail most writes on a busy machine, and each failed write widens the search for a linearization.
	traffic.RequestTimeout = time.Second
}

func TestFaults(t *testing.T) {
	for _, f := range faults {
		for _, w := range workloads {
			t.Run(f.name+"/"+w.name, func(t *testing.T) {
				h := record(t, w, f)
				require.NoError(t, h.validate(zaptest.NewLogger(t)))
				counts := h.count()
				t.Logf("%+v", counts)
				assert.Positive(t, counts.events)
				assert.Positive(t, counts.progressNotifications)
				assert.Positive(t, counts.readsAtRevision)
				assert.Equal(t, w.compaction != nil, counts.compactions > 0)
			})
		}
	}
}

type history struct {
	config    validate.Config
	clients   []report.ClientReport
	persisted []model.EtcdRequest
	// The folder from which the clients' reports can be loaded again.
	saved string
}

func record(t *testing.T, w workload, f fault) history {
	c := startCluster(t, f.flags)
	h := history{
		config:  validate.Config{ExpectRevisionUnique: w.traffic.ExpectUniqueRevision()},
		clients: runClients(c, w, f),
		saved:   filepath.Join(c.folder, "history"),
	}
	files, err := report.NewTestReport(zap.NewNop(), h.saved, nil, nil)
	require.NoError(t, err)
	files.SetClientReports(h.clients)
	require.NoError(t, files.SaveEtcdData())
	assert.NoError(t, compareHashes(c))
	c.kill(c.members...)
	h.persisted = persistedRequests(t, c.members)
	return h
}

func compareHashes(c *cluster) error {
	c.awaitServing()
	return client.CheckEndOfTestHashKV(c.t.Context(), c.forSuite())
}

func runClients(c *cluster, w workload, f fault) []report.ClientReport {
	log := zaptest.NewLogger(c.t)
	began := time.Now()
	ids := identity.NewIDProvider()
	callers := client.NewSet(ids, began)
	defer callers.Close()
	watchers := client.NewSet(ids, began)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Minute)
	defer cancel()

	rates := traffic.KeyValueMedium
	// awaitWrites demands an amount instead of a rate. A burst would be over before the fault.
	rates.MinimalQPS = 0
	rates.BurstableQPS = 50
	profile := traffic.Profile{KeyValue: &rates, Watch: &traffic.WatchDefault, Compaction: w.compaction}
	injected := make(chan report.FailpointInjection, 1)
	lastRevision := make(chan int64, 1)
	running.Go(func() {
		defer close(lastRevision)
		reports := traffic.SimulateTraffic(ctx, c.t, log, c.forSuite(), profile, w.traffic, injected, callers)
		lastRevision <- report.OperationsMaxRevision(reports)
	})
	// The suite's watchers end only at the last revision, and would spin after a cancellation or with a closed client.
	watched := make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(context.Background(), client.CollectClusterWatchEventsParam{
			Lg:              zap.NewNop(),
			Endpoints:       c.forSuite().EndpointsGRPC(),
			MaxRevisionChan: lastRevision,
			ClientSet:       watchers,
		})
	}()

	c.awaitWrites(c.leader())
	injection := report.FailpointInjection{Name: f.name, Start: time.Since(began)}
	f.inject(c)
	c.awaitServing()
	injection.End = time.Since(began)
	c.awaitWrites(c.leader())
	injected <- injection
	select {
	case err := <-watched:
		require.NoError(c.t, err)
	case <-ctx.Done():
		c.t.Fatal("a watcher has not reached the last revision")
	}
	return slices.Concat(callers.Reports(), watchers.Reports())
}

var errSkipped = errors.New("the suite has skipped a check")

// validate is stricter than the suite, which counts a skipped check as passed.
func (h history) validate(log *zap.Logger) error {
	result := validate.ValidateAndReturnVisualize(log, h.config, h.clients, h.persisted, 5*time.Minute)
	if err := result.Error(); err != nil {
		return err
	}
	for _, check := range []validate.Result{result.Assumptions, result.Linearization.Result, result.Watch, result.Serializable} {
		if check.Status != validate.Success {
			return errSkipped
		}
	}
	return nil
}

// counts shows that the checks had something to check.
type counts struct {
	events                int
	progressNotifications int
	readsAtRevision       int
	compactions           int
}

func (h history) count() (total counts) {
	for _, c := range h.clients {
		total.events += c.WatchEventCount()
		for _, watch := range c.Watch {
			for _, response := range watch.Responses {
				if response.IsProgressNotify {
					total.progressNotifications++
				}
			}
		}
		for _, operation := range c.KeyValue {
			response := operation.Output.(model.MaybeEtcdResponse)
			if response.Range != nil && operation.Input.(model.EtcdRequest).Range.Revision != 0 {
				total.readsAtRevision++
			}
			if response.Compact != nil {
				total.compactions++
			}
		}
	}
	return total
}
