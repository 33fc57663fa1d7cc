//! Whether a member whose store is gone may begin a new one under the same ID.
//!
//! A member that has served never may while its cluster lives: it would catch up through old
//! memberships in which it votes. Any other member may, once the other voters show that no vote and
//! no entry depends on the former store. A stored refusal ends by the same rule.

use std::ops::ControlFlow::Continue;

use super::contents::Store;
use super::decide::{Rule, known};
use super::facts::Facts;
use super::incarnation::supersedes;
use super::peers::{ListedMember, Standing, Starting, Survey};
use super::record::Witness;
use super::refusal::{JoinError, Refusal};
use super::step::{Note, Step, Wait};
use crate::history::History;
use etcd_base::types::identity::Identity;

/// What the other members say of a former store.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Dispensable,
    /// The member has served or was removed, or no other member can be asked.
    Refused,
    /// All have responded, and no member with data knows this ID. So nothing depends on the former
    /// store, but a new one under that ID would never be called.
    Unlisted,
    Undecided(Wait),
}

/// Passes a step that begins a store, unless the member had another one that may still count.
pub(super) fn guard(facts: &Facts, mut step: Step) -> Rule<Step> {
    let is_bootstrap = matches!(step, Step::Bootstrap { .. });
    let (identity, witness, refusal) = match &mut step {
        Step::Bootstrap { identity, witness } => {
            (*identity, witness, Refusal::AlreadyBootstrapped(*identity))
        }
        Step::Join { member, cluster, .. } => {
            let identity = Identity { member: *member, cluster: cluster.id };
            (identity, &mut cluster.witness, JoinError::LostData(identity).into())
        }
        _ => return Continue(step),
    };
    // Such a store has lost nothing, and ends with its own reason when it is resumed.
    if facts.contents.store().is_some_and(|store| store.identity == identity && is_excluded(store))
    {
        return Continue(Step::Resume(Note::None));
    }
    // A founder that has rejoined under another ID would bootstrap under its first ID.
    let lost = facts.contents.lost().filter(|it| it.cluster == identity.cluster && *it != identity);
    if let Some(lost) = lost.filter(|_| is_bootstrap) {
        match judge(facts, lost)? {
            Verdict::Dispensable | Verdict::Unlisted => {}
            Verdict::Refused => return Continue(Step::Refuse(JoinError::LostData(lost).into())),
            Verdict::Undecided(wait) => return Continue(Step::Wait(wait)),
        }
    }
    let former = former_incarnation(facts, identity, witness.as_ref());
    if former.is_none() && facts.contents.lost() != Some(identity) {
        return Continue(step);
    }
    // The verdict relies on the standings, so the new store must know what they show of data.
    let standings = facts.standings.iter().flat_map(|survey| fellows(survey, identity));
    let witnesses = standings.filter_map(|it| it.listed().witness_for(identity.member));
    *witness = witnesses.chain(witness.take()).max_by_key(Witness::weight);
    // `HistoryRecord::at_start` derives the new incarnation from the witness.
    if let Some((witness, former)) = witness.as_mut().zip(former) {
        witness.lineage.incarnations.insert(identity.member, former);
    }
    Continue(match judge(facts, identity)? {
        Verdict::Dispensable => step,
        Verdict::Refused | Verdict::Unlisted => Step::Refuse(refusal),
        Verdict::Undecided(wait) => Step::Wait(wait),
    })
}

/// The newest incarnation of another store that a member knows under this ID.
fn former_incarnation(facts: &Facts, own: Identity, witness: Option<&Witness>) -> Option<u64> {
    let lists = facts.lists.iter().flat_map(|lists| &lists.views);
    let listed = lists
        .filter(|(_, it)| it.id == own.cluster && it.get(own.member).is_some())
        .flat_map(|(_, it)| &it.witness);
    let standings = facts
        .standings
        .iter()
        .flat_map(|survey| fellows(survey, own))
        .filter(|it| it.get(own.member).is_some());
    let lineages = witness.into_iter().chain(listed).map(|witness| &witness.lineage);
    let newest = lineages
        .chain(standings.map(|standing| &standing.lineage))
        .filter_map(|lineage| lineage.incarnations.get(&own.member).copied())
        .reduce(|kept, other| if supersedes(other, kept) { other } else { kept })?;
    let store = facts.contents.store().filter(|store| store.identity == own && !store.is_lost);
    let present = store.and_then(|store| store.lineage.incarnations.get(&own.member));
    (present != Some(&newest)).then_some(newest)
}

pub(super) fn judge(facts: &Facts, own: Identity) -> Rule<Verdict> {
    let survey = known(facts.standings.as_ref(), Step::SurveyStandings)?;
    let fellows = fellows(survey, own);
    let objects = |it: &Standing| {
        it.member == own.member.0 || it.has_served(own.member) || it.removed.contains(&own.member.0)
    };
    if facts.contents.store().is_some_and(is_excluded)
        || heard(survey, own).next().is_none()
        || fellows.clone().any(objects)
    {
        return Continue(Verdict::Refused);
    }
    // A member that reports a quorum has applied every committed entry.
    let current = fellows.clone().filter(|it| it.has_quorum);
    let has_majority = |view: &Standing| {
        let history = view.lineage.history;
        let is_current =
            |id| current.clone().any(|it| it.member == id && it.lineage.history == history);
        view.get(own.member).is_some() && view.has_majority_without(own.member, is_current)
    };
    // The new store votes for no empty log, so a single member with data is the next leader.
    let mut holders = fellows.filter(|it| it.lineage.history != History::Blank && it.is_voter());
    let is_listed = holders.clone().any(|it| it.get(own.member).is_some());
    let has_one_log = holders.next().is_none_or(|one| holders.all(|it| it.member == one.member));
    let silent = silent(facts, survey, own);
    if current.clone().any(has_majority) || silent.is_empty() && has_one_log {
        return Continue(Verdict::Dispensable);
    }
    if silent.is_empty() && !is_listed {
        return Continue(Verdict::Unlisted);
    }
    Continue(Verdict::Undecided(Wait::FormerStore { identity: own, silent }))
}

impl Facts {
    /// A peer URL of each other member that has served in a cluster in which `own` has. They include
    /// added members, which `--initial-cluster` may lack.
    pub fn peers_with_data(&self, own: Identity) -> Option<Vec<String>> {
        let lists = self.lists.iter().flat_map(|survey| &survey.views).map(|(_, it)| it.clone());
        let standings = self.standings.iter().flat_map(|survey| fellows(survey, own));
        let cluster = lists
            .chain(standings.map(Standing::listed))
            .find(|it| it.get(own.member).is_some_and(|member| it.has_served(member)))?;
        let others =
            cluster.members.iter().filter(|it| it.id != own.member.0 && cluster.has_served(it));
        Some(others.filter_map(|member| member.peer_urls.first().cloned()).collect())
    }
}

fn is_excluded(store: &Store) -> bool {
    store.exclusion.is_some() || store.is_replaced
}

fn fellows(survey: &Survey<Standing>, own: Identity) -> impl Iterator<Item = &Standing> + Clone {
    survey.views.iter().map(|(_, it)| it).filter(move |it| it.cluster == own.cluster.0)
}

/// The peer URLs at which a member has said what it holds. Data under another cluster ID may be a
/// restore of the data in question.
fn heard(survey: &Survey<Standing>, own: Identity) -> impl Iterator<Item = String> {
    let empty = survey.failures.iter().filter(|(_, it)| it.starting == Some(Starting::Empty));
    let running = survey
        .views
        .iter()
        .filter(move |(_, it)| it.cluster == own.cluster.0 || it.lineage.history == History::Blank)
        .map(|(url, _)| url);
    running.chain(empty.map(|(url, _)| url)).map(ToString::to_string)
}

/// The peer URLs of the other voters, and of the former peers, that have not said what they hold.
fn silent(facts: &Facts, survey: &Survey<Standing>, own: Identity) -> Vec<String> {
    let heard: Vec<String> = heard(survey, own).collect();
    let is_silent = |member: &&ListedMember| {
        member.id != own.member.0
            && !member.is_learner
            && fellows(survey, own).all(|it| it.member != member.id)
            && !member.peer_urls.iter().any(|url| heard.contains(url))
    };
    let listed = fellows(survey, own).flat_map(|standing| &standing.members);
    let mut urls: Vec<String> = if listed.clone().any(|member| member.id == own.member.0) {
        listed.filter(is_silent).flat_map(|member| member.peer_urls.clone()).collect()
    } else {
        let failed = survey.failures.iter().map(|(url, _)| url.to_string());
        failed.filter(|url| !heard.contains(url)).collect()
    };
    urls.extend(facts.former_peers.iter().filter(|url| !heard.contains(url)).cloned());
    urls.sort_unstable();
    urls.dedup();
    urls
}
