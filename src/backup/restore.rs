//! A snapshot file becomes the data directory of a member of a new cluster.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::contents::Contents;
use super::error::BackupError;
use super::live_migration::TAKEOVER;
use super::own_data::snapshot::MemberCopy;
use crate::consensus::{Member, Origin};
use crate::state::{self, Built, StateMetadata};
use crate::storage::StorageError;
use crate::storage::datadir::StoppedMember;
use crate::storage::engine::{self, Engine};
use crate::storage::new_data_dir::NewDataDir;
use crate::types::identity::Identity;

/// Bytes of blocks that are kept of the new state.
const CACHE: u64 = 1 << 20;

/// What is restored.
#[derive(Clone, Debug)]
pub struct Snapshot<'a> {
    /// The file, or a stopped member as [`StoppedMember::locate`] finds it.
    pub path: &'a Path,
    /// Whether it must have a hash behind it.
    pub check_hash: bool,
    /// Revisions that are left out after the newest one, zero for none. Then everything up to there counts as
    /// compacted, so that no client takes a new revision for one that it has seen before the loss.
    pub bump: i64,
}

/// Fills a new data directory with the state in a snapshot, for one of `members`. Each of them does so with the same
/// file, and together they are the new cluster.
///
/// # Errors
/// The file is damaged or the directory cannot be written. Nothing is left behind then.
pub fn restore(
    snapshot: &Snapshot<'_>,
    new: NewDataDir,
    (identity, members): (Identity, Vec<Member>),
    stop: &AtomicBool,
) -> Result<Built, BackupError> {
    let contents = if StoppedMember::locate(snapshot.path).is_some() {
        let member = StoppedMember::open(snapshot.path, None)?;
        let copy = MemberCopy::new(&member, &new.scratch_folder(), false)?;
        // The open file outlives the folder of the copy.
        Contents::open(&copy.export(stop)?, true)?
    } else {
        Contents::open(snapshot.path, snapshot.check_hash)?
    };
    contents.check_is_etcds(snapshot.path)?;
    let (term, index) = contents.applied()?;
    let origin = Origin::after(index, members);
    let mut metadata = StateMetadata { bump: snapshot.bump, ..metadata(&contents, &origin)? };
    // The alarm of `etcdctl freeze` stops the old cluster, and is not meant for the new one.
    metadata.alarms.retain(|(member, _)| *member != TAKEOVER);
    let built = fill(&new, &contents, &metadata, stop)?;
    origin.begin_log(&new.wal(), term, identity.member)?;
    new.finish(identity.to_text().as_bytes())?;
    Ok(built)
}

/// Opens the state that is being filled. It is written once and read once from its beginning to its end, where a cache
/// would only take memory.
pub(super) fn open(new: &NewDataDir) -> Result<Engine, StorageError> {
    Engine::open(
        &new.state(),
        &engine::Options { cache_bytes: CACHE, ..engine::Options::default() },
    )
}

/// Everything but the records.
pub(super) fn metadata(contents: &Contents, origin: &Origin) -> Result<StateMetadata, BackupError> {
    let (compacted, swept) = contents.compactions()?;
    let (users, roles) = contents.users_and_roles()?;
    let (auth_enabled, auth_revision) = contents.auth_state()?;
    Ok(StateMetadata {
        log_id: origin.log_id(),
        applied: origin.position,
        membership: origin.membership()?,
        members: origin.members.iter().map(|member| member.id).collect(),
        compacted,
        swept,
        leases: contents.leases()?,
        alarms: contents.alarms()?,
        users,
        roles,
        auth_enabled,
        auth_revision,
        ..StateMetadata::default()
    })
}

/// Writes the state. The engine is closed when this returns.
pub(super) fn fill(
    new: &NewDataDir,
    contents: &Contents,
    metadata: &StateMetadata,
    stop: &AtomicBool,
) -> Result<Built, BackupError> {
    let engine = open(new)?;
    let records = contents.records()?.map(|pair| {
        if stop.load(Ordering::Relaxed) { Err(BackupError::Interrupted) } else { Ok(pair?) }
    });
    state::build(
        &engine,
        records,
        &StateMetadata { v2_trimmed: contents.v2_trimmed()?, ..metadata.clone() },
    )
}
