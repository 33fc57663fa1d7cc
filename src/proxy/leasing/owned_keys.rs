//! The keys that the proxy owns under `--experimental-leasing-prefix`, and their cached values.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::Leasing;
use etcd_proto::etcdserverpb::RangeResponse;

#[derive(Default)]
pub(super) struct OwnedKeys {
    /// The lease of the leasing keys, and the time until which it is certainly alive.
    session: Option<(i64, Instant)>,
    keys: HashMap<Bytes, Owned>,
    /// The last sequence number given to a write, or to an attempt to acquire a key for leasing.
    last: u64,
}

/// A key that the proxy owns under the leasing protocol, or is acquiring.
struct Owned {
    /// Distinguishes this attempt to acquire the key from an earlier one.
    number: u64,
    /// The create revision of the leasing key; `None` until the cluster has responded.
    since: Option<i64>,
    /// Leasing keys created at or before this revision are known to be deleted.
    lost: i64,
    read: Option<RangeResponse>,
    /// `writes` counts the writes in flight through this proxy; `written` is the last one's
    /// sequence number.
    writes: usize,
    written: u64,
}

/// A key with a lease is not cached: expiry would delete it without notifying the leasing proxy.
fn cacheable(read: &RangeResponse) -> Option<RangeResponse> {
    read.kvs.iter().all(|kv| kv.lease == 0).then(|| read.clone())
}

impl OwnedKeys {
    pub(super) fn renew(&mut self, lease: i64, until: Instant) {
        self.session = Some((lease, until));
    }

    /// Forgets all owned keys, once the proxy's lease has ended and deleted its leasing keys.
    pub(super) fn clear(&mut self) {
        *self = Self { last: self.last, ..Self::default() };
    }

    pub(super) fn lease(&self, now: Instant) -> Option<i64> {
        self.session.filter(|(_, until)| now < *until).map(|(lease, _)| lease)
    }

    /// The cached response for a key, if the proxy still owns it at `now`.
    pub(super) fn read(&self, key: &Bytes, now: Instant) -> Option<RangeResponse> {
        self.lease(now)?;
        let owned = self.keys.get(key).filter(|owned| owned.writes == 0)?;
        owned.since.and(owned.read.clone())
    }

    /// The sequence number of a key's last write, if the proxy owns it and no write is in flight.
    pub(super) fn unread(&self, key: &Bytes, now: Instant) -> Option<u64> {
        self.lease(now)?;
        let owned =
            self.keys.get(key).filter(|owned| owned.writes == 0 && owned.since.is_some())?;
        Some(owned.written)
    }

    /// Caches a read of `key`, unless it was written or reacquired after sequence number `written`.
    pub(super) fn keep(&mut self, key: &Bytes, written: u64, read: &RangeResponse) {
        let owned = self.keys.get_mut(key).filter(|owned| owned.written == written);
        if let Some(owned) = owned {
            owned.read = cacheable(read);
        }
    }

    /// Ends the proxy's ownership of `key` if its leasing key was created at or before `revision`.
    pub(super) fn forget(&mut self, key: &Bytes, revision: i64) {
        let Some(owned) = self.keys.get_mut(key) else { return };
        owned.lost = owned.lost.max(revision);
        // Keep a key that is still being acquired: `Claim::succeed` checks `lost` for it later.
        if owned.since.is_some_and(|since| since <= revision) {
            self.keys.remove(key);
        }
    }

    /// The proxy's owned keys that `matches` accepts, with their leasing keys' create revisions.
    pub(super) fn owned(&self, matches: impl Fn(&Bytes) -> bool) -> Vec<(Bytes, i64)> {
        let owned = self.keys.iter().filter(|(key, _)| matches(key));
        owned.filter_map(|(key, owned)| Some((key.clone(), owned.since?))).collect()
    }
}

/// The leasing proxy's attempt to own a key. Dropping it before `succeed` abandons the key.
pub(super) struct Claim {
    leasing: Arc<Leasing>,
    key: Bytes,
    number: u64,
    is_finished: bool,
}

impl Leasing {
    /// Starts acquiring a key and returns the lease for its leasing key; `None` if there is no
    /// lease or the key is already claimed.
    pub(super) fn claim(self: &Arc<Self>, key: &Bytes) -> Option<(i64, Claim)> {
        let now = Instant::now();
        let mut owned_keys = self.owned_keys.lock();
        let lease = owned_keys.lease(now)?;
        if owned_keys.keys.contains_key(key) {
            return None;
        }
        owned_keys.last += 1;
        let number = owned_keys.last;
        let owned = Owned { number, since: None, lost: 0, read: None, writes: 0, written: number };
        owned_keys.keys.insert(key.clone(), owned);
        Some((
            lease,
            Claim { leasing: Arc::clone(self), key: key.clone(), number, is_finished: false },
        ))
    }

    /// Drops the cached value of an owned key, so that reads go to the cluster during the write.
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
            is_finished: false,
        };
        owned_keys.last = written;
        Some(writing)
    }
}

impl Claim {
    /// Records that the cluster created the leasing key at `revision` and read the key in the same
    /// transaction.
    pub(super) fn succeed(mut self, revision: i64, read: &RangeResponse) {
        self.is_finished = true;
        let mut owned_keys = self.leasing.owned_keys.lock();
        let owned = owned_keys.keys.get_mut(&self.key).filter(|owned| owned.number == self.number);
        // The key is untracked if the proxy's lease is gone, or if a write to it got no response.
        let Some(owned) = owned else { return };
        if owned.lost >= revision {
            owned_keys.keys.remove(&self.key);
            return;
        }
        owned.since = Some(revision);
        owned.read = cacheable(read).filter(|_| owned.writes == 0);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.is_finished {
            let mut owned_keys = self.leasing.owned_keys.lock();
            if owned_keys.keys.get(&self.key).is_some_and(|owned| owned.number == self.number) {
                owned_keys.keys.remove(&self.key);
            }
        }
    }
}

pub(super) struct OwnedWrite {
    leasing: Arc<Leasing>,
    key: Bytes,
    number: u64,
    since: Option<i64>,
    is_finished: bool,
}

impl OwnedWrite {
    /// The create revision of the leasing key, if it existed when the write began.
    pub(super) fn since(&self) -> Option<i64> {
        self.since
    }

    /// Records that the cluster has responded to the write, so the proxy keeps owning the key.
    pub(super) fn end(mut self) {
        self.is_finished = true;
    }
}

impl Drop for OwnedWrite {
    fn drop(&mut self) {
        let mut owned_keys = self.leasing.owned_keys.lock();
        let owned = owned_keys.keys.get_mut(&self.key).filter(|owned| owned.number == self.number);
        let Some(owned) = owned else { return };
        owned.writes = owned.writes.saturating_sub(1);
        // A write without a response may still be applied after a later read, so the proxy stops
        // caching the key. Its leasing key stays in the cluster until another write revokes it.
        if !self.is_finished {
            owned_keys.keys.remove(&self.key);
        }
    }
}
