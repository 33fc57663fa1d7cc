//! Converts the data directory of a stopped Go etcd member into one of ours: its database, plus the
//! WAL entries not yet applied to it.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use super::carried::Carried;
use super::go::directory::lock;
use super::go::entry::payload;
use super::go::log::{Entry, GoLog};
use super::go::members::GoMembers;
use super::go::snapshot::GoSnapshot;
use super::go::v2::V2Content;
use super::go::v2_writes;
use crate::backup::BackupError;
use crate::backup::appender::Appender;
use crate::backup::contents::{Contents, database};
use crate::backup::known_schema;
use crate::backup::restore::{fill, metadata, open};
use crate::backup::status::live_keys;
use crate::consensus::{Member, RestorePoint};
use crate::export::schema::TAKEOVER;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::proto::internal::request::Op;
use crate::proto::load::Limit;
use crate::state::{self, Built, Machine, StateMetadata};
use crate::storage::new_data_dir::NewDataDir;
use crate::telemetry::metrics::Registry;
use crate::types::identity::Identity;

/// Number of WAL entries applied per batch.
const BATCH_ENTRIES: usize = 256;

/// The source of an import, and what to drop from it.
#[derive(Clone, Copy, Debug)]
pub struct Old<'a> {
    pub data_dir: &'a Path,
    /// The WAL directory, if it is outside the data directory.
    pub wal_dir: Option<&'a Path>,
    /// Name or ID of the member that the new directory is for; by default the old directory's
    /// member.
    pub member: Option<&'a str>,
    /// Whether keys, users and roles of API version 2 are left behind.
    pub drop_v2: bool,
    /// Whether v2 users and roles may be dropped while v2 keys are imported.
    pub drop_v2_auth: bool,
}

#[derive(Clone, Debug)]
pub struct Imported {
    /// The member and cluster ID of the data directory that the import created.
    pub identity: Identity,
    pub members: Vec<Member>,
    /// Term and index of the newest imported log entry.
    pub newest: (u64, u64),
    pub built: Built,
    pub carried: Carried,
    /// The v2 data not imported because of [`Old::drop_v2`] or [`Old::drop_v2_auth`].
    pub dropped: V2Content,
}

/// Fills a new data directory from a Go etcd's, which is only read. Leaves nothing behind on
/// failure.
pub fn import(old: Old<'_>, new: NewDataDir, stop: &AtomicBool) -> Result<Imported, BackupError> {
    let path = database(old.data_dir);
    // Holding the lock keeps the Go etcd from starting during the import.
    let _held = lock(&path)?;
    let contents = Contents::open(&path, false)?;
    contents.check_is_etcds(&path)?;
    known_schema::check(&contents)?;
    let (term, applied) = contents.applied()?;
    let member_dir = old.data_dir.join("member");
    let wal = old.wal_dir.map_or_else(|| member_dir.join("wal"), Path::to_path_buf);
    let log = GoLog::read(&wal, applied)?;
    if log.last.1 < applied || log.marks.iter().any(|(_, index)| *index > applied) {
        let (data_dir, last) = (old.data_dir.to_path_buf(), log.last.1);
        return Err(BackupError::LogGap { data_dir, applied, last });
    }
    let snapshot = GoSnapshot::newest(&member_dir.join("snap"), &log)?;
    let (rows, removed) = (contents.members()?, contents.removed_members()?);
    let members = GoMembers::replay(snapshot.as_ref(), &log, rows, &removed)?;
    let (v2, dropped) = split_v2(old, V2Content::of(snapshot.as_ref(), &log, &members))?;
    let all = members.present();
    let identity = identity(&log, &all, old.member)?;
    // Entry 1 adds the first member without changing the database, so it always counts as applied.
    let mut origin =
        RestorePoint { term: term.max(log.applied_term), position: applied.max(1), members: all };
    let removed = members.removed();
    let mut metadata = StateMetadata { removed, ..metadata(&contents, &origin)? };
    // The Go etcd keeps the limits of a restored snapshot, but its log must be applied without them.
    let limits = std::mem::take(&mut metadata.limits);
    let mut built = fill(&new, &contents, &metadata, stop)?;
    let later: Vec<&Entry> =
        log.entries.range(origin.position + 1..).map(|(_, entry)| entry).collect();
    let is_frozen = metadata.alarms.iter().any(|(member, _)| *member == TAKEOVER);
    let carried;
    if later.is_empty() && !v2.is_used && !is_frozen && limits.is_empty() {
        carried = Carried::of(&metadata, live_keys(&contents)?);
    } else {
        (built.revision, carried) = complete(&new, &later, &v2, limits, &mut origin)?;
    }
    origin.begin_log(&new, log.last.0, identity.member)?;
    new.finish(identity.to_text().as_bytes())?;
    let newest = (origin.term, origin.position);
    Ok(Imported { identity, members: origin.members, newest, built, carried, dropped })
}

/// Splits the v2 store into the part to import and the part to drop.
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
        Ok(content) => Err(BackupError::V2Auth(content.auth.to_string())),
        Err(error) => Err(error),
    }
}

/// Chooses the member whose identity the imported data directory gets.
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
        return Err(BackupError::UnknownMember { wanted, members: names() });
    };
    if wanted.is_none() && members.len() > 1 {
        return Err(BackupError::NameRequired { members: names(), newest: log.last });
    }
    Ok(Identity { member: member.id, cluster: log.cluster })
}

/// Applies the WAL entries beyond the database, writes the v2 nodes and the limits, and clears the
/// alarm of `etcdctl freeze`. Advances `origin` to the last entry; returns the revision and object
/// counts.
fn complete(
    new: &NewDataDir,
    entries: &[&Entry],
    v2: &V2Content,
    limits: Vec<Limit>,
    origin: &mut RestorePoint,
) -> Result<(i64, Carried), BackupError> {
    let engine = open(new)?;
    // Disable the quota: the WAL's own alarm entries reproduce which writes were refused.
    let options = state::Options { quota: -1, ..state::Options::default() };
    let (mut machine, reader) = Machine::open(engine, &options, &Registry::new())?;
    for some in entries.chunks(BATCH_ENTRIES) {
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
    // Clear the alarms that would refuse the import's writes of v2 nodes. The alarm of `etcdctl
    // freeze` had to stay during the WAL replay, to refuse the entries logged after it.
    let mut alarms = reader.alarms().list(AlarmType::None);
    alarms.retain(|alarm| v2.is_used || alarm.member_id == TAKEOVER);
    let mut appender = Appender { machine: &mut machine, last: origin };
    appender.append(alarm_ops(&alarms, AlarmAction::Deactivate))?;
    v2_writes::write(v2, &reader, &mut appender)?;
    alarms.retain(|alarm| alarm.member_id != TAKEOVER);
    appender.append(alarm_ops(&alarms, AlarmAction::Activate))?;
    appender.append(limits.into_iter().map(Op::LimitSet).collect())?;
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
