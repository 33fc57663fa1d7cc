//! Builds a state from what a store of the Go etcd holds. Its records are ours byte for byte; everything else is
//! written by those who write it when an entry is applied.

use std::cell::Cell;

use bytes::Bytes;

use crate::proto::authpb::{Role, User};
use crate::proto::etcdserverpb::AlarmType;
use crate::state::alarm::Alarms;
use crate::state::auth::Auth;
use crate::state::changes::Changes;
use crate::state::error::StateError;
use crate::state::lease::{Lease, Leases};
use crate::state::membership::Members;
use crate::state::mvcc::{rebuild_index, record};
use crate::state::progress::{self, Compactions, Progress, V2Trim};
use crate::state::rolling_hash::Rolling;
use crate::storage::StorageError;
use crate::storage::engine::{Batch, Engine, Space};
use crate::types::ids::MemberId;
use crate::types::revision::Revision;

/// Seconds that a lease gets which is missing although a key belongs to it: the longest there is. The Go etcd keeps
/// such a key for ever.
pub(super) const LOST_LEASE_TTL: i64 = crate::state::lease::MAX_TTL;

/// What belongs to a state beside its records.
#[derive(Clone, Debug, Default)]
pub struct StateMetadata {
    /// The id of the entry that the state is said to come from, as its owner encodes it.
    pub log_id: Bytes,
    /// That entry's position in the log, from one.
    pub applied: u64,
    /// The configuration of the cluster, as its owner encodes it.
    pub membership: Bytes,
    /// All members it names.
    pub members: Vec<MemberId>,
    /// Members that were removed before.
    pub removed: Vec<MemberId>,
    /// The newest accepted compaction, -1 for none.
    pub compacted: i64,
    /// The newest compaction that was carried out, -1 for none.
    pub swept: i64,
    /// The revision up to which the history of API version 2 is trimmed, zero for none.
    pub v2_trimmed: i64,
    /// Revisions to leave out after the newest one, zero for none: everything up to there counts as compacted.
    pub bump: i64,
    /// Leases.
    pub leases: Vec<Lease>,
    /// Alarms: member and kind.
    pub alarms: Vec<(u64, AlarmType)>,
    /// Users, with the hashes of their passwords.
    pub users: Vec<User>,
    /// Roles.
    pub roles: Vec<Role>,
    /// Whether authentication is enabled.
    pub auth_enabled: bool,
    /// Counts the changes of users and roles.
    pub auth_revision: u64,
}

/// What a state was built from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Built {
    /// Its revision.
    pub revision: i64,
    /// Records of its history.
    pub records: u64,
}

/// Fills an empty engine, durably. `records` come in the order of their revisions.
///
/// # Errors
/// That of a record, or the engine failed, or what is there does not fit together.
pub fn build<E: From<StateError> + From<StorageError>>(
    engine: &Engine,
    records: impl Iterator<Item = Result<(Bytes, Bytes), E>>,
    metadata: &StateMetadata,
) -> Result<Built, E> {
    let (written, revision) = (Cell::new(0), Cell::new(1.max(metadata.compacted)));
    let checked = records.map(|pair| {
        let (key, value) = pair?;
        let (at, _) = record::read_key(&key)?;
        revision.set(revision.get().max(at.main));
        written.set(written.get() + record::weight(&key, &value));
        Ok::<_, E>((key, value))
    });
    // As etcd's tool does it, an empty record takes the last of the revisions that are left out.
    let mut bump = Some(metadata.bump).filter(|bump| *bump > 0);
    let last = std::iter::from_fn(|| {
        revision.set(revision.get().saturating_add(bump.take()?));
        let key = Revision::new(revision.get(), 0).to_bytes();
        Some(Ok((Bytes::copy_from_slice(&key), Bytes::new())))
    });
    let records = engine.load(Space::Records, checked.chain(last))?;
    let (revision, written) = (revision.get(), written.get());
    let (applied, log_id) = (metadata.applied, metadata.log_id.clone());
    let progress = Progress { applied, revision, written, log_id };
    let scheduled = if metadata.bump > 0 { revision } else { metadata.compacted };
    let compactions = Compactions { scheduled, finished: metadata.swept };
    finish(engine, &progress, compactions, metadata)?;
    Ok(Built { revision, records })
}

fn finish(
    engine: &Engine,
    progress: &Progress,
    compactions: Compactions,
    metadata: &StateMetadata,
) -> Result<(), StateError> {
    let mut changes = Changes::new(engine.batch(), Rolling::default());
    let leases = Leases::default();
    for lease in &metadata.leases {
        leases.store(*lease, &mut changes);
    }
    let v2_trim = V2Trim { revision: metadata.v2_trimmed, finished: 0 };
    // Reading the whole history also verifies it.
    for id in rebuild_index::lost_leases(engine, &leases, progress, compactions, v2_trim)? {
        tracing::warn!(lease = %id, "a lease that has keys is missing; it is granted anew");
        leases.store(Lease { id, ttl: LOST_LEASE_TTL, remaining: 0 }, &mut changes);
    }
    // The hash of what was applied begins with the next entry, on each member that begins with this state.
    let mut batch = lay(metadata, changes)?;
    progress.store(&mut batch);
    compactions.store(&mut batch);
    v2_trim.store(&mut batch);
    batch.commit()?;
    engine.persist()?;
    Ok(())
}

/// Adds what belongs to a state beside its records, its leases and its progress.
pub(super) fn lay(metadata: &StateMetadata, mut changes: Changes) -> Result<Batch, StateError> {
    let mut alarms = Alarms::default();
    for (member, kind) in &metadata.alarms {
        alarms.raise(*member, *kind, &mut changes);
    }
    let mut members = Members::default();
    members.configure(&metadata.removed, &mut changes);
    members.configure(&metadata.members, &mut changes);
    let (known, state) =
        ((&*metadata.users, &*metadata.roles), (metadata.auth_enabled, metadata.auth_revision));
    let taken = Auth::default().take_over(known, state, &mut changes);
    taken.map_err(|error| StateError::Damaged {
        what: "a user or a role".into(),
        why: error.to_string(),
    })?;
    let (mut batch, _) = changes.into_parts();
    progress::store_membership(&metadata.membership, &mut batch);
    Ok(batch)
}
