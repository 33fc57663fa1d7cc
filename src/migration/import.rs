//! Builds our data directory from that of a stopped Go etcd member: its database, plus the WAL
//! entries not yet applied to it. Both `etcdutl import` and the conversion at start do so.
//!
//! The members of a cluster stop with different logs, whose ends may conflict. So each applies only
//! what it knows to be committed, and keeps the rest unapplied in its log, with the Go etcd's terms
//! and indexes. An election then finds the log that has every acknowledged write.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use xxhash_rust::xxh3::xxh3_64;

use crate::MigrationError;
use crate::carried::Carried;
use crate::go::alarms::cleared_after;
use crate::go::v2::V2Content;
use crate::go::v2_writes;
use crate::replay::{Translated, check_grants, may_fail, rehearse, replay, skip_applied};
use crate::source::Source;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_consensus::{Member, RestorePoint, term_after};
use etcd_lifecycle::HistoryRecord;
use etcd_lifecycle::history::{History, HistoryId, Lineage};
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use etcd_proto::internal::request::Op;
use etcd_proto::load::Limit;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::appender::Appender;
use etcd_snapshot::fill::{fill, metadata, open};
use etcd_snapshot::offline::{self, Purpose};
use etcd_snapshot::schema::TAKEOVER;
use etcd_state::{Reader, StateError, StateMetadata};
use etcd_storage::new_data_dir::NewDataDir;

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
    /// Term and index of the newest applied log entry.
    pub newest: (u64, u64),
    /// The number of later entries, which the members apply once they have agreed on a log.
    pub unapplied: usize,
    /// Whether the member works only with those that have imported the same log.
    pub needs_same_log: bool,
    pub revision: i64,
    pub carried: Carried,
    /// The v2 data not imported because of [`Old::drop_v2`] or [`Old::drop_v2_auth`].
    pub dropped: V2Content,
}

/// How much of the Go etcd's log is applied.
pub(crate) enum Extent {
    /// What is known to be committed.
    Committed,
    /// All of it, followed by entries of our own: for `v2`, for the limits and, with `thaw`, to
    /// clear the alarm of `etcdctl freeze`.
    Whole { v2: V2Content, thaw: bool },
}

/// A data directory that lacks only [`NewDataDir::finish`].
pub(crate) struct Filled {
    /// The newest applied entry.
    pub(crate) origin: RestorePoint,
    pub(crate) unapplied: usize,
    pub(crate) revision: i64,
    pub(crate) carried: Carried,
}

/// A Go etcd's data directory that has been read, and can be imported.
pub struct Import {
    source: Source,
    identity: Identity,
    members: Vec<Member>,
    v2: V2Content,
    dropped: V2Content,
    needs_same_log: bool,
}

impl Import {
    /// Reads and checks the old directory, which is never changed.
    pub fn read(old: Old<'_>) -> Result<Self, MigrationError> {
        let source = Source::read(old.data_dir, old.wal_dir, &Arc::default())?;
        let (v2, dropped) = split_v2(old, source.v2())?;
        let identity = source.identity(old.member)?;
        let members = source.members.present();
        let is_cluster = members.len() > 1;
        if old.member.is_none() && is_cluster {
            return Err(MigrationError::NameRequired { members: source.names() });
        }
        if !is_cluster {
            source.check_has_no_others()?;
        }
        let needs_same_log =
            is_cluster && (v2.is_used || source.is_changing_members() || source.is_frozen()?);
        Ok(Self { source, identity, members, v2, dropped, needs_same_log })
    }

    /// Why the new cluster may lack acknowledged writes, and the remedy. The old directory has the
    /// most advanced log of the members in `compared`.
    ///
    /// Every acknowledged write is in the log of a majority. So it survives if a majority was
    /// compared, or if each member keeps its own log for an election to choose from.
    #[must_use]
    pub fn possible_loss(&self, compared: &BTreeSet<MemberId>) -> Option<String> {
        let owner = self.source.log.member;
        let is_covered = |member: MemberId| member == owner || compared.contains(&member);
        let voters = self.members.iter().filter(|member| !member.is_learner);
        let covered_voters = voters.clone().filter(|voter| is_covered(voter.id)).count();
        let has_majority = 2 * covered_voters > voters.count();
        let keeps_own_log = !self.needs_same_log && is_covered(self.identity.member);
        if self.members.len() <= 1 || has_majority || keeps_own_log {
            return None;
        }
        let remedy = if self.needs_same_log {
            "All members need the same Raft log, so pass the same directories to every import: \
             those of a majority, with --from DIR1,DIR2"
        } else {
            "Import each member's own directory, or pass the directories of a majority with --from \
             DIR1,DIR2"
        };
        Some(format!(
            "member {owner} may have lagged behind the others, and acknowledged writes that only \
             the other members have would not be imported. {remedy}"
        ))
    }

    /// Fills the new data directory. Leaves nothing behind on failure.
    pub fn write(self, new: NewDataDir, stop: &AtomicBool) -> Result<Imported, MigrationError> {
        let Self { source, identity, members, v2, dropped, needs_same_log } = self;
        let mut record = HistoryRecord::filled(identity, source.converted_origin()?);
        if needs_same_log {
            record.lineage = lineage_of(&source, identity, v2.is_used);
        }
        new.set_history(&record)?;
        let is_whole = needs_same_log || members.len() <= 1;
        let extent = if is_whole { Extent::Whole { v2, thaw: true } } else { Extent::Committed };
        let Filled { origin, unapplied, revision, carried } =
            build(&source, &new, identity, &extent, stop, |_| Ok(()))?;
        new.finish(identity.to_text().as_bytes())?;
        let newest = (origin.term, origin.position);
        Ok(Imported {
            identity,
            members,
            newest,
            unapplied,
            needs_same_log,
            revision,
            carried,
            dropped,
        })
    }
}

/// Writes the state and the log of a member. `check` is given the state after the Go etcd's entries.
pub(crate) fn build(
    source: &Source,
    new: &NewDataDir,
    identity: Identity,
    extent: &Extent,
    stop: &AtomicBool,
    check: impl FnOnce(&Reader) -> Result<(), MigrationError>,
) -> Result<Filled, MigrationError> {
    let mut origin = source.origin();
    let contents = &source.contents;
    let (metadata, limits) = state_of(source, extent)?;
    let later = source.later().into_iter().map(Translated::of);
    let mut later = later.collect::<Result<Vec<_>, _>>()?;
    let last = match extent {
        Extent::Committed => source.committed(),
        Extent::Whole { .. } => u64::MAX,
    };
    if source.is_before_3_5()? {
        skip_applied(&mut later, &metadata, last);
    }
    let (applied, tail) = later.split_at(later.partition_point(|entry| entry.index <= last));
    if may_fail(&metadata, &later, tail) {
        let scratch = new.scratch_folder();
        let cipher = new.cipher();
        rehearse(contents, &metadata, source.origin(), &later, &scratch, cipher.as_ref(), stop)?;
    }
    fill(&open(new)?, contents, &metadata, stop).map_err(with_advice)?;
    // Opening the state builds its index, and closing it saves that for the first start.
    let (mut machine, reader) =
        offline::open_machine(open(new)?, Purpose::Replay { checkpoint: new.checkpoint() })?;
    replay(&mut machine, &reader, applied, &mut origin)?;
    check_grants(&reader, tail)?;
    check(&reader)?;
    let mut carried = Carried::read(&reader);
    if let Extent::Whole { v2, thaw } = extent {
        carried.v2 = v2.counts();
        let mut appender = Appender { machine: &mut machine, last: &mut origin };
        append_own_entries(&mut appender, &reader, v2, *thaw, limits)?;
    }
    let revision = reader.revision();
    drop(reader);
    machine.close()?;
    let old_term = source.log.last.0.max(source.log.state.term).max(origin.term);
    // A member that carries on its own log keeps to its terms. One that converts last would
    // otherwise arrive with the highest term, and depose the leader.
    let carries_on = matches!(extent, Extent::Committed) && identity.member == source.log.member;
    let term = if carries_on { old_term.saturating_add(1) } else { term_after(old_term) };
    let entries = tail.iter().map(|entry| (entry.term, entry.batch())).collect();
    origin.begin_log_with(new, term, identity.member, entries)?;
    Ok(Filled { origin, unapplied: tail.len(), revision, carried })
}

/// `etcdctl migrate` leaves gaps between revisions, and so does damage.
fn with_advice(error: SnapshotError) -> MigrationError {
    let SnapshotError::State(StateError::Incomplete(why)) = error else {
        return error.into();
    };
    MigrationError::NotConvertible(format!(
        "{why}: if `etcdctl migrate` has written this database, run `etcdctl compaction REVISION` \
         with the current revision on the Go etcd, and try again; otherwise the database is \
         damaged"
    ))
}

/// The state that the database holds, and the limits that are set only after the replay: the Go
/// etcd keeps those of a restored snapshot, but does not enforce them.
fn state_of(
    source: &Source,
    extent: &Extent,
) -> Result<(StateMetadata, Vec<Limit>), MigrationError> {
    let removed = source.members.removed();
    let mut state = StateMetadata { removed, ..metadata(&source.contents, &source.origin())? };
    if source.is_before_3_5()? {
        let mut alarms = cleared_after(&source.log, source.origin().position);
        alarms.extend(state.alarms);
        state.alarms = alarms.into_iter().collect();
    }
    let limits = match extent {
        Extent::Committed => Vec::new(),
        Extent::Whole { .. } => std::mem::take(&mut state.limits),
    };
    Ok((state, limits))
}

/// A history that members have in common only if they have applied the same log. It names the
/// incarnations too, so that it also conflicts with a member whose history has no ID yet.
fn lineage_of(source: &Source, identity: Identity, has_v2: bool) -> Lineage {
    let hash =
        |words: &[u64]| xxh3_64(&words.iter().flat_map(|it| it.to_be_bytes()).collect::<Vec<_>>());
    let (term, index) = source.log.last;
    let id = hash(&[identity.cluster.0, term, index, has_v2.into()]);
    let members = source.members.present().into_iter();
    let incarnations = members.map(|one| (one.id, hash(&[id, one.id.0]))).collect();
    Lineage { history: History::Named(HistoryId(id)), incarnations }
}

/// Splits the v2 store into the part to import and the part to drop.
fn split_v2(
    old: Old<'_>,
    content: Result<V2Content, MigrationError>,
) -> Result<(V2Content, V2Content), MigrationError> {
    match content {
        Ok(content) if old.drop_v2 => Ok((V2Content::default(), content)),
        Err(MigrationError::V2Incomplete { .. }) if old.drop_v2 => Ok(Default::default()),
        Ok(content) if content.auth.is_empty() || old.drop_v2_auth => {
            let dropped = V2Content { auth: content.auth, ..V2Content::default() };
            Ok((content, dropped))
        }
        Ok(content) => Err(MigrationError::V2Auth(content.auth.to_string())),
        Err(error) => Err(error),
    }
}

/// Writes the v2 nodes and the limits, and with `thaw` clears the alarm of `etcdctl freeze`. That
/// alarm had to stay during the replay, to refuse the entries logged after it.
fn append_own_entries(
    appender: &mut Appender<'_>,
    reader: &Reader,
    v2: &V2Content,
    thaw: bool,
    limits: Vec<Limit>,
) -> Result<(), MigrationError> {
    let ends = |alarm: &AlarmMember| thaw && alarm.member_id == TAKEOVER;
    // Any alarm would refuse the writes of v2 nodes.
    let mut alarms = reader.alarms().list(AlarmType::None);
    alarms.retain(|alarm| v2.is_used || ends(alarm));
    appender.append(alarm_ops(&alarms, AlarmAction::Deactivate))?;
    v2_writes::write(v2, reader, appender)?;
    alarms.retain(|alarm| !ends(alarm));
    appender.append(alarm_ops(&alarms, AlarmAction::Activate))?;
    Ok(appender.append(limits.into_iter().map(Op::LimitSet).collect())?)
}

pub(crate) fn alarm_ops(alarms: &[AlarmMember], action: AlarmAction) -> Vec<Op> {
    let request = |&AlarmMember { member_id, alarm }: &AlarmMember| AlarmRequest {
        action: action.into(),
        member_id,
        alarm,
    };
    alarms.iter().map(request).map(Op::Alarm).collect()
}
