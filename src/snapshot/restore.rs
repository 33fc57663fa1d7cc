//! Restores a snapshot file into the data directory of a member of a new cluster.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use crate::encryption::Identities;
use crate::error::SnapshotError;
use crate::fill::{fill, metadata, open};
use crate::schema::TAKEOVER;
use crate::snapshot_file;
use crate::stopped_member::read;
use etcd_consensus::{Founding, RestorePoint};
use etcd_lifecycle::origin::Origin;
use etcd_state::{Built, StateMetadata};
use etcd_storage::datadir::StoppedMember;
use etcd_storage::encryption::MasterKeys;
use etcd_storage::new_data_dir::NewDataDir;

#[derive(Clone)]
pub struct Snapshot<'a> {
    /// The snapshot file to restore, or a stopped member as [`StoppedMember::locate`] finds it.
    pub path: &'a Path,
    /// Whether the snapshot file must end in a matching SHA-256.
    pub check_hash: bool,
    /// Number of revisions to skip after the newest one; zero for none. Everything up to the new
    /// revision counts as compacted, so that no client confuses a new revision with one it saw
    /// before the loss.
    pub bump: i64,
    /// What decrypts the file, if it is encrypted.
    pub identities: &'a Identities,
    /// What opens the stopped member, if it is encrypted.
    pub keys: &'a MasterKeys,
}

/// Fills a new data directory from a snapshot, for one of `members`. Every member of the new
/// cluster restores the same file. Leaves nothing behind on failure.
pub fn restore(
    snapshot: &Snapshot<'_>,
    new: NewDataDir,
    Founding { identity, members }: Founding,
    stop: &AtomicBool,
) -> Result<Built, SnapshotError> {
    let contents = if StoppedMember::locate(snapshot.path).is_some() {
        let member = StoppedMember::open(snapshot.path, None)?;
        read(&member, snapshot.keys, &new.scratch_folder(), stop)?.0
    } else {
        snapshot_file::open(snapshot.path, snapshot.identities, snapshot.check_hash)?
    };
    contents.check_is_etcds(snapshot.path)?;
    let (term, index) = contents.applied()?;
    let origin = RestorePoint::after(index, members);
    let mut metadata = StateMetadata { bump: snapshot.bump, ..metadata(&contents, &origin)? };
    // Drop the alarm of `etcdctl freeze`, which was meant for the old cluster only.
    metadata.alarms.retain(|(member, _)| *member != TAKEOVER);
    let built = fill(&open(&new)?, &contents, &metadata, stop)?;
    origin.begin_log(&new, term, identity.member)?;
    new.finish_from(Origin::Restored { revision: built.revision }, identity)?;
    Ok(built)
}
