//! The hash of all keys, leases, users and roles at one entry of the log.
//!
//! Members whose stores a restore, a conversion or an earlier release has filled cannot compare their
//! running hashes. One of them then commits a request for a baseline. Every member that applies it
//! begins its running hash anew, and reads the state at that entry in the background.

use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::content::ContentHash;
use super::recent::RecentHashes;
use super::rolling::AppliedHash;
use crate::auth::Auth;
use crate::command::Payload;
use crate::error::StateError;
use crate::mvcc::index::Root;
use crate::mvcc::record;
use crate::published::Published;
use etcd_lifecycle::{Baseline, Content};
use etcd_proto::authpb::{Permission, User};
use etcd_proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest};
use etcd_proto::internal::request::Op;
use etcd_storage::engine::{Space, View};

/// After this time, a member that has failed to read a baseline needs a new one.
const RETRY: Duration = Duration::from_secs(600);

/// Whether a baseline covers passwords, by the revision that every change of users raises. Before
/// version 3.5, each member of the Go etcd gave their hashes a salt of its own, and could raise that
/// revision twice for one change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passwords {
    Compared = 1,
    Ignored = 2,
}

/// The request for a baseline: a checkpoint of the lease 0, which never exists. No client can send
/// it, and earlier releases apply it without effect.
pub fn baseline_request(passwords: Passwords) -> Op {
    let checkpoint = LeaseCheckpoint { id: 0, remaining_ttl: passwords as i64 };
    Op::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints: vec![checkpoint] })
}

/// The baseline that an entry requests, if any.
pub(crate) fn requested(payload: &Payload) -> Option<Passwords> {
    let Payload::Batch(batch) = payload else { return None };
    batch.requests.iter().find_map(|request| {
        let op = request.op.as_ref().filter(|op| matches!(op, Op::LeaseCheckpoint(_)))?;
        [Passwords::Compared, Passwords::Ignored]
            .into_iter()
            .find(|it| baseline_request(*it) == *op)
    })
}

/// The state at the entry that has requested a baseline. It holds a view of the database.
pub struct BaselineSource {
    index: u64,
    revision: i64,
    root: Root,
    auth: Arc<Auth>,
    view: View,
    passwords: Passwords,
}

impl BaselineSource {
    pub(crate) fn new(state: &Published, passwords: Passwords) -> Self {
        Self {
            index: state.applied,
            revision: state.revision,
            root: state.root.clone(),
            auth: Arc::clone(&state.auth),
            view: state.records.engine.view(),
            passwords,
        }
    }

    pub fn index(&self) -> u64 {
        self.index
    }

    /// Reads every record; `None` once `is_wanted` is false. The items are summed, so their order does
    /// not count, and neither does the history, which compactions delete at different times.
    pub(crate) fn hash(&self, is_wanted: impl Fn() -> bool) -> Result<Option<u64>, StateError> {
        let mut sum = self.hash_auth().wrapping_add(item(0, &[&self.revision.to_be_bytes()]));
        for pair in self.view.scan(Space::Leases, Bound::Unbounded, Bound::Unbounded) {
            // Only the ID: each member of the Go etcd raises a TTL to its own minimum.
            sum = sum.wrapping_add(item(1, &[&pair?.0]));
        }
        for pair in self.view.scan(Space::Records, Bound::Unbounded, Bound::Unbounded) {
            if !is_wanted() {
                return Ok(None);
            }
            let (key, value) = pair?;
            let (at, _) = record::read_key(&key)?;
            let kv = record::decode(at, value)?;
            if self.root.get_at(&kv.key, self.revision) == Some(at) {
                let numbers = [kv.create_revision, kv.mod_revision, kv.version, kv.lease];
                let numbers = numbers.map(i64::to_be_bytes);
                sum = sum.wrapping_add(item(2, &[&kv.key, &kv.value, numbers.as_flattened()]));
            }
        }
        Ok(Some(sum))
    }

    fn hash_auth(&self) -> u64 {
        let auth = &self.auth;
        let of_user = |user: &User| {
            let roles = user.roles.iter().map(|role| item(3, &[&user.name, role.as_bytes()]));
            roles.fold(item(4, &[&user.name]), u64::wrapping_add)
        };
        let of_role = |name: &str| {
            let of_permission = |it: &Permission| {
                item(5, &[name.as_bytes(), &it.perm_type.to_be_bytes(), &it.key, &it.range_end])
            };
            let permissions = auth.role(name).into_iter().flat_map(|role| &role.key_permission);
            permissions.map(of_permission).fold(item(6, &[name.as_bytes()]), u64::wrapping_add)
        };
        let users = auth.users().filter_map(|name| auth.user(name)).map(of_user);
        let revision = if self.passwords == Passwords::Compared { auth.revision() } else { 0 };
        let enabled = item(7, &[&[u8::from(auth.is_enabled())], &revision.to_be_bytes()]);
        users.chain(auth.roles().map(of_role)).fold(enabled, u64::wrapping_add)
    }
}

fn item(kind: u64, fields: &[&[u8]]) -> u64 {
    fields.iter().fold(kind, |hash, field| xxh3_64_with_seed(field, hash))
}

/// The newest content hashes and their baseline, which the state machine shares with its readers.
pub(crate) struct Comparable {
    recent: RecentHashes,
    newest: Mutex<Newest>,
    is_requested: Notify,
}

struct Newest {
    since: u64,
    baseline: Baseline,
    /// The state of a baseline that nobody reads yet.
    source: Option<BaselineSource>,
    failed: Option<Instant>,
}

impl Newest {
    fn stored(hash: ContentHash) -> Self {
        Self { since: hash.since, baseline: hash.stored_baseline(), source: None, failed: None }
    }
}

impl Comparable {
    pub(crate) fn new(hash: ContentHash, applied: u64) -> Self {
        Self {
            recent: RecentHashes::new(hash.at(applied)),
            newest: Mutex::new(Newest::stored(hash)),
            is_requested: Notify::new(),
        }
    }

    /// Takes over the hash of a snapshot that was installed.
    pub(crate) fn restart(&self, hash: ContentHash, applied: u64) {
        let mut newest = self.newest.lock();
        self.recent.restart(hash.at(applied));
        *newest = Newest::stored(hash);
    }

    pub(crate) fn add(&self, entries: &[AppliedHash]) {
        self.recent.add(entries);
    }

    pub(crate) fn begin(&self, source: BaselineSource) {
        let since = source.index;
        *self.newest.lock() =
            Newest { since, baseline: Baseline::Reading, source: Some(source), failed: None };
        self.is_requested.notify_one();
    }

    pub(crate) async fn next_source(&self) -> BaselineSource {
        loop {
            let source = self.newest.lock().source.take();
            match source {
                Some(source) => return source,
                None => self.is_requested.notified().await,
            }
        }
    }

    /// The baseline at `since`, unless a newer one has replaced it.
    pub(crate) fn baseline(&self, since: u64) -> Option<Baseline> {
        let newest = self.newest.lock();
        (newest.since == since).then_some(newest.baseline)
    }

    pub(crate) fn finish(&self, since: u64, baseline: Baseline) {
        let mut newest = self.newest.lock();
        if newest.since == since {
            newest.baseline = baseline;
            newest.failed = (baseline == Baseline::Unreadable).then(Instant::now);
        }
    }

    /// The hash is that after the entry `index`.
    pub(crate) fn content(&self, applied: u64, index: u64) -> Content {
        let newest = self.newest.lock();
        let hash = self.recent.at(index).filter(|it| it.since == newest.since).map(|it| it.hash);
        let is_due = newest.failed.is_some_and(|failed| failed.elapsed() > RETRY);
        let baseline = if is_due { Baseline::Missing } else { newest.baseline };
        Content { applied, since: newest.since, baseline, hash }
    }
}
