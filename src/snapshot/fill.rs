//! Fills a new state database from a database in etcd's format.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::contents::Contents;
use crate::error::SnapshotError;
use etcd_consensus::RestorePoint;
use etcd_state::{self as state, Built, StateMetadata};
use etcd_storage::StorageError;
use etcd_storage::encryption::Cipher;
use etcd_storage::engine::{self, Engine};
use etcd_storage::new_data_dir::NewDataDir;

/// Opens the state database of a new data directory.
pub fn open(new: &NewDataDir) -> Result<Engine, StorageError> {
    open_at(&new.state(), new.cipher())
}

pub fn open_at(folder: &Path, cipher: Option<Cipher>) -> Result<Engine, StorageError> {
    Engine::open(folder, &engine::Options { cipher, ..Default::default() })
}

/// Reads everything but the revision records from a snapshot.
pub fn metadata(
    contents: &Contents,
    origin: &RestorePoint,
) -> Result<StateMetadata, SnapshotError> {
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
        limits: contents.limits()?,
        ..StateMetadata::default()
    })
}

/// Writes records and metadata to an empty state database.
pub fn fill(
    engine: &Engine,
    contents: &Contents,
    metadata: &StateMetadata,
    stop: &AtomicBool,
) -> Result<Built, SnapshotError> {
    let records = contents.records()?.map(|pair| {
        if stop.load(Ordering::Relaxed) { Err(SnapshotError::Interrupted) } else { Ok(pair?) }
    });
    state::build(
        engine,
        records,
        &StateMetadata { v2_trimmed: contents.v2_trimmed()?, ..metadata.clone() },
    )
}
