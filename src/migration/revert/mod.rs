//! Turns the data directory of a stopped member into one of the Go etcd, in place.
//!
//! Each member is reverted by itself, and their logs differ. So the Go etcd's database stands at an
//! entry that is known to be committed, and all later entries go into its WAL uncommitted, with their
//! terms. Its election then chooses a log that has every acknowledged write.
//!
//! Rate limits, quotas and the cluster version are discarded. The Go etcd's log cannot represent
//! the entries that change them, so keeping them could leave members with different data.

mod entries;
mod error;
mod go_files;
mod store_copy;
mod v2;

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;

pub use self::error::RevertError;
use self::go_files::{GoWal, Position};
use self::store_copy::{StoreCopy, require_space};
use self::v2::GoV2;
use super::go::v2::V2Content;
use super::v2_pending::V2Pending;
use crate::MigrationError;
use etcd_base::files::Reading;
use etcd_base::types::byte_size::byte_size;
use etcd_base::types::identity::Identity;
use etcd_base::types::range::{KeyRange, V2_PREFIX};
use etcd_consensus::Configuration;
use etcd_proto::etcdserverpb::AlarmType;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::export::{Blob, Export, ExportError};
use etcd_snapshot::schema::TAKEOVER;
use etcd_state::Reader;
use etcd_storage::datadir::{Reversion, Reverted, Staging, StoreFiles, as_owner, pinned, segments};
use etcd_storage::encryption::MasterKeys;

/// Reverts a data directory, or completes an interrupted call. Returns `None` if the directory
/// already was the Go etcd's. `keep_v2` says whether its v2 store gets the keys; by default it does
/// if a conversion has carried that store in.
pub fn revert(
    root: &Path,
    wal_dir: Option<&Path>,
    keys: &MasterKeys,
    keep_v2: Option<bool>,
    stop: &AtomicBool,
) -> Result<Option<Reverted>, RevertError> {
    let (root, wal_dir) = pinned(root, wal_dir);
    let _owner = as_owner(root, wal_dir, Reading::Own)?;
    let reversion = Reversion::lock(root, wal_dir)?;
    if !reversion.is_committed()? {
        let store = StoreFiles::read(root, wal_dir)?;
        if segments(&store.wal)?.is_empty() {
            return Err(RevertError::NoLog { wal: store.wal });
        }
        let staging = reversion.stage()?;
        let report = write(&store, V2Pending::read(root)?.as_ref(), keep_v2, keys, &staging, stop)?;
        check_stop(stop)?;
        staging.commit(&report.join("\n"))?;
    }
    Ok(reversion.finish()?)
}

/// Writes all files of the Go etcd. Returns the lines of the report.
fn write(
    store: &StoreFiles,
    pending: Option<&V2Pending>,
    keep_v2: Option<bool>,
    keys: &MasterKeys,
    staging: &Staging<'_>,
    stop: &AtomicBool,
) -> Result<Vec<String>, RevertError> {
    let identity = Identity::from_text(&store.identity)?;
    let mut copy = StoreCopy::open(store, keys, &staging.scratch())?;
    copy.apply_committed(identity.member, stop)?;
    let configuration = copy.configuration()?;
    let base = copy.position()?;
    check_members(identity, &configuration, &copy.reader)?;
    if pending.map_or(Ok(false), |pending| pending.is_needed(&copy.reader))? {
        return Err(RevertError::NeverServed);
    }
    let v2_of = |reader: &Reader| -> Result<V2Content, MigrationError> {
        let is_kept = keep_v2.unwrap_or(v2::is_converted(reader)?);
        if is_kept { v2::content(reader) } else { Ok(V2Content::default()) }
    };
    let v2 = v2_of(&copy.reader)?;
    let mut go_v2 = GoV2::new(&v2);
    let bytes = write_database(&copy.reader, base, &staging.snap(), stop)?;
    go_files::write_snapshot(&staging.snap(), base, &configuration, &copy.reader.members(), &v2)?;
    let revision = copy.reader.revision();

    let mut wal = GoWal::create(&staging.segment(), identity, base, &configuration)?;
    let mut uncommitted = 0;
    while let Some(entry) = copy.next_entry()? {
        check_stop(stop)?;
        let requests = entries::apply(&mut copy, &mut go_v2, entry)?;
        uncommitted += requests.len();
        wal.append(requests, copy.position()?)?;
    }
    go_v2.check(&v2_of(&copy.reader)?)?;
    wal.finish(copy.vote)?;

    let Identity { member, cluster } = identity;
    let Position { term, index } = base;
    let mut report = vec![format!(
        "reverted member {member} of cluster {cluster}: revision {revision} at entry {index} of \
         term {term}, in a database of {}",
        byte_size(bytes)
    )];
    report.extend((uncommitted > 0).then(|| {
        format!(
            "uncommitted requests in the log, which the next leader will commit or drop: \
             {uncommitted}"
        )
    }));
    report.extend(
        store
            .master_key_id()
            .map(|_| "the store was encrypted; the files of the Go etcd are plaintext".to_owned()),
    );
    report.extend(warnings(&copy.reader, &configuration, &v2));
    Ok(report)
}

fn check_stop(stop: &AtomicBool) -> Result<(), RevertError> {
    if stop.load(Ordering::Relaxed) { Err(SnapshotError::Interrupted.into()) } else { Ok(()) }
}

fn check_members(
    Identity { member, .. }: Identity,
    configuration: &Configuration,
    reader: &Reader,
) -> Result<(), RevertError> {
    if !configuration.outgoing.is_empty() {
        return Err(RevertError::Unsettled("a membership change"));
    }
    if !configuration.members.iter().any(|listed| listed.id == member) {
        return Err(RevertError::NotListed(member));
    }
    // Until then its newest term may be one of the Go etcd. A member that was never converted would
    // compare its own indexes of that term with the larger ones written here.
    if configuration.members.len() > 1 && reader.members().iter().next().is_none() {
        return Err(RevertError::NeverServed);
    }
    Ok(())
}

/// Writes the Go etcd's `db` into `folder`, and returns its size.
fn write_database(
    reader: &Reader,
    base: Position,
    folder: &Path,
    stop: &AtomicBool,
) -> Result<u64, RevertError> {
    let is_wanted = || !stop.load(Ordering::Relaxed);
    // Pinning the state waits only for a running compaction, and none runs here.
    let guard = reader.keep().now_or_never().ok_or(SnapshotError::Interrupted)?;
    let export = Export::of_go_member(guard, base.index, is_wanted)?;
    let bytes = export.bytes();
    let path = folder.join("db");
    require_space(folder, bytes)?;
    let failed = SnapshotError::io("write", &path);
    let mut file = BufWriter::with_capacity(1 << 20, File::create(&path).map_err(failed)?);
    let mut written = Ok(());
    let exported = export.write(|Blob { bytes, .. }| {
        written = file.write_all(&bytes);
        if written.is_ok() && is_wanted() { Ok(()) } else { Err(ExportError::Unwanted) }
    });
    written.and_then(|()| file.flush()).map_err(failed)?;
    exported?;
    Ok(bytes)
}

/// What the Go etcd will treat differently, or needs from the operator.
fn warnings(reader: &Reader, configuration: &Configuration, v2: &V2Content) -> Vec<String> {
    let nodes = reader.count(&KeyRange::prefix(V2_PREFIX.into()));
    let limits = reader.limits().iter().count();
    let learners = configuration.members.len().saturating_sub(configuration.voters.len());
    let is_frozen = reader.alarms().is_raised(TAKEOVER, AlarmType::Corrupt);
    let warnings = [
        v2.is_used.then(|| {
            format!(
                "the v2 data was written to the Go etcd's v2 store ({}): etcd 3.4 and 3.5 serve \
                 this data with --enable-v2, but not with --experimental-enable-v2v3; for etcd \
                 3.6 or later, start etcd in Rust again, and revert with --drop-v2",
                v2.counts()
            )
        }),
        (nodes > 0 && !v2.is_used).then(|| {
            format!(
                "keys and directories of API version 2 are not reverted ({nodes}): the Go etcd \
                 will see this data only as v3 keys below /_etcd/v2/; to serve the data through \
                 the v2 API, start etcd in Rust again, and revert every member with --keep-v2"
            )
        }),
        (limits > 0).then(|| format!("limits are not reverted ({limits}): the Go etcd has no rate limits or prefix quotas")),
        (learners > 1).then(|| {
            format!("etcd 3.6 and later need --max-learners={learners} to start on this directory")
        }),
        is_frozen.then(|| {
            "the cluster is frozen: run `etcdctl alarm disarm` to allow writes".to_owned()
        }),
    ];
    warnings.into_iter().flatten().collect()
}
