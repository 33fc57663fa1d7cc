//! Converts a data directory of the Go etcd in place: an import inside that directory, which then
//! takes the place of the Go etcd's files.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::carried::Carried;
use super::go::v2::{V2Content, V2Counts};
use super::import::{Extent, Filled, build, state_of, translate};
use super::replay::{may_fail, rehearse};
pub use super::source::Progress;
use super::source::Source;
use crate::backup::BackupError;
use crate::consensus::Member;
use crate::storage::datadir::{GoDataDir, Kept, check_is_exchangeable};
use crate::storage::disk_space::Space;
use crate::storage::encryption::MasterKeys;
use crate::types::clock::unix_time;
use crate::types::identity::Identity;

/// Room for the first WAL segments and the index checkpoint.
const FIXED_BYTES: u64 = 64 << 20;

/// What a conversion would start from.
#[derive(Clone, Debug)]
pub struct Inspection {
    pub identity: Identity,
    pub members: Vec<Member>,
    pub needed_bytes: u64,
    pub free_bytes: u64,
    pub auth_enabled: bool,
    /// Whether the alarm of `etcdctl freeze` is on; a conversion keeps it.
    pub is_frozen: bool,
    pub v2: V2Counts,
}

/// Our store, complete, beside the files of the Go etcd. Dropping it leaves only those.
pub struct Converted {
    pub identity: Identity,
    pub members: Vec<Member>,
    /// The newest log index that is known to be committed.
    pub committed: u64,
    pub revision: i64,
    pub carried: Carried,
    pub is_frozen: bool,
    dir: GoDataDir,
    /// Keeps the Go etcd from starting until the files are exchanged.
    _source: Source,
}

impl Converted {
    /// Puts our store in the place of the Go etcd's, which can no longer start here afterwards.
    pub fn exchange(self) -> Result<Kept, BackupError> {
        Ok(self.dir.exchange()?)
    }
}

/// The space that the conversion of a database with `in_use` bytes of records takes at most.
pub fn needed_bytes(in_use: u64) -> u64 {
    in_use + in_use / 8 + FIXED_BYTES
}

/// Fails as the conversion of a stopped member would, but changes nothing in its directories.
pub fn inspect(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Inspection, BackupError> {
    let source = Source::read(data_dir, wal_dir, &Arc::default())?;
    let (identity, extent) = plan(&source, data_dir, false)?;
    let (state, _) = state_of(&source, &extent)?;
    let later = translate(&source)?;
    if may_fail(&state, &later, &later) {
        let name = format!("etcd-rehearsal-{}-{}", std::process::id(), unix_time().as_nanos());
        let scratch = std::env::temp_dir().join(name);
        let stop = AtomicBool::new(false);
        rehearse(&source.contents, &state, source.origin(), &later, &scratch, None, &stop)?;
    }
    Ok(Inspection {
        identity,
        members: source.members.present(),
        needed_bytes: needed_bytes(record_bytes(&source)?),
        free_bytes: space(data_dir).free(),
        auth_enabled: state.auth_enabled,
        is_frozen: source.is_frozen()?,
        v2: source.v2()?.counts(),
    })
}

/// The identity of a stopped member, and the members that it knows.
pub fn members(
    data_dir: &Path,
    wal_dir: Option<&Path>,
) -> Result<(Identity, Vec<Member>), BackupError> {
    let source = Source::read(data_dir, wal_dir, &Arc::default())?;
    Ok((source.identity(None)?, source.members.present()))
}

/// Builds our store beside the Go etcd's. With `is_alone` the other members do not count, as with
/// `--force-new-cluster`.
pub fn convert(
    dir: GoDataDir,
    keys: &MasterKeys,
    is_alone: bool,
    progress: &Arc<Progress>,
    stop: &AtomicBool,
) -> Result<Converted, BackupError> {
    let source = Source::read(dir.root(), Some(dir.wal()), progress)?;
    let (identity, extent) = plan(&source, dir.root(), is_alone)?;
    let new = dir.begin(keys)?;
    let Filled { origin, revision, carried, .. } = build(&source, &new, identity, &extent, stop)?;
    new.finish_from(source.converted_origin()?, identity)?;
    let members = origin.members;
    let committed = source.committed();
    let is_frozen = source.is_frozen()?;
    Ok(Converted {
        identity,
        members,
        committed,
        revision,
        carried,
        is_frozen,
        dir,
        _source: source,
    })
}

/// Decides how much of the log is applied, and refuses what cannot be converted safely.
fn plan(
    source: &Source,
    data_dir: &Path,
    is_alone: bool,
) -> Result<(Identity, Extent), BackupError> {
    let identity = source.identity(None)?;
    let v2 = v2_of(source)?;
    check_is_exchangeable(data_dir)?;
    check_space(source, data_dir)?;
    let members = if is_alone { 1 } else { source.members.present().len() };
    check_v2(&v2, members)?;
    if members == 1 {
        return Ok((identity, Extent::Whole { v2, thaw: false }));
    }
    if source.is_changing_members() {
        return Err(BackupError::NotConvertible(
            "the log has a change of members that may not be committed: start the Go etcd on this \
             directory once more, wait until it is healthy, stop it with SIGTERM, and try again"
                .to_owned(),
        ));
    }
    Ok((identity, Extent::Committed))
}

fn v2_of(source: &Source) -> Result<V2Content, BackupError> {
    source.v2().map_err(|error| match error {
        BackupError::V2Incomplete { .. } => refer_to_import(&error),
        error => error,
    })
}

/// Refuses the v2 data that a member of a cluster of that size cannot bring along.
pub fn check_v2(v2: &V2Content, members: usize) -> Result<(), BackupError> {
    if !v2.auth.is_empty() {
        return Err(refer_to_import(&BackupError::V2Auth(v2.auth.to_string())));
    }
    if members > 1 && !v2.is_empty() {
        return Err(BackupError::NotConvertible(format!(
            "the cluster has data of API version 2 ({}), which only a sole member converts: delete \
             it, or stop all members and move them with `etcdutl import`",
            v2.counts()
        )));
    }
    Ok(())
}

/// The daemon has no flags that accept a loss, so it refers to those of the tool.
fn refer_to_import(error: &BackupError) -> BackupError {
    BackupError::NotConvertible(format!("{error}, given to `etcdutl import`"))
}

fn check_space(source: &Source, data_dir: &Path) -> Result<(), BackupError> {
    if space(data_dir).takes(needed_bytes(source.contents.bolt().bytes())) {
        return Ok(());
    }
    // Much of the file may be free pages, which take a pass over the records to leave out.
    check_room(data_dir, needed_bytes(record_bytes(source)?))
}

/// Refuses unless the disk has room for `needed` bytes.
pub fn check_room(data_dir: &Path, needed: u64) -> Result<(), BackupError> {
    let space = space(data_dir);
    if space.takes(needed) {
        return Ok(());
    }
    Err(BackupError::NotConvertible(format!(
        "the disk has {} MiB free, and the conversion needs {} MiB beside the reserve of up to 256 \
         MiB that a member keeps free: free some space, or move to another disk with `etcdutl import`",
        space.free() >> 20,
        needed.div_ceil(1 << 20)
    )))
}

pub fn space(data_dir: &Path) -> Space {
    let space = Space::new(&data_dir.join("member"), data_dir);
    space.refresh();
    space
}

fn record_bytes(source: &Source) -> Result<u64, BackupError> {
    let sizes = source.contents.records()?.map(|pair| pair.map(|it| it.0.len() + it.1.len()));
    Ok(sizes.sum::<Result<usize, _>>()? as u64)
}
