//! The rules for a pod whose member runs. Any other pod could have carried out a recovery while this
//! one did not read the record, so only the record or all of them can confirm its history.

use std::ops::ControlFlow::Continue;

use super::{ClusterRecord, PodFacts, PodWait, report, wait};
use crate::decide::{Rule, known};
use crate::history::{History, HistoryId};
use crate::{Facts, Step};

#[derive(Clone, Debug)]
pub struct RunningMember {
    pub id: u64,
    pub history: History,
    /// The history that a recovery has ended for this one.
    pub previous: Option<HistoryId>,
    /// The IDs of the members that it lists, and the ordinals of their pods.
    pub members: Vec<u64>,
    pub pods: Vec<u32>,
    /// Whether it has followed the record ever since its history was confirmed.
    pub is_current: bool,
    pub has_quorum: bool,
}

pub(super) fn next_step(facts: &Facts, pod: &PodFacts, member: &RunningMember) -> Rule<Step> {
    let own = member.history;
    let Ok(record) = &pod.record else {
        return if all_members_agree(facts, member)? {
            Continue(Step::Serve)
        } else {
            wait(PodWait::Unconfirmed)
        };
    };
    match record.history {
        _ if record.request.is_some() => return Continue(Step::Stop),
        Some(id) if own.differs_from(History::Named(id)) => return Continue(Step::Stop),
        Some(_) => return Continue(Step::Serve),
        None if member.is_current && member.has_quorum => return Continue(Step::RecordHistory),
        None => report(pod, (own != History::Blank).then_some(own))?,
    }
    let pods = pods_in_doubt(record, member);
    // A pod that cannot reach the Kubernetes API reports no store, but its member can confirm it.
    if member.is_current
        || pods.is_empty()
        || pods.iter().all(|it| member.pods.contains(it)) && all_members_agree(facts, member)?
    {
        return Continue(if member.has_quorum { Step::RecordHistory } else { Step::Serve });
    }
    wait(PodWait::Unrecorded { own, pods })
}

/// The pods that may have a later history than this member.
fn pods_in_doubt(record: &ClusterRecord, member: &RunningMember) -> Vec<u32> {
    let is_no_later = |other: &History| {
        other.id().is_none() || *other == member.history || other.id() == member.previous
    };
    let beyond = member.pods.iter().copied().filter(|it| *it >= record.replicas);
    let all = (0..record.replicas).chain(beyond);
    all.filter(|it| !record.empty.contains(it) && !record.stores.get(it).is_some_and(is_no_later))
        .collect()
}

/// Whether every other member runs with this one's history.
fn all_members_agree(facts: &Facts, member: &RunningMember) -> Rule<bool> {
    if member.members == [member.id] {
        return Continue(true);
    }
    let views = &known(facts.standings.as_ref(), Step::SurveyStandings)?.views;
    let listed = views.iter().flat_map(|(_, it)| &it.members).map(|listed| &listed.id);
    let agrees = |id: &u64| {
        *id == member.id
            || views.iter().any(|(_, it)| it.member == *id && it.lineage.history == member.history)
    };
    Continue(member.members.contains(&member.id) && member.members.iter().chain(listed).all(agrees))
}
