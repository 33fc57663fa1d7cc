//! Helpers for the tests that send and install snapshots.

use bytes::Bytes;
use futures::FutureExt;

use super::support::{Store, delete, op_delete, op_put, put, then};
use crate::{CompactionGuard, Image, ReceiveError, Received, Receiver};
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{
    AlarmRequest, AlarmType, LeaseCheckpoint, LeaseCheckpointRequest, PutRequest,
};
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ClusterVersion, MemberAttributes};

/// A text dump of everything that can differ between two states.
pub(super) fn dump(store: &Store) -> Vec<String> {
    let reader = &store.reader;
    let machine = &store.machine;
    let revision = reader.revision();
    let compacted = reader.compacted();
    let mut seen = vec![
        format!("{revision} {compacted} {:?} {:?}", reader.key_counts(), reader.sizes().in_use),
        format!("{:?} {:?}", machine.applied(), machine.membership()),
        format!("{:?} {:?}", reader.applied_hash(), reader.alarms()),
        format!("{:?}", reader.members()),
    ];
    for lease in reader.leases() {
        seen.push(format!("{lease:?} {:?}", reader.lease_keys(lease.id)));
    }
    for at in (compacted.max(1)..=revision).rev().step_by(7) {
        seen.push(format!("{:?}", reader.hash_kv(at).unwrap().hash));
    }
    // Dump only the lengths of values; the hashes cover their contents.
    let keys = store.contents().into_iter().map(|kv| (kv.key, kv.mod_revision, kv.value.len()));
    seen.push(format!("{:?}", keys.collect::<Vec<_>>()));
    seen
}

/// Bytes of the largest value that the snapshot tests write.
pub(super) const LARGE: usize = 2 << 20;

/// Writes every kind of data, enough for several snapshot chunks.
pub(super) fn fill(store: &mut Store) {
    store.configure(&[1, 2, 3]);
    for id in [1, 2, 3] {
        let name = format!("m{id}");
        let client_urls = vec![format!("http://m{id}:2379")];
        let attributes = MemberAttributes { member_id: id, name, client_urls, level: 1 };
        store.run(Op::MemberAttributes(attributes));
    }
    store.run(Op::ClusterVersion(ClusterVersion { version: "3.5.0".into() }));
    store.configure(&[1, 2]);
    for id in [-5, 5, 6] {
        store.grant(id);
    }
    let checkpoints = vec![LeaseCheckpoint { id: 6, remaining_ttl: 7 }];
    store.run(Op::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints }));
    for n in 0..60 {
        let value = "v".repeat(40_000 + n);
        store.put(&format!("k{:02}", n % 23), &value);
    }
    store.try_put(PutRequest { lease: 5, ..put("leased", "") }).unwrap();
    store.try_put(PutRequest { lease: -5, ..put("leased/too", "x") }).unwrap();
    store.delete("k05", "k08");
    store.put("large", &"l".repeat(LARGE));
    store.txn(then(vec![op_put(put("k06", "back")), op_delete(delete("k10", "k12"))]));
    let alarm = AlarmRequest {
        action: AlarmAction::Activate as i32,
        member_id: 2,
        alarm: AlarmType::Corrupt as i32 + 40,
    };
    store.run(Op::Alarm(alarm));
    store.compact(20);
    // Leave a compaction scheduled but unfinished.
    store.accept_compaction(30).unwrap();
}

pub(super) fn keep(store: &Store) -> CompactionGuard {
    store.reader.keep().now_or_never().unwrap()
}

/// Compares the counters that bound the length of a snapshot file with the stored records.
pub(super) fn check_counters(store: &Store) {
    let guard = keep(store);
    let contents = guard.contents().unwrap();
    let records: Vec<_> = guard.history(contents.revision).map(Result::unwrap).collect();
    let bytes: usize = records.iter().map(|(key, value)| key.len() + value.len()).sum();
    assert_eq!(contents.record_bytes, bytes as u64);
    assert!(contents.max_records().unwrap() >= records.len() as u64);
}

pub(super) fn chunks(image: &Image) -> Vec<Bytes> {
    image.chunks(0).map(Result::unwrap).collect()
}

pub(super) fn receiver(store: &Store) -> Receiver {
    Receiver::create(&store.machine.intake().unwrap()).unwrap()
}

/// Transfers a snapshot of `from` to `store`, without installing it.
pub(super) fn receive(store: &Store, from: &Store) -> Received {
    try_receive(store, chunks(&from.machine.image().unwrap())).unwrap()
}

pub(super) fn try_receive(store: &Store, chunks: Vec<Bytes>) -> Result<Received, ReceiveError> {
    let mut receiver = receiver(store);
    for chunk in chunks {
        receiver.take(chunk)?;
    }
    receiver.finish()
}
