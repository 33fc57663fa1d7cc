// Reads the persisted requests from the members' WALs, by docs/internals/format.md. No response or watch event has a part in it.

package robustness

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	segmentHeaderSize = 4096
	frameHeaderSize   = 48
	frameMagic        = 0xE7CD106F
	logIDSize         = 16

	entryFrame     = 1
	committedFrame = 3
	truncateFrame  = 4
	purgeFrame     = 5

	batchEntry = 1
)

type frame struct {
	kind  byte
	index uint64
	body  []byte
}

func (m *member) keptSegments() string { return m.dataDir + ".segments" }

// keepSegments makes hard links to the member's WAL segments, which it removes once their entries are purged.
func (m *member) keepSegments(t *testing.T) {
	require.NoError(t, os.MkdirAll(m.keptSegments(), 0o700))
	segments, err := filepath.Glob(filepath.Join(m.dataDir, "member/wal/*.wal"))
	require.NoError(t, err)
	for _, path := range segments {
		if err := os.Link(path, filepath.Join(m.keptSegments(), filepath.Base(path))); !os.IsExist(err) && !os.IsNotExist(err) {
			require.NoError(t, err)
		}
	}
}

// readFrames stops at a segment's first invalid frame. If that loses an entry, the history does not validate.
func readFrames(t *testing.T, m *member) (frames []frame) {
	m.keepSegments(t)
	segments, err := filepath.Glob(filepath.Join(m.keptSegments(), "*.wal"))
	require.NoError(t, err)
	require.NotEmpty(t, segments)
	for _, path := range segments {
		segment, err := os.ReadFile(path)
		require.NoError(t, err)
		rest := segment[segmentHeaderSize:]
		for len(rest) >= frameHeaderSize && binary.LittleEndian.Uint32(rest) == frameMagic {
			end := frameHeaderSize + binary.LittleEndian.Uint32(rest[8:])
			body := rest[frameHeaderSize:end]
			if crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)) != binary.LittleEndian.Uint32(rest[12:]) {
				break
			}
			frames = append(frames, frame{kind: rest[4], index: binary.LittleEndian.Uint64(rest[24:]), body: body})
			rest = rest[end/8*8+8:]
		}
	}
	return frames
}

// committedEntries returns the entries of a member that has caught up, by index. Purged ones are among them, but not
// those that came in a snapshot.
func committedEntries(frames []frame) map[uint64][]byte {
	committed := map[uint64][]byte{}
	pending := map[uint64][]byte{}
	for _, f := range frames {
		switch f.kind {
		case entryFrame:
			pending[f.index] = f.body
		case truncateFrame:
			maps.DeleteFunc(pending, func(index uint64, _ []byte) bool { return index >= f.index })
		case committedFrame, purgeFrame:
			last := binary.BigEndian.Uint64(f.body[8:])
			// A mark of an entry that this log lacks is that of a snapshot, and says nothing about the entries here.
			isInLog := bytes.HasPrefix(pending[last], f.body)
			for index, entry := range pending {
				if index <= last && isInLog {
					committed[index] = entry
				}
				if index <= last && (isInLog || f.kind == purgeFrame) {
					delete(pending, index)
				}
			}
		}
	}
	maps.Copy(committed, pending)
	return committed
}

// messages returns the length-delimited fields of a protobuf message.
func messages(t *testing.T, encoded []byte) map[protowire.Number][][]byte {
	found := map[protowire.Number][][]byte{}
	for len(encoded) > 0 {
		number, kind, length := protowire.ConsumeField(encoded)
		require.NoError(t, protowire.ParseError(length))
		if kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(encoded[protowire.SizeTag(number):])
			found[number] = append(found[number], value)
		}
		encoded = encoded[length:]
	}
	return found
}

func decoded[M proto.Message](t *testing.T, encoded []byte, message M) M {
	require.NoError(t, proto.Unmarshal(encoded, message))
	return message
}

// requestsOf decodes a ProposalBatch of src/proto/defs/internal.proto.
func requestsOf(t *testing.T, batch []byte) (requests []*pb.InternalRaftRequest) {
	for _, encoded := range messages(t, batch)[3] {
		for number, values := range messages(t, encoded) {
			request := &pb.InternalRaftRequest{}
			switch number {
			case 1:
				request.Put = decoded(t, values[0], &pb.PutRequest{})
			case 2:
				request.DeleteRange = decoded(t, values[0], &pb.DeleteRangeRequest{})
			case 3:
				request.Txn = decoded(t, values[0], &pb.TxnRequest{})
			case 4:
				request.Compaction = decoded(t, values[0], &pb.CompactionRequest{})
			case 5:
				request.LeaseGrant = decoded(t, values[0], &pb.LeaseGrantRequest{})
			case 6:
				request.LeaseRevoke = decoded(t, values[0], &pb.LeaseRevokeRequest{})
			case 7, 9, 10:
				// The model has no lease checkpoints, member attributes or cluster version.
				continue
			default:
				t.Fatalf("the WAL holds a request with field %d, which the traffic does not cause", number)
			}
			requests = append(requests, request)
		}
	}
	return requests
}

func persistedRequests(t *testing.T, stopped []*member) []model.EtcdRequest {
	log := map[uint64][]byte{}
	for _, m := range stopped {
		for index, entry := range committedEntries(readFrames(t, m)) {
			if other, isKnown := log[index]; isKnown {
				require.Equal(t, other, entry, "the WAL of %s differs at index %d", m.name(), index)
			}
			log[index] = entry
		}
	}
	var requests []*pb.InternalRaftRequest
	for index := range uint64(len(log)) {
		require.NotEmpty(t, log[index], "no WAL has index %d", index)
		if payload := log[index][logIDSize:]; payload[0] == batchEntry {
			requests = append(requests, requestsOf(t, payload[1:])...)
		}
	}
	return toModel(t, requests)
}

// toModel lets the suite translate the requests, which it does only when it reads a WAL of the Go etcd.
func toModel(t *testing.T, requests []*pb.InternalRaftRequest) []model.EtcdRequest {
	var entries []*raftpb.Entry
	for position, request := range requests {
		data, err := proto.Marshal(request)
		require.NoError(t, err)
		entries = append(entries, &raftpb.Entry{Index: new(uint64(position + 1)), Data: data})
	}
	dataDir := t.TempDir()
	log, err := wal.Create(zap.NewNop(), datadir.ToWALDir(dataDir), nil)
	require.NoError(t, err)
	require.NoError(t, log.Save(&raftpb.HardState{Commit: new(uint64(len(entries)))}, entries))
	require.NoError(t, log.Close())
	translated, err := report.PersistedRequests(zap.NewNop(), []string{dataDir})
	require.NoError(t, err)
	require.Equal(t, len(requests), len(translated))
	return translated
}
