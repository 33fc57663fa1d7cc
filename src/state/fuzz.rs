//! Fuzz targets for the decoders of stored state.

use bytes::Bytes;

use super::alarm::Alarms;
use super::auth::Auth;
use super::hash::content::ContentHash;
use super::hash::rolling::RollingHash;
use super::lease::Lease;
use super::limits::Limits;
use super::membership::Members;
use super::mvcc::index::checkpoint;
use super::mvcc::record;
use super::persistence::progress::{Compactions, Progress};
use super::snapshot::chunk;
use super::snapshot::chunk::{Body, Builder, Chunk, Totals};
use etcd_base::types::fuzz::{Seed, in_temp_dir};
use etcd_base::types::ids::LeaseId;
use etcd_base::types::revision::Revision;
use etcd_proto::authpb::User;
use etcd_proto::internal::MemberAttributes;
use etcd_proto::mvccpb::KeyValue;
use etcd_storage::engine::Space;

/// Decodes the input as an MVCC record and as a record's storage key.
pub fn record(bytes: &[u8]) {
    let at = Revision::new(1, 0);
    if let Ok(kv) = record::decode(at, Bytes::copy_from_slice(bytes)) {
        assert_eq!(record::decode(at, record::encode(&kv)).ok(), Some(kv));
    }
    let _ = record::read_key(bytes);
}

/// Decodes the input as progress, compaction and lease records, and as a member, alarm, user or
/// limit record whose first byte is the key length.
pub fn tables(bytes: &[u8]) {
    let whole = Bytes::copy_from_slice(bytes);
    let _ = (Progress::decode(&whole), RollingHash::decode(&whole), ContentHash::decode(&whole));
    if let Some(compactions) = Compactions::decode(bytes) {
        assert_eq!(compactions.encode(), bytes);
    }
    if let Ok(lease) = Lease::decode(whole) {
        assert_eq!(Lease::decode(lease.encode().into()), Ok(lease));
    }
    let mut members = Members::default();
    let mut alarms = Alarms::default();
    let mut auth = Auth::default();
    let Some((length, rest)) = bytes.split_first() else { return };
    let (key, value) = rest.split_at_checked(usize::from(*length)).unwrap_or((rest, &[]));
    let _ = (members.restore(key, value), alarms.restore(key), auth.restore(key, value));
    let _ = Limits::default().restore(key, value);
}

/// Decodes the input as an index checkpoint file, and as a block's entries without the checksum.
pub fn checkpoint(bytes: &[u8]) {
    checkpoint::read_unchecked(bytes);
    in_temp_dir(|dir| {
        let path = dir.join("checkpoint");
        if std::fs::write(&path, bytes).is_ok() {
            let _ = checkpoint::load(&path, None);
        }
    });
}

/// Decodes the input as a snapshot chunk, and as a chunk's pairs without the checksum.
pub fn snapshot_chunk(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    chunk::pairs(bytes.clone()).for_each(drop);
    let Ok(read) = Chunk::decode(bytes.clone()) else { return };
    match read.body {
        Body::End(totals) => assert_eq!(chunk::end(read.image, read.number, totals), bytes),
        Body::Pairs(body) => {
            let mut again = Builder::new(read.image, read.number);
            let pushed = chunk::pairs(body).try_for_each(|pair| {
                let (space, key, value) = pair.ok()?;
                again.push(space, &key, &value)
            });
            assert!(pushed.is_none() || again.finish() == bytes);
        }
    }
}

pub fn seeds() -> Vec<Seed> {
    use prost::Message;
    let kv = KeyValue {
        key: "key".into(),
        value: "value".into(),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        lease: 7,
    };
    let attributes = MemberAttributes {
        member_id: 1,
        name: "n".into(),
        client_urls: vec!["http://a:1".into()],
        level: 0,
    };
    let members = [&[8][..], &1_u64.to_be_bytes(), &attributes.encode_to_vec()].concat();
    let user = User {
        name: "alice".into(),
        password: "hash".into(),
        roles: vec!["r".into()],
        options: None,
    };
    let lease = Lease { id: LeaseId(7), ttl: 60, remaining: 9 };
    let compactions = Compactions { scheduled: 7, finished: -1 };
    let mut pairs = Builder::new(7, 0);
    // Ignore errors: these small pairs fit in a snapshot chunk, and an empty chunk is a seed too.
    let _ = pairs.push(Space::Records, &Revision::new(3, 0).to_bytes(), &record::encode(&kv));
    let _ = pairs.push(Space::Meta, b"progress", b"value");
    let totals = Totals { chunks: 2, pairs: 2, sum: 99 };
    let mut seeds = vec![
        Seed::new("record", "put", record::encode(&kv).to_vec()),
        Seed::new("tables", "compactions", compactions.encode()),
        Seed::new("tables", "lease", lease.encode()),
        Seed::new("tables", "member", members),
        Seed::new("tables", "user", [&[7][..], b"u/alice", &user.encode_to_vec()].concat()),
        Seed::new("snapshot_chunk", "pairs", pairs.finish().to_vec()),
        Seed::new("snapshot_chunk", "end", chunk::end(7, 1, totals).to_vec()),
    ];
    let mut index = super::mvcc::index::Index::new();
    for number in 0..40 {
        let key = Bytes::from(format!("key{:02}", number % 10));
        index.put(&key, Revision::new(number + 2, 0), number % 3, 200);
    }
    let written = in_temp_dir(|dir| {
        let path = dir.join("checkpoint");
        let stamp = checkpoint::Stamp { revision: 41, compacted: -1 };
        checkpoint::write(&index.root(), stamp, &path, None).ok()?;
        std::fs::read(&path).ok()
    });
    seeds.extend(written.map(|bytes| Seed::new("checkpoint", "ten_keys", bytes)));
    seeds
}
