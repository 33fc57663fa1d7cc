//! Converts a data directory of the Go etcd in place: an import inside that directory, which then
//! takes the place of the Go etcd's files.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub use super::source::Progress;
use crate::MigrationError;
use crate::carried::Carried;
use crate::go::log::GoLog;
use crate::go::members::{GoMembers, StoredMembers};
use crate::go::snapshot::GoSnapshot;
use crate::go::v2::{V2Auth, V2Content, V2Counts};
use crate::go::{v2_in_v3, v2_writes};
use crate::import::{Extent, Filled, build};
use crate::source::Source;
use crate::v2_pending::{V2Pending, request_bytes};
use etcd_base::files;
use etcd_base::types::identity::Identity;
use etcd_config as config;
use etcd_consensus::Member;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::database;
use etcd_storage::datadir::{
    DEFAULTS_3_3, GoDataDir, Kept, V2_PENDING, check_is_exchangeable, had_defaults_3_3,
};
use etcd_storage::disk_space::Space;
use etcd_storage::encryption::MasterKeys;
use etcd_storage::new_data_dir::NewDataDir;
use etcd_storage::scratch::ScratchFile;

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
    pub v2: V2Summary,
    /// Whether the store was built, too.
    pub is_rehearsed: bool,
}

/// What becomes of API version 2.
#[derive(Clone, Copy, Debug, Default)]
pub struct V2Summary {
    pub counts: V2Counts,
    /// The users and roles that are left behind, which guard nothing.
    pub dropped: V2Auth,
    /// Whether the defaults of etcd 3.3 still apply.
    pub is_of_3_3: bool,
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
    pub dropped: V2Auth,
    dir: GoDataDir,
    /// Keeps the Go etcd from starting until the files are exchanged.
    _source: Source,
}

impl Converted {
    /// Puts our store in the place of the Go etcd's, which can no longer start here afterwards.
    pub fn exchange(self) -> Result<Kept, MigrationError> {
        Ok(self.dir.exchange()?)
    }
}

/// The space that the conversion of a database with `in_use` bytes of records takes at most.
pub fn needed_bytes(in_use: u64) -> u64 {
    in_use + in_use / 8 + FIXED_BYTES
}

/// Converts a member into the directory `scratch`, if that has room, and discards the result. It
/// changes nothing in the member's directories. `copy` is the database of a member that runs.
pub fn rehearse(
    settings: &config::Member,
    is_alone: bool,
    copy: Option<ScratchFile>,
    scratch: Option<&Path>,
    stop: &AtomicBool,
) -> Result<Inspection, MigrationError> {
    let data_dir = &settings.data_dir;
    let wal_dir = settings.wal_dir.as_deref();
    let source = match copy {
        None => Source::read(data_dir, wal_dir, &Arc::default())?,
        Some(copy) => {
            let mut source = Source::with_database(copy, data_dir, wal_dir)?;
            // It writes its commit index with the next entry, or when it stops.
            source.log.state.commit = source.log.last.1;
            source
        }
    };
    let mut plan = Plan::of(&source, settings, is_alone)?;
    let needed_bytes = needed_bytes(record_bytes(&source)?);
    let scratch = scratch.filter(|scratch| space(scratch).takes(needed_bytes));
    if let Some(scratch) = scratch {
        plan.build(&source, &NewDataDir::begin(&scratch.join("store"), None)?, stop)?;
    }
    Ok(Inspection {
        identity: plan.identity,
        members: source.members.present(),
        needed_bytes,
        free_bytes: space(data_dir).free(),
        auth_enabled: source.contents.auth_state()?.0,
        is_frozen: source.is_frozen()?,
        v2: check_v2(&plan.v2)?,
        is_rehearsed: scratch.is_some(),
    })
}

/// Like [`members`], for a member that may run. Its database, which may change meanwhile, is read only
/// if no other file has the members.
pub fn logged_members(
    settings: &config::Member,
) -> Result<(Identity, Vec<Member>), MigrationError> {
    let member = settings.data_dir.join("member");
    let log = GoLog::read(settings.wal_dir.as_ref().unwrap_or(&member.join("wal")), u64::MAX)?;
    let snapshot = GoSnapshot::newest(&member.join("snap"), &log)?;
    let members = if snapshot.is_some() || log.is_whole() {
        GoMembers::replay(snapshot.as_ref(), &log, StoredMembers::default())?
    } else {
        let path = database(&settings.data_dir);
        let file = files::open(&path).map_err(SnapshotError::io("open", &path))?;
        Source::with_database(file, &settings.data_dir, settings.wal_dir.as_deref())?.members
    };
    Ok((Identity { member: log.member, cluster: log.cluster }, members.present()))
}

/// The identity of a stopped member, and the members that it knows.
pub fn members(
    data_dir: &Path,
    wal_dir: Option<&Path>,
) -> Result<(Identity, Vec<Member>), MigrationError> {
    let source = Source::read(data_dir, wal_dir, &Arc::default())?;
    Ok((source.identity(None)?, source.members.present()))
}

/// Builds our store beside the Go etcd's. With `is_alone` the other members do not count, as with
/// `--force-new-cluster`.
pub fn convert(
    dir: GoDataDir,
    settings: &config::Member,
    keys: &MasterKeys,
    is_alone: bool,
    progress: &Arc<Progress>,
    stop: &AtomicBool,
) -> Result<Converted, MigrationError> {
    let source = Source::read(dir.root(), Some(dir.wal()), progress)?;
    let mut plan = Plan::of(&source, settings, is_alone)?;
    let identity = plan.identity;
    let new = dir.begin(keys)?;
    let Filled { origin, revision, carried, .. } = plan.build(&source, &new, stop)?;
    new.finish_from(source.converted_origin()?, identity)?;
    let carried = Carried { v2: plan.v2.counts(), ..carried };
    let dropped = plan.v2.auth;
    if plan.v2.is_of_3_3 {
        dir.add(DEFAULTS_3_3, &[])?;
    }
    if plan.proposes_v2() {
        dir.add(
            V2_PENDING,
            &V2Pending::new(source.log.last, revision, plan.v2, plan.v2_prefix).to_file(),
        )?;
    }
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
        dropped,
        dir,
        _source: source,
    })
}

/// How a member is converted.
struct Plan {
    identity: Identity,
    is_sole: bool,
    v2: V2Content,
    /// Where among the v3 keys the Go etcd keeps the v2 store that it serves, if it does so.
    v2_prefix: Option<String>,
    max_request_bytes: usize,
}

impl Plan {
    /// Refuses what cannot be converted safely.
    fn of(
        source: &Source,
        settings: &config::Member,
        is_alone: bool,
    ) -> Result<Self, MigrationError> {
        let identity = source.identity(None)?;
        let mut v2 = V2Content { is_converted: true, ..v2_of(source)? };
        v2.is_of_3_3 |= !v2.has_version && had_defaults_3_3(&settings.data_dir);
        check_is_exchangeable(&settings.data_dir)?;
        check_has_no_validator(&settings.data_dir)?;
        check_space(source, &settings.data_dir)?;
        check_v2(&v2)?;
        if !is_alone && source.is_changing_members() {
            return Err(MigrationError::NotConvertible(
                "the log has a membership change that may not be committed: start the Go etcd on \
                 this directory once more, wait until it is healthy, stop it with SIGTERM, and \
                 try again"
                    .to_owned(),
            ));
        }
        let is_sole = is_alone || source.members.present().len() == 1;
        if is_sole && !is_alone {
            source.check_has_no_others()?;
        }
        let is_served = settings.after_conversion(v2.is_of_3_3).enable_v2;
        let v2_prefix = Some(settings.v2_prefix.clone()).filter(|it| is_served && !it.is_empty());
        if let Some(prefix) = v2_prefix.as_ref().filter(|_| v2.is_reverted) {
            return Err(MigrationError::NotConvertible(format!(
                "converting with --experimental-enable-v2v3 would overwrite the v2 keys that \
                 `etcdutl revert` saved in the Go etcd's v2 store with the keys below {prefix}: \
                 remove --experimental-enable-v2v3; the keys below {prefix} remain available as \
                 v3 keys"
            )));
        }
        Ok(Self { identity, is_sole, v2, v2_prefix, max_request_bytes: settings.max_request_bytes })
    }

    /// Whether the v2 nodes go through the log, as [`V2Pending`] describes.
    fn proposes_v2(&self) -> bool {
        !self.is_sole || self.v2_prefix.is_some()
    }

    fn build(
        &mut self,
        source: &Source,
        new: &NewDataDir,
        stop: &AtomicBool,
    ) -> Result<Filled, MigrationError> {
        let v2 = if self.proposes_v2() { V2Content::default() } else { self.v2.clone() };
        let extent =
            if self.is_sole { Extent::Whole { v2, thaw: false } } else { Extent::Committed };
        build(source, new, self.identity, &extent, stop, |reader| {
            if let Some(prefix) = &self.v2_prefix {
                let V2Content { is_of_3_3, .. } = self.v2;
                self.v2 = V2Content { is_of_3_3, ..v2_in_v3::read(reader, prefix)? };
                check_v2(&self.v2)?;
            }
            v2_writes::check_no_conflict(&self.v2, reader).map_err(|it| refer_to_import(&it))?;
            self.check_node_sizes()
        })
    }

    fn check_node_sizes(&self) -> Result<(), MigrationError> {
        let largest =
            self.v2.nodes.iter().map(|(path, node)| (request_bytes(path, node), path)).max();
        match largest.filter(|(bytes, _)| self.proposes_v2() && *bytes > self.max_request_bytes) {
            None => Ok(()),
            Some((bytes, path)) => Err(MigrationError::NotConvertible(format!(
                "the key {path} of API version 2 does not fit in a request: set \
                 --max-request-bytes={bytes} or more on every member"
            ))),
        }
    }
}

/// Gardener's etcd-backup-restore takes any directory that the Go etcd cannot open for damaged, and
/// deletes it. Its start script leaves this marker beside the data directory.
fn check_has_no_validator(data_dir: &Path) -> Result<(), MigrationError> {
    let marker = files::parent(data_dir).join("validation_marker");
    if !marker.exists() {
        return Ok(());
    }
    Err(MigrationError::NotConvertible(format!(
        "{} shows that Gardener's etcd-backup-restore manages this data directory, and that sidecar \
         would delete the converted data: remove the sidecar, delete that file, and try again",
        marker.display()
    )))
}

fn v2_of(source: &Source) -> Result<V2Content, MigrationError> {
    source.v2().map_err(|error| match error {
        MigrationError::V2Incomplete { .. } => refer_to_import(&error),
        error => error,
    })
}

/// Refuses v2 nodes that users guard.
pub fn check_v2(v2: &V2Content) -> Result<V2Summary, MigrationError> {
    if v2.auth.enabled {
        return Err(MigrationError::NotConvertible(format!(
            "the cluster uses v2 authentication ({}), which etcd in Rust does not support, so \
             after the conversion every client could read and write the v2 keys: to accept that, \
             run `ETCDCTL_API=2 etcdctl auth disable` on the Go etcd",
            v2.auth
        )));
    }
    Ok(V2Summary { counts: v2.counts(), dropped: v2.auth, is_of_3_3: v2.is_of_3_3 })
}

/// The daemon has no flags that accept a loss, so it refers to those of the tool.
fn refer_to_import(error: &MigrationError) -> MigrationError {
    MigrationError::NotConvertible(format!("{error}, given to `etcdutl import`"))
}

fn check_space(source: &Source, data_dir: &Path) -> Result<(), MigrationError> {
    if space(data_dir).takes(needed_bytes(source.contents.bolt().bytes())) {
        return Ok(());
    }
    // Much of the file may be free pages, which take a pass over the records to leave out.
    check_room(data_dir, needed_bytes(record_bytes(source)?))
}

/// Refuses unless the disk has room for `needed` bytes.
pub fn check_room(data_dir: &Path, needed: u64) -> Result<(), MigrationError> {
    let space = space(data_dir);
    if space.takes(needed) {
        return Ok(());
    }
    Err(MigrationError::NotConvertible(format!(
        "the disk has {} MiB free, and the conversion needs {} MiB in addition to the reserve of \
         up to 256 MiB that a member keeps free: free some space, or move to another disk with \
         `etcdutl import`",
        space.free() >> 20,
        needed.div_ceil(1 << 20)
    )))
}

pub fn space(data_dir: &Path) -> Space {
    let space = Space::new(&data_dir.join("member"), data_dir);
    space.refresh();
    space
}

fn record_bytes(source: &Source) -> Result<u64, MigrationError> {
    let sizes = source.contents.records()?.map(|pair| pair.map(|it| it.0.len() + it.1.len()));
    Ok(sizes.sum::<Result<usize, _>>()? as u64)
}
