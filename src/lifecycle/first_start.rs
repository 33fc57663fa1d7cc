//! Decides whether a machine without data bootstraps or joins. The checks and messages are etcd's.

use std::cmp::Reverse;
use std::ops::ControlFlow::{Break, Continue};

use super::contents::Store;
use super::decide::{Rule, known};
use super::facts::{Facts, Initial, Remembered};
use super::peers::{ListedCluster, Starting, Survey};
use super::record::Witness;
use super::refusal::{JoinError, MemberFileError, Refusal};
use super::step::{Step, Wait};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;

type Lists = Survey<ListedCluster>;

pub(super) fn first_start(facts: &Facts, only_joins: bool) -> Rule<Step> {
    Continue(match facts.checked_member_file() {
        Err(error) => Step::Refuse(error.into()),
        Ok(Some(file)) => return_to_cluster(facts, file, lists(facts)?),
        Ok(None) if only_joins => join(facts, lists(facts)?)?,
        Ok(None) => by_flags(facts)?,
    })
}

fn lists(facts: &Facts) -> Rule<&Lists> {
    known(facts.lists.as_ref(), Step::ListMembers)
}

/// A machine that has been a member never bootstraps. It joins a cluster that expects it under
/// another ID than it had.
fn return_to_cluster(facts: &Facts, file: &Remembered, lists: &Lists) -> Step {
    for (url, cluster) in lists.views.iter().filter(|(_, cluster)| cluster.exists()) {
        let expected = cluster.expected_at(&facts.flags.peer_urls);
        if let Some(member) = expected.filter(|id| *id != file.identity.member) {
            return Step::Join { member, url: url.clone(), cluster: cluster.clone() };
        }
    }
    let knows_nobody = lists.views.is_empty() && lists.failures.is_empty();
    if file.others == 0 && (knows_nobody || !(facts.flags.joins || facts.pod.is_some())) {
        return Step::Refuse(file.only_member().into());
    }
    let reason = match lists.reasons().filter(|_| lists.views.is_empty()) {
        Some(reasons) => format!("no other member is reachable ({reasons})"),
        None => "the cluster has no newly added member with this machine's peer URLs".to_owned(),
    };
    let path = file.path.clone();
    let data_dir = file.data_dir.clone();
    let member = file.identity.member.0;
    Step::Refuse(MemberFileError::NotExpected { path, data_dir, member, reason }.into())
}

fn by_flags(facts: &Facts) -> Rule<Step> {
    let initial = known(facts.initial.as_ref(), Step::ReadInitialCluster)?;
    let lists = lists(facts)?;
    let mut clusters = lists.views.iter().map(|(_, cluster)| cluster);
    let expects =
        |it: &ListedCluster| it.exists() && it.expected_at(&facts.flags.peer_urls).is_some();
    match initial {
        // A cluster that expects this member needs no entry for it in `--initial-cluster`.
        Initial::Unlisted(error) if !clusters.any(expects) => {
            Continue(Step::Refuse(Refusal::Founding(error.clone())))
        }
        Initial::Founder(identity)
            if !has_joined(facts, *identity)
                && !clusters.any(|it| was_replaced(facts, *identity, it)) =>
        {
            Continue(bootstrap(*identity, lists))
        }
        _ => join(facts, lists),
    }
}

/// Whether an earlier start has found a cluster that expects this founder under other IDs.
fn has_joined(facts: &Facts, founder: Identity) -> bool {
    let is_named = |store: &&Store| store.lineage.history.id().is_some();
    facts.contents.store().filter(is_named).is_some_and(|store| store.identity != founder)
}

/// Whether a running cluster has another member than this founder at its peer URLs. The pods of a
/// StatefulSet share their flags, so one that was replaced or added still says `new`.
fn was_replaced(facts: &Facts, founder: Identity, cluster: &ListedCluster) -> bool {
    cluster.member_at(&facts.flags.peer_urls).is_some_and(|member| {
        let is_added = cluster.exists() && (member.is_learner || facts.flags.auto_rejoin);
        member.id != founder.member.0 && (cluster.id == founder.cluster || is_added)
    })
}

/// Silent members are ignored, since founders do not serve before they have bootstrapped. A failed
/// handshake or the error of a proxy says no more than silence.
fn bootstrap(identity: Identity, lists: &Lists) -> Step {
    let clusters = lists.views.iter().map(|(_, cluster)| cluster);
    let had_served = |it: &ListedCluster| it.get(identity.member).is_some_and(|m| it.has_served(m));
    if clusters.clone().any(had_served) {
        return Step::Refuse(Refusal::AlreadyBootstrapped(identity));
    }
    let holder = lists.failures.iter().find(|(_, it)| it.starting == Some(Starting::WithData));
    if let Some((url, _)) = holder.filter(|_| !clusters.clone().any(ListedCluster::exists)) {
        return Step::Wait(Wait::PeerHasData(url.clone()));
    }
    Step::Bootstrap { identity, witness: best_witness(lists, identity) }
}

/// The member with the same cluster ID that knows most of data.
fn best_witness(lists: &Lists, own: Identity) -> Option<Witness> {
    let clusters = lists.views.iter().map(|(_, cluster)| cluster).filter(|it| it.id == own.cluster);
    clusters.filter_map(|it| it.witness_for(own.member)).max_by_key(Witness::weight)
}

fn join(facts: &Facts, lists: &Lists) -> Rule<Step> {
    let refuse = |error: JoinError| Break(Step::Refuse(error.into()));
    let urls = &facts.flags.peer_urls;
    // Some members may lag, or belong to another cluster.
    let rank = |it: &ListedCluster| {
        let weight = Reverse(it.witness.as_ref().map(Witness::weight));
        (it.expected_at(urls).is_none(), it.member_at(urls).is_none(), weight)
    };
    let Some((url, cluster)) = lists.views.iter().min_by_key(|(_, cluster)| rank(cluster)) else {
        return refuse(JoinError::NoResponse);
    };
    if cluster.members.is_empty() {
        return refuse(JoinError::Empty);
    }
    let member = match (cluster.member_at(urls), &facts.matched) {
        (Some(own), _) => MemberId(own.id),
        (None, Some(Ok(id))) => *id,
        (None, Some(Err(error))) => return refuse(error.clone()),
        (None, None) => return Break(Step::MatchUrls(cluster.clone())),
    };
    if cluster.get(member).is_some_and(|own| cluster.has_served(own)) {
        return refuse(JoinError::LostData(Identity { member, cluster: cluster.id }));
    }
    // Founders that wait for each other do not know the ID under which this store has joined a cluster.
    if !cluster.exists() && has_joined(facts, Identity { member, cluster: cluster.id }) {
        return refuse(JoinError::NoResponse);
    }
    let mut cluster = cluster.clone();
    // Founders that wait for each other may not have heard of the data that another member has.
    if !cluster.exists() {
        cluster.witness = best_witness(lists, Identity { member, cluster: cluster.id });
    }
    Continue(Step::Join { member, url: url.clone(), cluster })
}
