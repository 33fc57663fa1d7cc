//! The data directory of a stopped member of the Go etcd becomes one of ours: its database, and what its log has
//! beyond that.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use prost::Message;
use rustix::fs::{FlockOperation, flock};
use rustix::io::{Errno, retry_on_intr};

use super::contents::{Contents, database};
use super::error::BackupError;
use super::go_log::{Entry, GoLog};
use super::go_members::GoMembers;
use super::go_snapshot::GoSnapshot;
use super::go_v2::V2Content;
use super::restore::{fill, metadata, open};
use crate::consensus::{Member, Origin};
use crate::proto::etcdserverpb as rpc;
use crate::proto::internal::request::Op;
use crate::proto::internal::{ProposalBatch, Request};
use crate::state::{self, Built, Machine, Payload, StateMetadata};
use crate::storage::new_data_dir::NewDataDir;
use crate::telemetry::metrics::Registry;
use crate::types::identity::Identity;

/// Entries applied at once.
const TOGETHER: usize = 256;

/// The old data directory.
#[derive(Clone, Copy, Debug)]
pub struct Old<'a> {
    /// The directory itself.
    pub data_dir: &'a Path,
    /// The folder of its log, if that lies elsewhere.
    pub wal_dir: Option<&'a Path>,
    /// The member that the new directory is for, by name or id; that of the old one if not given.
    pub member: Option<&'a str>,
    /// Whether keys, users and roles of API version 2 may be left behind.
    pub drop_v2: bool,
}

/// What was taken over.
#[derive(Clone, Debug)]
pub struct Imported {
    /// Whose directory the new one is.
    pub identity: Identity,
    /// All members of the cluster.
    pub members: Vec<Member>,
    /// Term and position of the newest entry.
    pub newest: (u64, u64),
    /// The state.
    pub built: Built,
    /// What [`Old::drop_v2`] left behind.
    pub dropped: V2Content,
}

/// What an entry of the Go etcd asks for. Those fields that change what is stored; `v2` and `range` are there so that
/// older kinds of entries fail to decode, as they do there.
#[derive(Clone, PartialEq, Message)]
struct Asked {
    #[prost(message, optional, tag = "2")]
    v2: Option<Nothing>,
    #[prost(message, optional, tag = "3")]
    range: Option<rpc::RangeRequest>,
    #[prost(message, optional, tag = "4")]
    put: Option<rpc::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<rpc::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<rpc::TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<rpc::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<rpc::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<rpc::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<rpc::AlarmRequest>,
    #[prost(message, optional, tag = "11")]
    lease_checkpoint: Option<rpc::LeaseCheckpointRequest>,
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "1000")]
    auth_enable: Option<rpc::AuthEnableRequest>,
    #[prost(message, optional, tag = "1011")]
    auth_disable: Option<rpc::AuthDisableRequest>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<rpc::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<rpc::AuthUserDeleteRequest>,
    #[prost(message, optional, tag = "1103")]
    user_change_password: Option<rpc::AuthUserChangePasswordRequest>,
    #[prost(message, optional, tag = "1104")]
    user_grant_role: Option<rpc::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1105")]
    user_revoke_role: Option<rpc::AuthUserRevokeRoleRequest>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<rpc::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<rpc::AuthRoleDeleteRequest>,
    #[prost(message, optional, tag = "1203")]
    role_grant_permission: Option<rpc::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "1204")]
    role_revoke_permission: Option<rpc::AuthRoleRevokePermissionRequest>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Nothing {}

/// Who asks.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

/// Fills a new data directory with what an old one holds, which stays as it is.
///
/// # Errors
/// Its server runs, it is damaged, or the new one cannot be written. Nothing is left behind then.
pub fn import(old: Old<'_>, new: NewDataDir, stop: &AtomicBool) -> Result<Imported, BackupError> {
    let path = database(old.data_dir);
    // As long as this is held no server of the Go etcd begins there.
    let _held = lock(&path)?;
    let contents = Contents::open(&path, false)?;
    contents.check_is_etcds(&path)?;
    let (term, applied) = contents.applied()?;
    let member_dir = old.data_dir.join("member");
    let wal = old.wal_dir.map_or_else(|| member_dir.join("wal"), Path::to_path_buf);
    let log = GoLog::read(&wal, applied)?;
    if log.last.1 < applied || log.marks.iter().any(|(_, index)| *index > applied) {
        let (data_dir, last) = (old.data_dir.to_path_buf(), log.last.1);
        return Err(BackupError::Apart { data_dir, applied, last });
    }
    let snapshot = GoSnapshot::newest(&member_dir.join("snap"), &log)?;
    let dropped = V2Content::of(snapshot.as_ref(), &log);
    if !dropped.is_empty() && !old.drop_v2 {
        return Err(BackupError::V2 { data_dir: old.data_dir.to_path_buf(), content: dropped });
    }
    let members = GoMembers::read(snapshot.as_ref(), &contents, &log)?;
    let all = members.present();
    let identity = identity(&log, &all, old.member)?;
    // The first entry of all adds a member and leaves no trace in the database.
    let origin =
        Origin { term: term.max(log.applied_term), position: applied.max(1), members: all };
    let removed = members.removed();
    let metadata = StateMetadata { removed, ..metadata(&contents, &origin)? };
    let mut built = fill(&new, &contents, &metadata, stop)?;
    let later: Vec<&Entry> =
        log.entries.range(origin.position + 1..).map(|(_, entry)| entry).collect();
    let origin = match later.last() {
        Some(last) => Origin { term: last.term, position: last.index, ..origin },
        None => origin,
    };
    if !later.is_empty() {
        built.revision = apply(&new, &later)?;
    }
    origin.begin_log(&new.wal(), log.last.0, identity.member)?;
    new.finish(identity.to_text().as_bytes())?;
    let newest = (origin.term, origin.position);
    Ok(Imported { identity, members: origin.members, newest, built, dropped })
}

/// Whose directory the new one will be.
fn identity(
    log: &GoLog,
    members: &[Member],
    wanted: Option<&str>,
) -> Result<Identity, BackupError> {
    let is_wanted = |member: &&Member| match wanted {
        Some(wanted) => member.name == wanted || member.id.to_string() == wanted,
        None => member.id == log.member,
    };
    let names = || {
        let names = members.iter().map(|member| format!("{} ({})", member.name, member.id));
        names.collect::<Vec<_>>().join(", ")
    };
    let Some(member) = members.iter().find(is_wanted) else {
        let wanted = wanted.map_or_else(|| log.member.to_string(), str::to_owned);
        return Err(BackupError::NotAmong { wanted, members: names() });
    };
    if wanted.is_none() && members.len() > 1 {
        return Err(BackupError::OfSeveral { members: names(), newest: log.last });
    }
    Ok(Identity { member: member.id, cluster: log.cluster })
}

/// Applies what the log has beyond the database. Tells the revision it led to.
fn apply(new: &NewDataDir, entries: &[&Entry]) -> Result<i64, BackupError> {
    let engine = open(new)?;
    // What was refused for lack of space left its traces in the log as alarms.
    let options = state::Options { quota: -1, ..state::Options::default() };
    let (mut machine, reader) = Machine::open(engine, &options, &Registry::new())?;
    for some in entries.chunks(TOGETHER) {
        let some = some.iter().map(|entry| state::Entry {
            log_id: Origin { term: entry.term, position: entry.index, members: Vec::new() }
                .log_id(),
            index: entry.index,
            payload: payload(entry),
        });
        machine.apply(some.collect())?;
    }
    let revision = reader.revision();
    drop(reader);
    machine.close()?;
    Ok(revision)
}

/// The entry as ours has it. What changes members is in the membership already, and what members publish of
/// themselves they publish again.
pub(super) fn payload(entry: &Entry) -> Payload {
    if entry.is_change_of_members() || entry.data.is_empty() {
        return Payload::Blank;
    }
    let Ok(asked) = Asked::decode(entry.data.clone()) else { return Payload::Blank };
    let Header { username: user, auth_revision } = asked.header.clone().unwrap_or_default();
    match op(asked) {
        Some(op) => {
            let request = Request { op: Some(op), user, auth_revision, internal: false };
            let batch = ProposalBatch { origin: 0, id: 0, requests: vec![request] };
            Payload::Batch(Arc::new(batch))
        }
        None => Payload::Blank,
    }
}

fn op(asked: Asked) -> Option<Op> {
    let keys = asked.put.map(Op::Put).or(asked.delete_range.map(Op::DeleteRange));
    let keys = keys.or(asked.txn.map(Op::Txn)).or(asked.compaction.map(Op::Compaction));
    let leases = asked.lease_grant.map(Op::LeaseGrant).or(asked.lease_revoke.map(Op::LeaseRevoke));
    let leases = leases.or(asked.lease_checkpoint.map(Op::LeaseCheckpoint));
    let users = asked.user_add.map(Op::UserAdd).or(asked.user_delete.map(Op::UserDelete));
    let users = users.or(asked.user_change_password.map(Op::UserChangePassword));
    let users = users.or(asked.user_grant_role.map(Op::UserGrantRole));
    let users = users.or(asked.user_revoke_role.map(Op::UserRevokeRole));
    let roles = asked.role_add.map(Op::RoleAdd).or(asked.role_delete.map(Op::RoleDelete));
    let roles = roles.or(asked.role_grant_permission.map(Op::RoleGrantPermission));
    let roles = roles.or(asked.role_revoke_permission.map(Op::RoleRevokePermission));
    let auth = asked.auth_enable.map(Op::AuthEnable).or(asked.auth_disable.map(Op::AuthDisable));
    keys.or(leases).or(asked.alarm.map(Op::Alarm)).or(auth).or(users).or(roles)
}

/// Takes the lock that a running server holds on its database.
fn lock(path: &Path) -> Result<File, BackupError> {
    let open = |source| BackupError::Open { what: "open", path: path.to_path_buf(), source };
    let file = File::open(path).map_err(open)?;
    match retry_on_intr(|| flock(&file, FlockOperation::NonBlockingLockShared)) {
        Ok(()) => Ok(file),
        Err(Errno::WOULDBLOCK) => {
            let inode = file.metadata().map_err(open)?.ino();
            Err(BackupError::Running { path: path.to_path_buf(), process: holder(inode) })
        }
        Err(error) => Err(open(error.into())),
    }
}

/// The process that holds a lock on a file, as far as `/proc/locks` shows it.
fn holder(inode: u64) -> String {
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    let process = locks.lines().find_map(|line| {
        // NUMBER: FLOCK ADVISORY WRITE PROCESS MAJOR:MINOR:INODE START END
        let mut words = line.split_whitespace().skip(4);
        let (process, file) = (words.next()?, words.next()?);
        let same = file.rsplit(':').next()? == inode.to_string();
        same.then(|| process.parse::<u32>().ok()).flatten()
    });
    let Some(process) = process else { return "a process that this user cannot see".to_owned() };
    let name = fs::read_to_string(PathBuf::from(format!("/proc/{process}/comm")));
    format!("{} (process {process})", name.unwrap_or_default().trim_end())
}
