//! A stopped member of the Go etcd, read and checked: its database, log, members and v2 store.

use std::fmt;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::MigrationError;
use crate::go::directory::lock;
use crate::go::log::{Entry, GoLog};
use crate::go::members::{GoMembers, StoredMembers};
use crate::go::snapshot::GoSnapshot;
use crate::go::v2::V2Content;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_consensus::{Member, RestorePoint};
use etcd_lifecycle::origin::Origin;
use etcd_snapshot::contents::{Contents, database};
use etcd_snapshot::known_schema;
use etcd_snapshot::schema::TAKEOVER;
use etcd_storage::read_at::ReadAt;

/// How much of a database has been read, for another thread to report.
#[derive(Debug, Default)]
pub struct Progress {
    read: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    /// The bytes read and the size of the database, of which free pages are never read.
    pub fn bytes(&self) -> (u64, u64) {
        let total = self.total.load(Ordering::Relaxed);
        (self.read.load(Ordering::Relaxed).min(total), total)
    }
}

/// A database file that counts the bytes read from it.
#[derive(Debug)]
struct Counted(File, Arc<Progress>);

impl ReadAt for Counted {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.1.read.fetch_add(buffer.len() as u64, Ordering::Relaxed);
        self.0.fill_at(buffer, offset)
    }
}

/// The Go etcd cannot start on the directory while this exists.
pub(crate) struct Source {
    pub(crate) contents: Contents,
    pub(crate) log: GoLog,
    pub(crate) members: GoMembers,
    snapshot: Option<GoSnapshot>,
    /// Term and index of the last entry that the database reflects.
    applied: (u64, u64),
}

impl Source {
    pub(crate) fn read(
        data_dir: &Path,
        wal_dir: Option<&Path>,
        progress: &Arc<Progress>,
    ) -> Result<Self, MigrationError> {
        let file = Counted(lock(&database(data_dir))?, Arc::clone(progress));
        let source = Self::with_database(file, data_dir, wal_dir)?;
        progress.total.store(source.contents.bolt().bytes(), Ordering::Relaxed);
        Ok(source)
    }

    /// Reads a member whose database is `file`, which may be a copy.
    pub(crate) fn with_database(
        file: impl ReadAt,
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<Self, MigrationError> {
        let path = database(data_dir);
        let contents = Contents::read(file, &path, false)?;
        contents.check_is_etcds(&path).map_err(|error| of_backup(&error))?;
        known_schema::check(&contents)?;
        let (term, applied) = contents.applied()?;
        let member_dir = data_dir.join("member");
        let mut log = GoLog::read(wal_dir.unwrap_or(&member_dir.join("wal")), applied)?;
        // Entry 1 adds the first member without changing the database, so it counts as applied.
        let first_term = log.entries.get(&1).map_or(0, |first| first.term);
        let mut applied_id = (term.max(log.applied_term).max(first_term), applied.max(1));
        // What is left of a log that a snapshot from the leader has replaced has lower terms.
        log.entries.retain(|index, entry| *index <= applied || entry.term >= applied_id.0);
        let later = log.entries.range(applied_id.1 + 1..).count() as u64;
        let newest = log.entries.keys().next_back().map_or(0, |index| *index).max(applied_id.1);
        let gap =
            MigrationError::LogGap { data_dir: data_dir.to_path_buf(), applied, last: log.last.1 };
        if newest != applied_id.1 + later || log.marks.iter().any(|(_, index)| *index > applied) {
            return Err(gap);
        }
        let snapshot = GoSnapshot::newest(&member_dir.join("snap"), &log)?;
        let rows = contents.members()?;
        let stored = StoredMembers {
            rows: rows.clone(),
            removed: contents.removed_members()?,
            index: if is_from_3_6_on(&contents)? { applied } else { 0 },
        };
        let members = GoMembers::replay(snapshot.as_ref(), &log, stored)?;
        if log.last.1 < applied {
            // The Go etcd's `backup` leaves entries out. Nobody sends a sole member a snapshot.
            if rows.iter().chain(&members.present()).any(|member| member.id != log.member) {
                return Err(gap);
            }
            applied_id.0 = applied_id.0.max(log.last.0);
        }
        Ok(Self { contents, log, members, snapshot, applied: applied_id })
    }

    /// Whether the database is of a release before 3.5, which stores no term.
    pub(crate) fn is_before_3_5(&self) -> Result<bool, MigrationError> {
        Ok(self.contents.applied()?.0 == 0)
    }

    /// Refuses to count this member as the only one while another source that the Go etcd trusts
    /// lists more: Raft's own voters, and from 3.6 on the database.
    pub(crate) fn check_has_no_others(&self) -> Result<(), MigrationError> {
        let voters = self.snapshot.iter().flat_map(|snapshot| &snapshot.voters);
        let mut listed: Vec<MemberId> = voters.copied().map(MemberId).collect();
        if is_from_3_6_on(&self.contents)? {
            listed.extend(self.contents.members()?.iter().map(|row| row.id));
        }
        let removed = self.members.removed();
        match listed.iter().find(|id| **id != self.log.member && !removed.contains(id)) {
            None => Ok(()),
            Some(other) => Err(MigrationError::NotConvertible(format!(
                "the files in the data directory disagree on whether {other} is a member: if this \
                 member is the only one, start it once with --force-new-cluster; otherwise remove \
                 it from its cluster, and add it again with an empty data directory"
            ))),
        }
    }

    pub(crate) fn v2(&self) -> Result<V2Content, MigrationError> {
        match V2Content::of(self.snapshot.as_ref(), &self.log, &self.members) {
            Err(MigrationError::V2Incomplete { .. }) if is_from_3_6_on(&self.contents)? => {
                Ok(V2Content { has_version: true, ..V2Content::default() })
            }
            content => content,
        }
    }

    /// The entry at which the database stands.
    pub(crate) fn origin(&self) -> RestorePoint {
        let (term, position) = self.applied;
        RestorePoint { term, position, members: self.members.present() }
    }

    /// The origin of a store that is built from this one. No single place has all the members that
    /// have served: that depends on the release, and on when the last `.snap` file was written.
    pub(crate) fn converted_origin(&self) -> Result<Origin, MigrationError> {
        let mut served = self.members.published(&self.log);
        served.extend(self.contents.published_members()?);
        served.extend([self.log.member, MemberId(self.log.state.vote)]);
        let present = self.members.present();
        served.retain(|id| present.iter().any(|member| member.id == *id));
        Ok(Origin::Converted { cluster: self.log.cluster, served })
    }

    /// The entries that the database does not reflect, in order.
    pub(crate) fn later(&self) -> Vec<&Entry> {
        self.log.entries.range(self.applied.1 + 1..).map(|(_, entry)| entry).collect()
    }

    /// The newest index that is known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.applied.1.max(self.log.state.commit)
    }

    /// Whether the log has a change of members that the cluster may yet discard.
    pub(crate) fn is_changing_members(&self) -> bool {
        self.members.accepted.keys().any(|index| *index > self.committed())
    }

    /// Whether the alarm of `etcdctl freeze` is on after the last entry of the log.
    pub(crate) fn is_frozen(&self) -> Result<bool, MigrationError> {
        let stored = self.contents.alarms()?.iter().any(|(member, _)| *member == TAKEOVER);
        Ok(self.later().into_iter().rev().find_map(super::go::entry::freezes).unwrap_or(stored))
    }

    /// The IDs of the member with the name or ID `wanted`; by default those of the directory's own.
    pub(crate) fn identity(&self, wanted: Option<&str>) -> Result<Identity, MigrationError> {
        let is_wanted = |member: &Member| match wanted {
            Some(wanted) => member.name == wanted || member.id.to_string() == wanted,
            None => member.id == self.log.member,
        };
        let Some(member) = self.members.present().into_iter().find(is_wanted) else {
            let name = wanted.map_or_else(|| self.log.member.to_string(), str::to_owned);
            let error = MigrationError::UnknownMember { wanted: name, members: self.names() };
            return Err(if wanted.is_none() { of_backup(&error) } else { error });
        };
        Ok(Identity { member: member.id, cluster: self.log.cluster })
    }

    /// The members' names and IDs, for messages.
    pub(crate) fn names(&self) -> String {
        let name = |member: Member| format!("{} ({})", member.name, member.id);
        self.members.present().into_iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

/// These releases serve no v2 keys, and keep the members in the database. Their `.snap` files hold
/// nothing else, and etcd 3.7 does not read them.
fn is_from_3_6_on(contents: &Contents) -> Result<bool, MigrationError> {
    Ok(contents.storage_version()?.is_some())
}

/// A copy by the Go etcd's `backup` lacks its member, and may lack buckets, until its first start.
fn of_backup(error: &impl fmt::Display) -> MigrationError {
    MigrationError::NotConvertible(format!(
        "{error}; if `etcdctl backup` or `etcdutl backup` created this directory, start the Go \
         etcd on it once with --force-new-cluster, stop it, and try again; if the cluster is still \
         running, remove this member from the cluster instead, and add it again with an empty data \
         directory"
    ))
}
