//! What `--force-new-cluster` does to a store whose cluster may still run.
//!
//! A member on which the setting was forgotten must not leave its majority, and a copy of that member
//! must not join it. Both have the same store, so two other facts tell them apart: whether the store
//! is in the directory in which it last ran, and whether the cluster's calls arrive at this process.

use std::ops::ControlFlow::{Break, Continue};

use super::decide::{Rule, known, open_store};
use super::facts::{Facts, OpenStore};
use super::peers::Standing;
use super::refusal::{Doubt, Refusal};
use super::step::Step;
use crate::history::History;
use crate::origin::Origin;
use etcd_base::types::ids::MemberId;

/// The members beside which this one resumes in spite of `--force-new-cluster`; `None` if it forces.
pub(super) fn resumes_beside(facts: &Facts) -> Rule<Option<Vec<MemberId>>> {
    let store = open_store(facts)?;
    let own = store.identity.member;
    // A store that has stopped for a recovery must not be forced again by a forgotten setting.
    let has_given_way = facts.contents.store().is_some_and(|it| it.is_replaced);
    let is_alone = store.members.iter().all(|member| member.id == own.0) && !has_given_way;
    // A store with peer URLs of its own takes nothing from the other members.
    if is_alone || has_moved(facts, store) {
        return Continue(None);
    }
    let standings = known(facts.standings.as_ref(), Step::SurveyStandings)?;
    let standings = standings.views.iter().map(|(_, standing)| standing);
    let fellows: Vec<&Standing> = standings.filter(|it| is_fellow(facts, store, it)).collect();
    let mut serving: Vec<MemberId> = fellows.iter().map(|it| MemberId(it.member)).collect();
    serving.sort_unstable();
    serving.dedup();
    // They may be in the election that this member's restart has caused.
    let voters = store.members.iter().filter(|member| !member.is_learner);
    let responding = voters.clone().filter(|voter| serving.contains(&MemberId(voter.id)));
    if 2 * responding.count() <= voters.count() && fellows.iter().all(|it| !it.has_quorum) {
        return Continue(None);
    }
    // A cluster that has dropped this member, or has replaced its history, does not call it, and
    // would not admit it.
    let is_replaced = fellows.iter().any(|it| is_successor(facts, it));
    if is_replaced || fellows.iter().all(|it| it.get(own).is_none()) {
        return Continue((!facts.is_relocated).then_some(serving));
    }
    let refuse = |doubt| Break(Step::Refuse(Refusal::CopyOrOriginal { member: own, doubt }));
    match (facts.is_relocated, known(facts.is_called.as_ref(), Step::AwaitCall)?) {
        (false, true) => Continue(Some(serving)),
        (true, false) => Continue(None),
        (true, true) => refuse(Doubt::Relocated),
        (false, false) => refuse(Doubt::NotCalled),
    }
}

fn has_moved(facts: &Facts, store: &OpenStore) -> bool {
    let entry = store.members.iter().find(|member| member.id == store.identity.member.0);
    entry.is_some_and(|entry| facts.moved_from(entry).is_some())
}

impl Facts {
    /// The peer URLs of the members that a forced start leaves. `None` for a copy, which has nothing
    /// more to do with them, and for a pod, which follows its ConfigMap.
    pub fn peers_to_leave(&self) -> Option<Vec<String>> {
        let store = self.open.as_ref().filter(|_| self.flags.force_new && self.pod.is_none())?;
        let is_copy = has_moved(self, store) || self.is_called == Some(false);
        let others = store.members.iter().filter(|member| member.id != store.identity.member.0);
        (!is_copy).then(|| others.flat_map(|member| member.peer_urls.clone()).collect())
    }
}

/// Whether `other` is another member that serves this store's history or its successor.
fn is_fellow(facts: &Facts, open: &OpenStore, other: &Standing) -> bool {
    let own = open.identity.member;
    other.cluster == open.identity.cluster.0
        && other.member != own.0
        && other.lineage.history != History::Blank
        && facts.contents.store().map_or_else(
            || other.origin.as_ref().is_none_or(Origin::has_data),
            |store| {
                is_successor(facts, other)
                    || !store.party().has_other_data_than(other.party_facing(own))
            },
        )
}

fn is_successor(facts: &Facts, other: &Standing) -> bool {
    facts.contents.store().is_some_and(|store| store.histories().any(|it| other.replaces(it)))
}
