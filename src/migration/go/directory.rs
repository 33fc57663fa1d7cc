//! Data directories of the Go etcd: whether their servers have stopped, and which of several is the
//! most advanced.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::log::GoLog;
use crate::MigrationError;
use etcd_base::files;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::database;
use etcd_storage::datadir::flock_with_timeout;

/// The end of a stopped Go etcd member's WAL.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd<'a> {
    pub data_dir: &'a Path,
    /// The WAL directory, if it is outside the data directory.
    pub wal_dir: Option<&'a Path>,
    pub member: MemberId,
    pub term: u64,
    pub index: u64,
    cluster: ClusterId,
}

/// Sorts the data directories of one cluster's members, most advanced first.
///
/// The first is the member that Raft would elect, so among a majority it has every acknowledged
/// write. The result does not depend on the input order.
pub fn rank<'a>(
    directories: &[(&'a Path, Option<&'a Path>)],
) -> Result<Vec<LogEnd<'a>>, MigrationError> {
    let mut ends: Vec<LogEnd<'a>> = Vec::new();
    for &(data_dir, wal_dir) in directories {
        let _held = lock(&database(data_dir))?;
        let wal = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_path_buf);
        let GoLog { member, cluster, last: (term, index), .. } = GoLog::read(&wal, u64::MAX)?;
        if let Some(other) = ends.first().filter(|other| other.cluster != cluster) {
            let name = |path: &Path, cluster| format!("{} (cluster {cluster})", path.display());
            let one = name(other.data_dir, other.cluster);
            let other = name(data_dir, cluster);
            return Err(MigrationError::DifferentClusters { one, other });
        }
        ends.push(LogEnd { data_dir, wal_dir, member, term, index, cluster });
    }
    ends.sort_by_key(|end| (Reverse((end.term, end.index)), end.member.0));
    Ok(ends)
}

/// Takes a shared `flock` on the Go etcd's database, which fails while its server runs.
pub fn lock(path: &Path) -> Result<File, MigrationError> {
    let open = SnapshotError::io("open", path);
    let file = files::open(path).map_err(open)?;
    match flock_with_timeout(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(file),
        Err(Errno::WOULDBLOCK) => {
            let inode = file.metadata().map_err(open)?.ino();
            Err(MigrationError::Running { path: path.to_path_buf(), process: holder(inode) })
        }
        Err(error) => Err(open(error.into()).into()),
    }
}

/// The process that holds a lock on a file, as far as `/proc/locks` shows it.
fn holder(inode: u64) -> String {
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    let process = locks.lines().find_map(|line| {
        // A line is: NUMBER: FLOCK ADVISORY WRITE PROCESS MAJOR:MINOR:INODE START END
        let mut words = line.split_whitespace().skip(4);
        let process = words.next()?;
        let file = words.next()?;
        let same = file.rsplit(':').next()? == inode.to_string();
        same.then(|| process.parse::<u32>().ok()).flatten()
    });
    let Some(process) = process else { return "a process that this user cannot see".to_owned() };
    let name = fs::read_to_string(PathBuf::from(format!("/proc/{process}/comm")));
    format!("{} (process {process})", name.unwrap_or_default().trim_end())
}
