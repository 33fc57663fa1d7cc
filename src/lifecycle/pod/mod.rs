//! The rules for a pod of a StatefulSet, whose ConfigMap takes the place of the member file.

mod cas;
mod running;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{Break, Continue};

use super::contents::{Contents, Store};
use super::decide::{Intent, Rule, known, mend};
use super::facts::Facts;
use super::peers::Standing;
use super::refusal::Obstacle;
use super::step::{Note, Step, Wait};
use crate::history::{History, HistoryId};
use crate::origin::Origin;
pub use cas::{CaFacts, CaWait, CopyStamp};
use etcd_base::types::url::Url;
pub use running::RunningMember;

#[derive(Clone, Debug)]
pub struct PodFacts {
    pub ordinal: u32,
    /// Whether the pod has once read that the cluster continues with other data.
    pub is_held: bool,
    pub record: Result<ClusterRecord, ApiFailure>,
    pub restore: RestoreProgress,
    /// The ID of a restore that this pod knows to be complete: the requested one, if that is.
    pub restored: Option<String>,
    pub stage: PodStage,
}

/// What a pod has to decide on.
#[derive(Clone, Debug)]
pub enum PodStage {
    /// The Secret of the CAs is empty.
    Cas(CaFacts),
    /// How its member starts.
    Store,
    /// Whether its member, which votes, may serve clients.
    Running(RunningMember),
}

#[derive(Clone, Debug)]
pub struct ApiFailure {
    pub error: String,
    /// Whether the API has never responded to this start, and has had its time.
    pub is_lasting: bool,
}

/// What the StatefulSet and its ConfigMap say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClusterRecord {
    pub replicas: u32,
    /// `None` if no history is known to exist.
    pub history: Option<HistoryId>,
    /// Whether that history has come from a request.
    pub is_recovered: bool,
    pub request: Option<Recovery>,
    /// Whether a requested restore is to wait for no other pod.
    pub forces_restore: bool,
    /// The ordinals of the pods that say that they have no data.
    pub empty: BTreeSet<u32>,
    /// The histories that the other pods report. Pods report only while no history is recorded.
    pub stores: BTreeMap<u32, History>,
    /// The ordinals beyond the replicas whose claims may hold data. Only an empty first pod reads them.
    pub unmounted: BTreeSet<u32>,
    /// Why those claims cannot be read.
    pub claims_error: Option<String>,
    /// Where the logs ended of the pods that have stopped for a recovery; nothing if that is forced.
    pub stopped: BTreeMap<u32, LogEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LogEnd {
    pub history: HistoryId,
    /// Term and index.
    pub last_entry: (u64, u64),
}

/// The data with which the cluster is to continue, in place of what its members have agreed on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Recovery {
    /// The store of the pod with this name.
    Survivor(String),
    /// The restored store with this ID, in the volume of the first pod.
    Restore(String),
}

/// How far the requested restore is on this pod's volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RestoreProgress {
    #[default]
    NotWritten,
    /// The restored store cannot be read, for this reason.
    Unusable(String),
    Written,
    Taken,
}

/// Where the history that a pod starts with comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Its store or the other members; with the recorded history, if that is known.
    Existing(Option<HistoryId>),
    Bootstrapped,
    Recovered(Recovery),
}

/// What a pod waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodWait {
    Api(String),
    OtherSurvivor(String),
    SurvivorIsEmpty,
    RestoreElsewhere(String),
    RestoreNotWritten(String),
    RestoreUnusable(String),
    /// The record may have lost that this restore is complete, and not every volume has denied that.
    RestoreMayRepeat(String),
    Cas(CaWait),
    /// Neither the API nor all other members respond.
    Unconfirmed,
    /// No history is recorded, and these pods may have a later one than `own`.
    Unrecorded {
        own: History,
        pods: Vec<u32>,
    },
    StillRuns(Url),
    NoQuorumOfRecorded {
        recorded: HistoryId,
        own: History,
    },
    /// The cluster that runs has never known this store, and may have begun empty.
    EmptyCluster,
    /// The record was emptied, and a majority of held stores would bring their history back.
    Held,
    Surplus {
        replicas: u32,
    },
    Rejoin(Obstacle),
}

/// Whether a pod is to leave the cluster. A StatefulSet without replicas is only switched off.
pub fn is_surplus(ordinal: u32, replicas: u32) -> bool {
    replicas > 0 && ordinal >= replicas
}

impl ClusterRecord {
    /// Whether no volume has data, and none is known to have had any.
    fn is_unused(&self) -> bool {
        let all_are_empty = (0..self.replicas).all(|ordinal| self.empty.contains(&ordinal));
        self.history.is_none() && self.replicas > 0 && all_are_empty && self.mounts_all_claims()
    }

    fn mounts_all_claims(&self) -> bool {
        self.unmounted.is_empty() && self.claims_error.is_none()
    }

    /// The pods that have not reported what their volumes hold.
    pub fn unreported(&self) -> impl Iterator<Item = u32> {
        (0..self.replicas).filter(|it| !self.empty.contains(it) && !self.stores.contains_key(it))
    }

    /// Whether the requested restore is known not to be a complete one in a replaced record. A pod
    /// that knows better says so before it reports its volume.
    fn is_restore_new(&self) -> bool {
        let all_deny = self.unreported().next().is_none() && self.mounts_all_claims();
        self.history.is_some() || self.forces_restore || all_deny
    }
}

impl PodFacts {
    /// Whether a member that starts on these facts has the cluster's present history, or begins it.
    pub fn starts_current(&self, contents: &Contents) -> bool {
        let is_unnamed = contents.data().is_some_and(|it| it.lineage.history == History::Unnamed);
        self.source() != Source::Existing(None) || self.record.is_ok() && is_unnamed
    }

    pub fn request(&self) -> Option<&Recovery> {
        self.record.as_ref().ok()?.request.as_ref()
    }

    pub fn source(&self) -> Source {
        let Ok(record) = &self.record else { return Source::Existing(None) };
        match (&record.request, record.history) {
            (Some(request), _) => Source::Recovered(request.clone()),
            (None, None) if self.ordinal == 0 && record.is_unused() => Source::Bootstrapped,
            (None, history) => Source::Existing(history),
        }
    }
}

fn wait<T>(reason: PodWait) -> Rule<T> {
    Break(Step::Wait(Wait::Pod(reason)))
}

fn joining(note: Note) -> Rule<Intent> {
    Continue(Intent { only_joins: true, note, ..Intent::default() })
}

/// The rules that come before those for the data directory.
pub(super) fn first_rules(facts: &Facts, pod: &PodFacts) -> Rule<()> {
    match (pod.request(), &pod.stage) {
        (Some(Recovery::Restore(id)), _) if pod.restored.as_ref() == Some(id) => {
            Break(Step::RecordRestored(id.clone()))
        }
        (_, PodStage::Cas(cas)) => Break(cas::next_step(facts, pod, cas)?),
        (_, PodStage::Running(member)) => Break(running::next_step(facts, pod, member)?),
        (Some(Recovery::Restore(_)), PodStage::Store) => report_volume(facts, pod),
        (_, PodStage::Store) => Continue(()),
    }
}

fn report_volume(facts: &Facts, pod: &PodFacts) -> Rule<()> {
    let history = facts.contents.data().map_or(History::Unnamed, |store| store.lineage.history);
    report(pod, facts.contents.holds_data().then_some(history))
}

/// While no history is recorded, each pod says which one it has, if any.
fn report(pod: &PodFacts, own: Option<History>) -> Rule<()> {
    let Ok(record @ ClusterRecord { history: None, .. }) = &pod.record else { return Continue(()) };
    let is_reported = record.empty.contains(&pod.ordinal) == own.is_none()
        && record.stores.get(&pod.ordinal) == own.as_ref();
    if is_reported { Continue(()) } else { Break(own.map_or(Step::RecordEmpty, Step::RecordStore)) }
}

pub(super) fn intent(facts: &Facts, pod: &PodFacts) -> Rule<Intent> {
    let own = facts.contents.intact_data().map(|store| store.lineage.history);
    let record = match &pod.record {
        Ok(record) => record,
        Err(failure) if failure.is_lasting && own.is_some() && !pod.is_held => {
            return joining(Note::WithoutApi(failure.error.clone()));
        }
        Err(failure) => return wait(PodWait::Api(failure.error.clone())),
    };
    match (pod.source(), own) {
        (Source::Recovered(request), _) => return recover(facts, pod, &request),
        (Source::Existing(Some(recorded)), Some(own))
            if own.differs_from(History::Named(recorded)) =>
        {
            return yield_to(facts, pod, recorded, own);
        }
        (Source::Existing(Some(_)), _) => {}
        (_, Some(_)) if pod.is_held => {
            report_volume(facts, pod)?;
            return wait(PodWait::Held);
        }
        // A store beside this pod's own word is that of a bootstrap that was interrupted.
        (Source::Bootstrapped, _) => return Continue(Intent::default()),
        (Source::Existing(None), _) => report_volume(facts, pod)?,
    }
    if is_surplus(pod.ordinal, record.replicas) {
        return match own {
            Some(_) => joining(Note::None),
            None => wait(PodWait::Surplus { replicas: record.replicas }),
        };
    }
    mend(facts)?.map_or_else(|obstacle| wait(PodWait::Rejoin(obstacle)), joining)
}

fn hold(pod: &PodFacts) -> Rule<()> {
    if pod.is_held { Continue(()) } else { Break(Step::Hold) }
}

/// Sets a store of another history aside, once the recorded one has a quorum.
fn yield_to(facts: &Facts, pod: &PodFacts, recorded: HistoryId, own: History) -> Rule<Intent> {
    hold(pod)?;
    let standings = known(facts.standings.as_ref(), Step::SurveyStandings)?;
    let mut others = standings.views.iter().map(|(_, standing)| standing);
    let serving = others.find(|it| it.has_quorum && it.lineage.history == History::Named(recorded));
    let is_recovered = pod.record.as_ref().is_ok_and(|record| record.is_recovered);
    match serving.zip(facts.contents.store()) {
        Some((other, store)) if is_recovered || succeeds(other, store) => Break(Step::SetAside),
        Some(_) => wait(PodWait::EmptyCluster),
        None => wait(PodWait::NoQuorumOfRecorded { recorded, own }),
    }
}

/// Whether another history has come from a restore, or from a member that this store belonged with.
fn succeeds(other: &Standing, store: &Store) -> bool {
    other.origin != Some(Origin::Bootstrapped) || other.removed.contains(&store.identity.member.0)
}

/// Whether the Go etcd's data is converted for a recovery, without waiting for a majority.
pub(super) fn converts_alone(facts: &Facts) -> Rule<bool> {
    match facts.pod.as_ref().and_then(|pod| Some((pod, pod.request()?))) {
        Some((pod, request @ Recovery::Survivor(_))) => {
            Continue(recover(facts, pod, request)?.forces)
        }
        _ => Continue(false),
    }
}

/// Withdraws the request to continue with this pod, if one that has stopped for it has a newer log.
fn refuse_if_behind(facts: &Facts, pod: &PodFacts) -> Rule<()> {
    let own = facts.contents.intact_data().and_then(|store| store.lineage.history.id());
    let stopped = pod.record.iter().flat_map(|record| &record.stopped);
    let others =
        stopped.filter(|(ordinal, end)| **ordinal != pod.ordinal && Some(end.history) == own);
    if let Some((ordinal, end)) = others.max_by_key(|(_, end)| end.last_entry)
        && end.last_entry > *known(facts.last_entry.as_ref(), Step::OpenStore)?
    {
        return Break(Step::RefuseRecovery { ahead: *ordinal });
    }
    Continue(())
}

/// One pod carries out the request, and all others wait meanwhile.
fn recover(facts: &Facts, pod: &PodFacts, request: &Recovery) -> Rule<Intent> {
    hold(pod)?;
    match request {
        Recovery::Survivor(name) if *name != facts.flags.name => {
            return wait(PodWait::OtherSurvivor(name.clone()));
        }
        Recovery::Survivor(_) if !facts.contents.holds_data() => {
            return wait(PodWait::SurvivorIsEmpty);
        }
        Recovery::Restore(id) if pod.ordinal != 0 => {
            return wait(PodWait::RestoreElsewhere(id.clone()));
        }
        _ => {}
    }
    if let Some((url, _)) = known(facts.standings.as_ref(), Step::SurveyStandings)?.views.first() {
        return wait(PodWait::StillRuns(url.clone()));
    }
    let Recovery::Restore(id) = request else {
        refuse_if_behind(facts, pod)?;
        return Continue(Intent { forces: true, only_joins: true, note: Note::None });
    };
    match &pod.restore {
        RestoreProgress::NotWritten => wait(PodWait::RestoreNotWritten(id.clone())),
        RestoreProgress::Unusable(reason) => wait(PodWait::RestoreUnusable(reason.clone())),
        RestoreProgress::Written
            if pod.record.as_ref().is_ok_and(ClusterRecord::is_restore_new) =>
        {
            Break(Step::TakeRestore(id.clone()))
        }
        RestoreProgress::Written => wait(PodWait::RestoreMayRepeat(id.clone())),
        RestoreProgress::Taken => joining(Note::None),
    }
}
