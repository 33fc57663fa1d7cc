//! The data directory of a stopped member of the Go etcd becomes one of ours: its database, and what its log has
//! beyond that.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use super::appender::Appender;
use super::carried::{Carried, count_keys};
use super::contents::{Contents, database};
use super::error::BackupError;
use super::go_directory::lock;
use super::go_entry::payload;
use super::go_log::{Entry, GoLog};
use super::go_members::GoMembers;
use super::go_snapshot::GoSnapshot;
use super::go_v2::V2Content;
use super::live_migration::TAKEOVER;
use super::restore::{fill, metadata, open};
use super::{go_schema, v2_writes};
use crate::consensus::{Member, Origin};
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::proto::internal::request::Op;
use crate::state::{self, Built, Machine, StateMetadata};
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
    /// Whether keys, users and roles of API version 2 are left behind.
    pub drop_v2: bool,
    /// Whether its users and roles may be left behind, while its keys come along.
    pub drop_v2_auth: bool,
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
    /// What came along.
    pub carried: Carried,
    /// What [`Old::drop_v2`] or [`Old::drop_v2_auth`] left behind.
    pub dropped: V2Content,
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
    go_schema::check(&contents)?;
    let (term, applied) = contents.applied()?;
    let member_dir = old.data_dir.join("member");
    let wal = old.wal_dir.map_or_else(|| member_dir.join("wal"), Path::to_path_buf);
    let log = GoLog::read(&wal, applied)?;
    if log.last.1 < applied || log.marks.iter().any(|(_, index)| *index > applied) {
        let (data_dir, last) = (old.data_dir.to_path_buf(), log.last.1);
        return Err(BackupError::Apart { data_dir, applied, last });
    }
    let snapshot = GoSnapshot::newest(&member_dir.join("snap"), &log)?;
    let (rows, removed) = (contents.members()?, contents.removed_members()?);
    let members = GoMembers::replay(snapshot.as_ref(), &log, rows, &removed)?;
    let (v2, dropped) = split_v2(old, V2Content::of(snapshot.as_ref(), &log, &members))?;
    let all = members.present();
    let identity = identity(&log, &all, old.member)?;
    // The first entry of all adds a member and leaves no trace in the database.
    let mut origin =
        Origin { term: term.max(log.applied_term), position: applied.max(1), members: all };
    let removed = members.removed();
    let metadata = StateMetadata { removed, ..metadata(&contents, &origin)? };
    let mut built = fill(&new, &contents, &metadata, stop)?;
    let later: Vec<&Entry> =
        log.entries.range(origin.position + 1..).map(|(_, entry)| entry).collect();
    let is_frozen = metadata.alarms.iter().any(|(member, _)| *member == TAKEOVER);
    let carried;
    if later.is_empty() && !v2.is_used && !is_frozen {
        carried = Carried::of(&metadata, count_keys(&contents)?);
    } else {
        (built.revision, carried) = complete(&new, &later, &v2, &mut origin)?;
    }
    origin.begin_log(&new.wal(), log.last.0, identity.member)?;
    new.finish(identity.to_text().as_bytes())?;
    let newest = (origin.term, origin.position);
    Ok(Imported { identity, members: origin.members, newest, built, carried, dropped })
}

/// What of version 2 comes along, and what is left behind.
fn split_v2(
    old: Old<'_>,
    content: Result<V2Content, BackupError>,
) -> Result<(V2Content, V2Content), BackupError> {
    match content {
        Ok(content) if old.drop_v2 => Ok((V2Content::default(), content)),
        Err(BackupError::V2Incomplete { .. }) if old.drop_v2 => Ok(Default::default()),
        Ok(content) if content.auth.is_empty() || old.drop_v2_auth => {
            let dropped = V2Content { auth: content.auth, ..V2Content::default() };
            Ok((content, dropped))
        }
        Ok(content) => Err(BackupError::V2Auth(content.auth)),
        Err(error) => Err(error),
    }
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

/// Applies what the log has beyond the database, adds the nodes of version 2, and ends a freeze. Moves `origin` to the
/// last entry, and returns the revision there.
fn complete(
    new: &NewDataDir,
    entries: &[&Entry],
    v2: &V2Content,
    origin: &mut Origin,
) -> Result<(i64, Carried), BackupError> {
    let engine = open(new)?;
    // What was refused for lack of space left its traces in the log as alarms.
    let options = state::Options { quota: -1, ..state::Options::default() };
    let (mut machine, reader) = Machine::open(engine, &options, &Registry::new())?;
    for some in entries.chunks(TOGETHER) {
        let some = some.iter().map(|entry| {
            (origin.term, origin.position) = (entry.term, entry.index);
            let payload = payload(entry).map_err(|why| BackupError::Unknown {
                what: format!("entry {} of the log cannot be read ({why})", entry.index),
            })?;
            Ok(state::Entry { log_id: origin.log_id(), index: entry.index, payload })
        });
        machine.apply(some.collect::<Result<_, BackupError>>()?)?;
    }
    let carried = Carried { v2: v2.counts(), ..Carried::read(&reader) };
    // An alarm would refuse the nodes. That of a freeze was needed until here, to refuse the writes behind it.
    let mut alarms = reader.alarms().list(AlarmType::None);
    alarms.retain(|alarm| v2.is_used || alarm.member_id == TAKEOVER);
    let mut appender = Appender { machine: &mut machine, last: origin };
    appender.append(alarm_ops(&alarms, AlarmAction::Deactivate))?;
    v2_writes::write(v2, &reader, &mut appender)?;
    alarms.retain(|alarm| alarm.member_id != TAKEOVER);
    appender.append(alarm_ops(&alarms, AlarmAction::Activate))?;
    let revision = reader.revision();
    drop(reader);
    machine.close()?;
    Ok((revision, carried))
}

fn alarm_ops(alarms: &[AlarmMember], action: AlarmAction) -> Vec<Op> {
    let request = |&AlarmMember { member_id, alarm }: &AlarmMember| AlarmRequest {
        action: action.into(),
        member_id,
        alarm,
    };
    alarms.iter().map(request).map(Op::Alarm).collect()
}
