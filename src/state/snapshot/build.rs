//! Builds a state from the contents of a Go etcd store. MVCC records have the same bytes in both;
//! everything else is written by the code that apply uses.

use std::cell::Cell;

use bytes::Bytes;

use crate::alarm::Alarms;
use crate::auth::Auth;
use crate::error::StateError;
use crate::hash::rolling::RollingHash;
use crate::lease::{Lease, Leases};
use crate::limits::Limits;
use crate::membership::Members;
use crate::mvcc::{rebuild_index, record};
use crate::persistence::changes::Changes;
use crate::persistence::progress::{self, Compactions, Progress, V2Trim};
use etcd_base::types::ids::{LeaseId, MemberId};
use etcd_base::types::revision::Revision;
use etcd_proto::authpb::{Role, User};
use etcd_proto::etcdserverpb::AlarmType;
use etcd_proto::load::Limit;
use etcd_storage::StorageError;
use etcd_storage::engine::{Batch, Engine, Space};

/// TTL of a lease that is recreated because keys refer to it: the maximum, since the Go etcd keeps
/// such keys for ever.
pub(super) const LOST_LEASE_TTL: i64 = crate::lease::MAX_TTL;

/// Everything in an imported state other than its MVCC records.
#[derive(Clone, Debug, Default)]
pub struct StateMetadata {
    /// Log ID to record as the last applied entry, as consensus encodes it.
    pub log_id: Bytes,
    /// The applied Raft index that the imported state starts with, at least 1.
    pub applied: u64,
    /// The cluster membership, as consensus encodes it.
    pub membership: Bytes,
    /// IDs of all members in `membership`.
    pub members: Vec<MemberId>,
    pub removed: Vec<MemberId>,
    /// The revision of the newest accepted MVCC compaction, -1 for none.
    pub compacted: i64,
    /// The newest compaction whose records are all deleted; -1 for none.
    pub swept: i64,
    /// The revision up to which the history of API version 2 is trimmed, zero for none.
    pub v2_trimmed: i64,
    /// How far to raise the revision, as with `--bump-revision`; zero for not at all. Everything up
    /// to the new revision counts as compacted.
    pub bump: i64,
    pub leases: Vec<Lease>,
    /// Raised alarms as member ID and alarm type.
    pub alarms: Vec<(u64, AlarmType)>,
    /// Users, with the hashes of their passwords.
    pub users: Vec<User>,
    pub roles: Vec<Role>,
    pub auth_enabled: bool,
    /// The auth store revision that the imported state starts with.
    pub auth_revision: u64,
    pub limits: Vec<Limit>,
}

/// Summary of an imported state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Built {
    pub revision: i64,
    /// Number of MVCC records imported.
    pub records: u64,
}

/// Fills an empty engine and syncs it. `records` must be in revision order. Fails if they are
/// inconsistent with `metadata`.
pub fn build<E: From<StateError> + From<StorageError>>(
    engine: &Engine,
    records: impl Iterator<Item = Result<(Bytes, Bytes), E>>,
    metadata: &StateMetadata,
) -> Result<Built, E> {
    let loaded = load_records(engine, records, metadata.compacted, metadata.bump)?;
    Ok(loaded.finish(engine, metadata, |_| LOST_LEASE_TTL)?)
}

/// A state that has its MVCC records, but no metadata yet.
#[derive(Clone, Copy, Debug)]
pub struct LoadedRecords {
    built: Built,
    written: u64,
}

/// The first half of [`build`], for a caller that learns the metadata while it reads the records.
/// The revision is at least `compacted`, and is raised by `bump`.
pub fn load_records<E: From<StateError> + From<StorageError>>(
    engine: &Engine,
    records: impl Iterator<Item = Result<(Bytes, Bytes), E>>,
    compacted: i64,
    bump: i64,
) -> Result<LoadedRecords, E> {
    let written = Cell::new(0);
    let revision = Cell::new(1.max(compacted));
    let checked = records.map(|pair| {
        let (key, value) = pair?;
        let (at, _) = record::read_key(&key)?;
        revision.set(revision.get().max(at.main));
        written.set(written.get() + record::weight(&key, &value));
        Ok::<_, E>((key, value))
    });
    // As with etcdutl's `--bump-revision`, an empty record marks the last skipped revision.
    let mut bump = Some(bump).filter(|bump| *bump > 0);
    let last = std::iter::from_fn(|| {
        revision.set(revision.get().saturating_add(bump.take()?));
        let key = Revision::new(revision.get(), 0).to_bytes();
        Some(Ok((Bytes::copy_from_slice(&key), Bytes::new())))
    });
    let records = engine.load(Space::Records, checked.chain(last))?;
    Ok(LoadedRecords { built: Built { revision: revision.get(), records }, written: written.get() })
}

impl LoadedRecords {
    /// The second half of [`build`]. `lost_ttl` gives the TTL of a lease that has keys, but is not
    /// in `metadata`.
    pub fn finish(
        self,
        engine: &Engine,
        metadata: &StateMetadata,
        lost_ttl: impl Fn(LeaseId) -> i64,
    ) -> Result<Built, StateError> {
        let revision = self.built.revision;
        let written = self.written;
        let applied = metadata.applied;
        let log_id = metadata.log_id.clone();
        let progress = Progress { applied, revision, written, log_id };
        let scheduled = if metadata.bump > 0 { revision } else { metadata.compacted };
        let compactions = Compactions { scheduled, finished: metadata.swept };
        finish(engine, &progress, compactions, metadata, lost_ttl)?;
        Ok(self.built)
    }
}

fn finish(
    engine: &Engine,
    progress: &Progress,
    compactions: Compactions,
    metadata: &StateMetadata,
    lost_ttl: impl Fn(LeaseId) -> i64,
) -> Result<(), StateError> {
    let mut changes = Changes::new(engine.batch(), RollingHash::default());
    let leases = Leases::default();
    for lease in &metadata.leases {
        leases.store(*lease, &mut changes);
    }
    let v2_trim = V2Trim { revision: metadata.v2_trimmed, finished: 0 };
    // The search for missing leases reads all imported MVCC records, and so also verifies them.
    for id in rebuild_index::lost_leases(engine, &leases, progress, compactions, v2_trim)? {
        tracing::warn!(lease = %id, "a lease that has keys is missing; it is granted anew");
        leases.store(Lease { id, ttl: lost_ttl(id), remaining: 0 }, &mut changes);
    }
    // No rolling hash is stored, so every member that starts from this state begins hashing at the
    // next entry.
    let mut batch = stage_metadata(metadata, changes)?;
    progress.store(&mut batch);
    compactions.store(&mut batch);
    v2_trim.store(&mut batch);
    batch.commit()?;
    engine.persist()?;
    Ok(())
}

/// Stages the imported alarms, members, users, roles and limits.
pub(super) fn stage_metadata(
    metadata: &StateMetadata,
    mut changes: Changes,
) -> Result<Batch, StateError> {
    let mut alarms = Alarms::default();
    for (member, kind) in &metadata.alarms {
        alarms.raise(*member, *kind, &mut changes);
    }
    let mut members = Members::default();
    members.configure(&metadata.removed, &mut changes);
    members.configure(&metadata.members, &mut changes);
    let StateMetadata { users, roles, auth_enabled, auth_revision, .. } = metadata;
    let taken = Auth::default().import(users, roles, *auth_enabled, *auth_revision, &mut changes);
    taken.map_err(|error| StateError::Damaged {
        what: "a user or a role".into(),
        why: error.to_string(),
    })?;
    let mut limits = Limits::default();
    let taken = metadata.limits.iter().try_for_each(|limit| limits.set(limit, &mut changes));
    taken
        .map_err(|error| StateError::Damaged { what: "a limit".into(), why: error.to_string() })?;
    let (mut batch, _) = changes.into_parts();
    progress::store_membership(&metadata.membership, &mut batch);
    Ok(batch)
}
