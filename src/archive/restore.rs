//! Restores a revision or a time of an archive into the data directory of a member of a new cluster.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use prost::Message;
use xxhash_rust::xxh3::Xxh3;

use super::ArchiveError;
use super::chain::Chain;
use super::history::{Point, Source, Target, download_base, find};
use super::job::{Job, Step};
use super::replay::{Limit, Replay, Replayed};
use super::scratch::scratch_file;
use etcd_base::files::{AsOwner, Reading};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_consensus::{Founding, Member, RestorePoint};
use etcd_key_sources::ephemeral;
use etcd_lifecycle::origin::Origin;
use etcd_proto::etcdserverpb::AlarmType;
use etcd_snapshot::contents::Contents;
use etcd_snapshot::offline::{self, Purpose};
use etcd_snapshot::{SnapshotError, fill as snapshot};
use etcd_state::{
    self as state, LoadedRecords, Machine, Maintenance, Reader, StateError, StateMetadata,
};
use etcd_storage::StorageError;
use etcd_storage::datadir::{as_owner, pinned_target};
use etcd_storage::engine::Engine;
use etcd_storage::new_data_dir::NewDataDir;

/// The member that a restore makes.
pub struct NewMember {
    pub dir: NewDataDir,
    pub founding: Founding,
    /// As [`Snapshot::bump`](etcd_snapshot::restore::Snapshot::bump).
    pub bump: i64,
    /// Whether the snapshot is downloaded to the source's scratch directory instead of beside `dir`.
    pub uses_scratch_dir: bool,
}

#[derive(Clone, Debug)]
pub struct Restored {
    pub point: Point,
    /// The revision that the member starts with, including the bump.
    pub revision: i64,
    /// The revision of the snapshot that was used, and the number of changes after it.
    pub base: i64,
    pub changes: u64,
    pub identity: Identity,
    /// A target that gives the same state again. Unless it is [`Target::Newest`], it does so also
    /// after the archive has grown.
    pub exact: Target,
}

/// Fills a new data directory. Leaves nothing behind on failure.
pub async fn restore(
    source: &Source,
    target: Target,
    member: NewMember,
    stop: Arc<AtomicBool>,
    report: impl Fn(Step) + Send + Sync + 'static,
) -> Result<Restored, ArchiveError> {
    Job::run(source, stop, report, move |job| run(job, target, member)).await
}

fn run(job: &Job, target: Target, member: NewMember) -> Result<Restored, ArchiveError> {
    let NewMember { dir, founding: Founding { identity, members }, bump, uses_scratch_dir } =
        member;
    let filled = fill(job, target, &dir, uses_scratch_dir, members, bump)?;
    let Filled { point, revision, base, changes, exact, origin, term, digest } = filled;
    origin.begin_log(&dir, term, identity.member).map_err(SnapshotError::from)?;
    let identity = Identity { cluster: ClusterId(identity.cluster.0 ^ digest), ..identity };
    dir.finish_from(Origin::Restored { revision }, identity)?;
    Ok(Restored { point, revision, base, changes, identity, exact })
}

/// A state database with the state of a target. The first fields are those of [`Restored`].
pub(super) struct Filled {
    pub(super) point: Point,
    revision: i64,
    base: i64,
    changes: u64,
    exact: Target,
    origin: RestorePoint,
    /// The Raft term of the snapshot.
    term: u64,
    digest: u64,
}

/// Writes the state of a target into the state database of `dir`, and closes it.
pub(super) fn fill(
    job: &Job,
    target: Target,
    dir: &NewDataDir,
    uses_scratch_dir: bool,
    members: Vec<Member>,
    bump: i64,
) -> Result<Filled, ArchiveError> {
    let catalog = job.catalog()?;
    let (timeline, mut point) = find(job, &catalog, target)?;
    job.report(Step::Found(point.clone()));
    let count = catalog.timelines.len();
    let others = (job.source.timeline.is_none() && count > 1).then(|| {
        format!(
            "the archive has {count} timelines (separate sequences of changes), and this restore \
             uses only one: see `etcdctl archive list`"
        )
    });
    let warnings = point.warning.iter().chain(&catalog.damage).chain(&others);
    warnings.for_each(|warning| job.report(Step::Warning(warning.clone())));

    let scratch =
        || if uses_scratch_dir { scratch_file(&job.source.scratch) } else { Ok(dir.scratch()?) };
    let (chain, contents) = download_base(job, timeline, target, point.revision, scratch)?;
    let (term, index) = contents.applied()?;
    let origin = RestorePoint::after(index, members);
    let engine = snapshot::open(dir)?;
    let limit = Limit::new(target, point.revision);
    let (loaded, replayed) = load(job, &engine, &chain, &contents, &origin, limit, bump)?;
    drop(contents);
    let (compacted, v2_trimmed) = replayed.compactions();
    let metadata = StateMetadata { compacted, v2_trimmed, bump, ..replayed.metadata() };
    let revision = loaded.finish(&engine, &metadata, |lease| replayed.ttl(lease))?.revision;
    drop(engine);
    if replayed.changes > 0 && (compacted > metadata.swept || bump > 0) {
        delete_compacted(job, dir)?;
    }
    job.check_stop()?;
    // The last poll that belongs to a revision may be a moment younger than the revision.
    point.time = point.time.max(replayed.time);
    let exact = match target {
        Target::Newest if replayed.time <= chain.end.time => Target::Time(replayed.time),
        _ => target,
    };
    let base = chain.base.revision;
    let changes = replayed.changes;
    let digest = digest(&chain, revision, &metadata);
    Ok(Filled { point, revision, base, changes, exact, origin, term, digest })
}

/// A data directory in the scratch directory, encrypted with a key that only this process has. It
/// is never finished, so it is deleted when dropped.
pub(super) fn temporary_member(
    job: &Job,
) -> Result<(Option<AsOwner>, NewDataDir, Member), ArchiveError> {
    // This names the flag if the scratch directory is unusable.
    scratch_file(&job.source.scratch)?;
    let name = format!("etcd-archive-{:016x}", fastrand::u64(..));
    let keys = ephemeral().map_err(|error| ArchiveError::Io {
        what: "create a key for temporary files",
        source: std::io::Error::other(error.to_string()),
    })?;
    let member =
        Member { id: MemberId(1), name: String::new(), peer_urls: Vec::new(), is_learner: false };
    let path = job.source.scratch.join(name);
    let (path, _) = pinned_target(&path, None);
    let owner = as_owner(path, None, Reading::All)?;
    Ok((owner, NewDataDir::begin_with(path, None, &keys)?, member))
}

/// Writes the MVCC records of a chain up to a limit into an empty engine.
pub(super) fn load(
    job: &Job,
    engine: &Engine,
    chain: &Chain<'_>,
    contents: &Contents,
    origin: &RestorePoint,
    limit: Limit,
    bump: i64,
) -> Result<(LoadedRecords, Replayed), ArchiveError> {
    let mut metadata = snapshot::metadata(contents, origin)?;
    metadata.v2_trimmed = contents.v2_trimmed()?;
    // The archive does not record when alarms were disarmed. A full member raises NOSPACE again.
    if metadata.alarms.drain(..).any(|(_, kind)| kind == AlarmType::Corrupt) {
        let text = "the cluster had the alarm CORRUPT when the snapshot was taken: the restored data may \
             be wrong";
        job.report(Step::Warning(text.to_owned()));
    }
    let compacted = metadata.compacted;
    let mut replay = Replay::new(job, chain, contents, metadata, limit)?;
    let loaded = state::load_records(engine, &mut replay, compacted, bump)?;
    Ok((loaded, replay.finish()))
}

pub(super) fn reopen(dir: &NewDataDir) -> Result<(Machine, Reader), ArchiveError> {
    Ok(offline::open(&dir.state(), dir.cipher(), Purpose::Scan)?)
}

/// Deletes the replayed records that the cluster had compacted. Hours of them may exceed the quota,
/// so that a member that started with them would refuse writes.
fn delete_compacted(job: &Job, dir: &NewDataDir) -> Result<(), ArchiveError> {
    job.report(Step::Compacts);
    let (mut machine, reader) = reopen(dir)?;
    loop {
        job.check_stop()?;
        match machine.maintain()? {
            Maintenance::Done => break,
            Maintenance::More => {}
            Maintenance::Rest(end) => {
                std::thread::park_timeout(end.saturating_duration_since(Instant::now()));
            }
        }
    }
    drop(reader);
    Ok(machine.close()?)
}

/// A digest of what was restored. It is mixed into the cluster ID, so that members that were
/// restored to different states refuse each other.
fn digest(chain: &Chain<'_>, revision: i64, metadata: &StateMetadata) -> u64 {
    let StateMetadata { compacted, v2_trimmed, bump, auth_enabled, auth_revision, .. } = metadata;
    let mut digest = Xxh3::new();
    digest.update(chain.base.path(chain.timeline.id).as_bytes());
    let leases = metadata.leases.iter().flat_map(|lease| [lease.id.0, lease.ttl]);
    let auth = [i64::from(*auth_enabled), auth_revision.cast_signed()];
    for number in [revision, *compacted, *v2_trimmed, *bump].into_iter().chain(auth).chain(leases) {
        digest.update(&number.to_be_bytes());
    }
    metadata.users.iter().for_each(|user| digest.update(&user.encode_length_delimited_to_vec()));
    metadata.roles.iter().for_each(|role| digest.update(&role.encode_length_delimited_to_vec()));
    metadata.limits.iter().for_each(|limit| digest.update(&limit.encode_length_delimited_to_vec()));
    digest.digest()
}

impl From<StateError> for ArchiveError {
    fn from(error: StateError) -> Self {
        SnapshotError::from(error).into()
    }
}

impl From<StorageError> for ArchiveError {
    fn from(error: StorageError) -> Self {
        SnapshotError::from(error).into()
    }
}
