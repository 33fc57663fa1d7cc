//! A rolling hash over every change ever applied, so that members can be compared in constant time.
//!
//! It is chained over the changes in log order, so it depends only on the log: not on batching,
//! restarts or when a compaction deletes records. Members with equal states have equal hashes at
//! equal Raft indexes, and a member that has diverged once keeps a different hash.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::content::ContentHash;
use crate::error::StateError;
use crate::persistence::progress::{Progress, damaged};
use etcd_storage::engine::{Batch, Engine, Space};

/// The rolling hash at one Raft index. Two are comparable only if `applied` and `since` are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedHash {
    /// Raft index of the newest entry that the hash covers.
    pub applied: u64,
    /// Raft index after which hashing began: zero, unless a release without the rolling hash
    /// applied the first entries.
    pub since: u64,
    pub hash: u64,
}

/// The current value of the rolling hash, and of the content hash, which sees the same changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RollingHash {
    since: u64,
    hash: u64,
    pub(crate) content: ContentHash,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    Put(Space),
    Delete(Space),
    /// A compaction was accepted. Its later deletions are not hashed, because their timing differs
    /// between members.
    Compaction,
}

/// Tags for the kind of change, chosen not to collide with keyspace numbers.
const DELETION: u64 = 0x80;
const COMPACTION: u64 = 0x40;

impl Change {
    /// The hash that follows `hash` after this change. The key and the value are hashed separately,
    /// so that moving bytes from one to the other changes the result.
    pub(super) fn chain(self, hash: u64, key: &[u8], value: &[u8]) -> u64 {
        xxh3_64_with_seed(value, xxh3_64_with_seed(key, hash.wrapping_add(self.tag())))
    }

    fn tag(self) -> u64 {
        match self {
            Self::Put(space) => space.slot() as u64,
            Self::Delete(space) => DELETION | space.slot() as u64,
            Self::Compaction => COMPACTION,
        }
    }
}

const KEY: &[u8] = b"rolling_hash";

impl RollingHash {
    /// Loads the rolling hash. It restarts at the applied index if it is missing or stale, which
    /// means that an earlier release without it has run.
    pub(crate) fn load(engine: &Engine, progress: &Progress) -> Result<Self, StateError> {
        let Some(bytes) = engine.get(Space::Meta, KEY)? else { return Ok(Self::after(progress)) };
        let stored =
            Self::decode(&bytes).ok_or_else(|| damaged("the record of the hash", &bytes))?;
        let covers = stored.applied == progress.applied;
        let content = ContentHash::load(engine, progress.applied)?;
        let rolling = Self { since: stored.since, hash: stored.hash, content };
        Ok(if covers { rolling } else { Self::after(progress) })
    }

    /// Starts a new rolling hash after the entries applied so far.
    pub(crate) fn after(progress: &Progress) -> Self {
        Self { since: progress.applied, hash: 0, content: ContentHash::after(progress.applied) }
    }

    pub(crate) fn add(&mut self, change: Change, key: &[u8], value: &[u8]) {
        self.content.add(change, key, value);
        self.hash = change.chain(self.hash, key, value);
    }

    /// Labels the current rolling hash with the Raft index `applied`.
    pub(crate) fn at(self, applied: u64) -> AppliedHash {
        AppliedHash { applied, since: self.since, hash: self.hash }
    }

    pub(crate) fn store(self, applied: u64, batch: &mut Batch) {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&applied.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.since.to_be_bytes());
        bytes[16..].copy_from_slice(&self.hash.to_be_bytes());
        batch.put(Space::Meta, KEY, &bytes);
        self.content.store(applied, batch);
    }

    pub(crate) fn decode(bytes: &Bytes) -> Option<AppliedHash> {
        let (applied, rest) = bytes.split_first_chunk::<8>()?;
        let (since, hash) = rest.split_first_chunk::<8>()?;
        Some(AppliedHash {
            applied: u64::from_be_bytes(*applied),
            since: u64::from_be_bytes(*since),
            hash: u64::from_be_bytes(hash.try_into().ok()?),
        })
    }
}
