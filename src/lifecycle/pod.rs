//! The rules for a pod of a StatefulSet, whose ConfigMap takes the place of the member file.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{Break, Continue};

use super::decide::{Intent, Rule, known, mend};
use super::facts::Facts;
use super::refusal::Obstacle;
use super::step::{Note, Step, Wait};
use crate::types::history::{History, HistoryId};
use crate::types::url::Url;

#[derive(Clone, Debug)]
pub struct PodFacts {
    pub ordinal: u32,
    /// Whether the pod has once read that the cluster goes on with other data.
    pub is_held: bool,
    pub record: Result<ClusterRecord, ApiFailure>,
    pub restore: RestoreProgress,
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
    pub request: Option<Recovery>,
    /// The ordinals of the pods that say that they have no data.
    pub empty: BTreeSet<u32>,
}

/// The data with which the cluster is to go on, in place of what its members have agreed on.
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
    StillRuns(Url),
    NoQuorumOfRecorded {
        recorded: HistoryId,
        own: History,
    },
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

impl PodFacts {
    pub fn source(&self) -> Source {
        let Ok(record) = &self.record else { return Source::Existing(None) };
        let all_are_empty = (0..record.replicas).all(|ordinal| record.empty.contains(&ordinal));
        match (&record.request, record.history) {
            (Some(request), _) => Source::Recovered(request.clone()),
            (None, None) if self.ordinal == 0 && record.replicas > 0 && all_are_empty => {
                Source::Bootstrapped
            }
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
        (_, Some(_)) if pod.is_held => return wait(PodWait::Held),
        // A store beside this pod's own word is that of a bootstrap that was interrupted.
        (Source::Bootstrapped, _) => return Continue(Intent::default()),
        (Source::Existing(None), _) => {
            let is_empty = !facts.contents.holds_data();
            if record.empty.contains(&pod.ordinal) != is_empty {
                return Break(Step::RecordEmpty(is_empty));
            }
        }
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
    if others.any(|other| other.has_quorum && other.lineage.history == History::Named(recorded)) {
        return Break(Step::SetAside);
    }
    wait(PodWait::NoQuorumOfRecorded { recorded, own })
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
        return Continue(Intent { forces: true, only_joins: true, note: Note::None });
    };
    match &pod.restore {
        RestoreProgress::NotWritten => wait(PodWait::RestoreNotWritten(id.clone())),
        RestoreProgress::Unusable(reason) => wait(PodWait::RestoreUnusable(reason.clone())),
        RestoreProgress::Written => Break(Step::TakeRestore(id.clone())),
        RestoreProgress::Taken => joining(Note::None),
    }
}
