// Shows that each check can fail: a valid history of our members is changed as a bug in them would change it.

package robustness

import (
	"slices"
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
)

// An injection reports whether the history had a place for its bug.
type injection func(*history) bool

var bugs = []struct {
	name      string
	complaint string
	inject    injection
}{
	{"stale-read", "linearization: Failure: illegal", staleRead},
	{"wrong-read-at-revision", "serializable: Failure: response didn't match", wrongReadAtRevision},
	{"read-at-future-revision", "serializable: Failure: request about a future rev", readAtFutureRevision},
	{"event-of-another-key", "not matching watch filter", inWatch(eventOfAnotherKey)},
	{"swapped-events", "broke Ordered", inWatch(swappedEvents)},
	{"repeated-event", "broke Unique", inWatch(repeatedEvent)},
	{"split-revision", "broke Atomic", inWatch(splitRevision)},
	{"early-progress", "broke Bookmarkable", inWatch(earlyProgress)},
	{"lost-first-events", "broke Resumable", inWatch(lostEvents(0))},
	{"lost-later-events", "broke Reliable", inWatch(lostEvents(1))},
	{"wrong-creation", "incorrect event IsCreate", inWatch(wrongCreation)},
	{"wrong-previous-value", "incorrect event prevValue", inWatch(wrongPreviousValue)},
}

func TestInjectedBugs(t *testing.T) {
	// These come first, because the recorded cluster holds its ports until this test ends.
	for _, d := range divergences {
		t.Run(d.name, d.test)
	}

	recorded := record(t, wholeHistory, fault{name: "move-leader", inject: moveLeader})
	load := func(t *testing.T) history {
		clients, err := report.LoadClientReports(recorded.saved)
		require.NoError(t, err)
		return history{config: recorded.config, clients: clients, persisted: recorded.persisted}
	}
	require.NoError(t, load(t).validate(zaptest.NewLogger(t)))

	withoutWAL := load(t)
	withoutWAL.persisted = nil
	require.ErrorIs(t, withoutWAL.validate(zap.NewNop()), errSkipped)

	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			h := load(t)
			require.True(t, bug.inject(&h), "the history has no place for this bug")
			require.ErrorContains(t, h.validate(zap.NewNop()), bug.complaint)
		})
	}
}

// staleRead answers a read correctly, but as of a revision before one that its client has seen.
func staleRead(h *history) bool {
	replay := model.NewReplay(h.persisted)
	for _, c := range h.clients {
		var seen int64
		for position, operation := range c.KeyValue {
			request := operation.Input.(model.EtcdRequest)
			response := operation.Output.(model.MaybeEtcdResponse)
			if response.Range == nil || request.Range.Revision != 0 {
				continue
			}
			if seen > 1 {
				state, err := replay.StateForRevision(seen - 1)
				_, c.KeyValue[position].Output = state.Step(request)
				return err == nil
			}
			seen = response.Revision
		}
	}
	return false
}

func wrongReadAtRevision(h *history) bool {
	for _, c := range h.clients {
		for _, operation := range c.KeyValue {
			response := operation.Output.(model.MaybeEtcdResponse)
			if response.Range == nil || len(response.Range.KVs) == 0 {
				continue
			}
			if revision := operation.Input.(model.EtcdRequest).Range.Revision; revision > 0 && revision < response.Revision {
				response.Range.KVs[0].Value = model.ToValueOrHash("wrong")
				return true
			}
		}
	}
	return false
}

// readAtFutureRevision ends the history with a put that no WAL has, and a read at its revision.
// Without the put, linearization would fail first, and the suite would skip the check of the read.
func readAtFutureRevision(h *history) bool {
	replay := model.NewReplay(h.persisted)
	event := replay.Events[len(replay.Events)-1]
	state, err := replay.StateForRevision(event.Revision)
	if err != nil {
		return false
	}
	var last porcupine.Operation
	for _, c := range h.clients {
		for _, operation := range c.KeyValue {
			if operation.Return > last.Return {
				last = operation
			}
		}
	}
	put := model.EtcdOperation{Type: model.PutOperation, Put: model.PutOptions{Key: event.Key, Value: model.ToValueOrHash("lost")}}
	read := model.RangeRequest{RangeOptions: model.RangeOptions{Start: event.Key}, Revision: event.Revision + 1}
	var added report.ClientReport
	for _, request := range []model.EtcdRequest{
		{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: []model.EtcdOperation{put}}},
		{Type: model.Range, Range: &read},
	} {
		last = porcupine.Operation{ClientId: last.ClientId, Input: request, Call: last.Return + 1, Return: last.Return + 2}
		state, last.Output = state.Step(request)
		added.KeyValue = append(added.KeyValue, last)
	}
	h.clients = append(h.clients, added)
	return true
}

// inWatch offers a change each watch that has a start revision and three responses with events, until it takes one.
// The change gets only such responses.
func inWatch(change func(*model.WatchOperation) bool) injection {
	isEmpty := func(response model.WatchResponse) bool { return len(response.Events) == 0 }
	return func(h *history) bool {
		for _, c := range h.clients {
			for position, watch := range c.Watch {
				watch.Responses = slices.DeleteFunc(slices.Clone(watch.Responses), isEmpty)
				if watch.Request.Revision > 0 && len(watch.Responses) >= 3 && change(&watch) {
					c.Watch[position] = watch
					return true
				}
			}
		}
		return false
	}
}

func eventOfAnotherKey(watch *model.WatchOperation) bool {
	if watch.Request.Key == "" {
		return false
	}
	watch.Responses[1].Events[0].Key = "another"
	return true
}

func swappedEvents(watch *model.WatchOperation) bool {
	slices.Reverse(watch.Responses[1:3])
	return true
}

func repeatedEvent(watch *model.WatchOperation) bool {
	events := watch.Responses[1].Events
	watch.Responses[1].Events = slices.Concat(events[:1], events)
	return true
}

func splitRevision(watch *model.WatchOperation) bool {
	for position, response := range watch.Responses {
		if events := response.Events; len(events) > 1 && events[0].Revision == events[1].Revision {
			watch.Responses[position].Events = events[1:]
			response.Events = events[:1]
			watch.Responses = slices.Insert(watch.Responses, position, response)
			return true
		}
	}
	return false
}

func earlyProgress(watch *model.WatchOperation) bool {
	progress := model.WatchResponse{IsProgressNotify: true, Revision: watch.Responses[1].Events[0].Revision}
	watch.Responses = slices.Insert(watch.Responses, 1, progress)
	return true
}

func lostEvents(position int) func(*model.WatchOperation) bool {
	return func(watch *model.WatchOperation) bool {
		watch.Responses = slices.Delete(watch.Responses, position, position+1)
		return true
	}
}

func wrongCreation(watch *model.WatchOperation) bool {
	event := &watch.Responses[1].Events[0]
	event.IsCreate = !event.IsCreate
	return true
}

func wrongPreviousValue(watch *model.WatchOperation) bool {
	for _, response := range watch.Responses {
		if previous := response.Events[0].PrevValue; previous != nil {
			previous.Value = model.ToValueOrHash("wrong")
			return true
		}
	}
	return false
}
