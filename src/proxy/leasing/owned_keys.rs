//! The keys that the proxy owns, and their values.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::Leasing;
use crate::proto::etcdserverpb::RangeResponse;

#[derive(Default)]
pub(super) struct OwnedKeys {
    /// The lease of the leasing keys, and until when it lives if it is not renewed.
    session: Option<(i64, Instant)>,
    keys: HashMap<Bytes, Owned>,
    /// Numbers claims and writes, each once.
    last: u64,
}

/// A key that is owned, or is about to be.
struct Owned {
    /// Distinguishes it from an earlier claim of the same key.
    number: u64,
    /// The revision that created the leasing key; none until the cluster has answered.
    since: Option<i64>,
    /// Leasing keys from up to this revision are deleted.
    lost: i64,
    read: Option<RangeResponse>,
    /// Writes through this proxy: those under way, and the number of the last one.
    writes: usize,
    written: u64,
}

/// A key on a lease is read anew each time: the end of its lease deletes it without asking its owner.
fn to_keep(read: &RangeResponse) -> Option<RangeResponse> {
    read.kvs.iter().all(|kv| kv.lease == 0).then(|| read.clone())
}

impl OwnedKeys {
    pub(super) fn renew(&mut self, lease: i64, until: Instant) {
        self.session = Some((lease, until));
    }

    /// The lease is gone, and with it all leasing keys.
    pub(super) fn clear(&mut self) {
        *self = Self { last: self.last, ..Self::default() };
    }

    pub(super) fn lease(&self, now: Instant) -> Option<i64> {
        self.session.filter(|(_, until)| now < *until).map(|(lease, _)| lease)
    }

    /// What was read of a key that is owned at `now`.
    pub(super) fn read(&self, key: &Bytes, now: Instant) -> Option<RangeResponse> {
        self.lease(now)?;
        let owned = self.keys.get(key).filter(|owned| owned.writes == 0)?;
        owned.since.and(owned.read.clone())
    }

    /// Whether a key is owned and was not read since its last write, of which this is the number.
    pub(super) fn unread(&self, key: &Bytes, now: Instant) -> Option<u64> {
        self.lease(now)?;
        let owned =
            self.keys.get(key).filter(|owned| owned.writes == 0 && owned.since.is_some())?;
        Some(owned.written)
    }

    /// Keeps what was read of an owned key, unless there was a write after that of this number, or another claim.
    pub(super) fn keep(&mut self, key: &Bytes, written: u64, read: &RangeResponse) {
        let owned = self.keys.get_mut(key).filter(|owned| owned.written == written);
        if let Some(owned) = owned {
            owned.read = to_keep(read);
        }
    }

    /// Forgets a key whose leasing key was created no later than `revision`.
    pub(super) fn forget(&mut self, key: &Bytes, revision: i64) {
        let Some(owned) = self.keys.get_mut(key) else { return };
        owned.lost = owned.lost.max(revision);
        // A claim that the cluster has not answered compares this revision with its own.
        if owned.since.is_some_and(|since| since <= revision) {
            self.keys.remove(key);
        }
    }

    /// The keys that are owned among those which `is_meant`.
    pub(super) fn owned(&self, is_meant: impl Fn(&Bytes) -> bool) -> Vec<(Bytes, i64)> {
        let owned = self.keys.iter().filter(|(key, _)| is_meant(key));
        owned.filter_map(|(key, owned)| Some((key.clone(), owned.since?))).collect()
    }
}

/// A key that is about to be owned. Dropped without success, it is not.
pub(super) struct Claim {
    leasing: Arc<Leasing>,
    key: Bytes,
    number: u64,
    is_over: bool,
}

impl Leasing {
    /// Begins to take a key, with the lease for its leasing key; `None` if there is no lease, or another call does it.
    pub(super) fn claim(self: &Arc<Self>, key: &Bytes) -> Option<(i64, Claim)> {
        let now = self.clock.now();
        let mut owned_keys = self.owned_keys.lock();
        let lease = owned_keys.lease(now)?;
        if owned_keys.keys.contains_key(key) {
            return None;
        }
        owned_keys.last += 1;
        let number = owned_keys.last;
        let owned = Owned { number, since: None, lost: 0, read: None, writes: 0, written: number };
        owned_keys.keys.insert(key.clone(), owned);
        Some((lease, Claim { leasing: Arc::clone(self), key: key.clone(), number, is_over: false }))
    }

    /// Lets reads of an owned key go to the cluster while it is written.
    pub(super) fn begin_write(self: &Arc<Self>, key: &Bytes) -> Option<OwnedWrite> {
        let mut owned_keys = self.owned_keys.lock();
        let written = owned_keys.last + 1;
        let owned = owned_keys.keys.get_mut(key)?;
        owned.writes += 1;
        owned.written = written;
        owned.read = None;
        let writing = OwnedWrite {
            leasing: Arc::clone(self),
            key: key.clone(),
            number: owned.number,
            since: owned.since,
            is_over: false,
        };
        owned_keys.last = written;
        Some(writing)
    }
}

impl Claim {
    /// The cluster has created the leasing key at `revision`, and read the key in the same transaction.
    pub(super) fn succeed(mut self, revision: i64, read: &RangeResponse) {
        self.is_over = true;
        let mut owned_keys = self.leasing.owned_keys.lock();
        let owned = owned_keys.keys.get_mut(&self.key).filter(|owned| owned.number == self.number);
        // It is missing if the lease is gone, or if a write was not answered.
        let Some(owned) = owned else { return };
        if owned.lost >= revision {
            owned_keys.keys.remove(&self.key);
            return;
        }
        owned.since = Some(revision);
        owned.read = to_keep(read).filter(|_| owned.writes == 0);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.is_over {
            let mut owned_keys = self.leasing.owned_keys.lock();
            if owned_keys.keys.get(&self.key).is_some_and(|owned| owned.number == self.number) {
                owned_keys.keys.remove(&self.key);
            }
        }
    }
}

/// A write of an owned key that is under way.
pub(super) struct OwnedWrite {
    leasing: Arc<Leasing>,
    key: Bytes,
    number: u64,
    since: Option<i64>,
    is_over: bool,
}

impl OwnedWrite {
    /// The revision that created the leasing key; none if there was none yet.
    pub(super) fn since(&self) -> Option<i64> {
        self.since
    }

    /// The cluster has answered.
    pub(super) fn end(mut self) {
        self.is_over = true;
    }
}

impl Drop for OwnedWrite {
    fn drop(&mut self) {
        let mut owned_keys = self.leasing.owned_keys.lock();
        let owned = owned_keys.keys.get_mut(&self.key).filter(|owned| owned.number == self.number);
        let Some(owned) = owned else { return };
        owned.writes = owned.writes.saturating_sub(1);
        // The cluster may still write after the next read. The leasing key stays until another write revokes it.
        if !self.is_over {
            owned_keys.keys.remove(&self.key);
        }
    }
}
