//! Decides on a repair from what this machine and the other members know, for `etcd rejoin`,
//! `--auto-rejoin` and pods.

use super::contents::Store;
use super::facts::Facts;
use super::meeting::{Conflict, Party};
use super::peers::{ListedMember, Standing, Survey};
use super::record::Exclusion;
use super::refusal::Obstacle;
use super::repair::{Cause, Contact, Entry, Repair};
use crate::history::History;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_base::types::url::Url;

type View<'a> = &'a (Url, Standing);

/// What this machine needs in order to take part in its cluster.
pub fn diagnose(facts: &Facts, survey: &Survey<Standing>) -> Result<Repair, Obstacle> {
    let store = facts.contents.store();
    // A member that has its store writes the member file anew.
    if store.is_none() {
        facts.checked_member_file()?;
    }
    // This member may itself respond, at an address other than the one that it advertises.
    let others = survey.views.iter().filter(|(_, it)| !store.is_some_and(|own| is_of(own, it)));
    let views = of_one_history(facts, others.collect())?;
    let Some((url, standing)) = views.first() else {
        return without_others(facts, survey.reasons());
    };
    let cluster = standing.cluster;
    let history = standing.lineage.history.id();
    let contact = Contact { url: url.clone(), cluster, history };
    let Some(cause) = cause(facts, standing) else {
        return of_accepted_store(facts, standing, &views, contact);
    };
    let has_started = |member: &&ListedMember| {
        standing.has_started(member) || facts.former_ids().any(|own| own.0 == member.id)
    };
    let here = standing.members.iter().find(|member| member.has_urls(&facts.flags.peer_urls));
    let entry = match here.filter(|member| !has_started(member)) {
        Some(new) if !facts.contents.has_log() && !needs_promotion(facts, standing, new) => {
            let member = MemberId(new.id);
            return Ok(Repair::Expected { member, url: contact.url, cluster: standing.listed() });
        }
        Some(new) => Entry::Listed { id: MemberId(new.id), is_learner: new.is_learner },
        None => entry(facts, old_self(facts, standing).or(here), &views)?,
    };
    // A member with a damaged store may still run, and be part of that quorum.
    let is_needed = |store: &Store| !is_dispensable(store.identity.member, standing, &views);
    if !standing.has_quorum || cause == Cause::Damaged && store.is_some_and(is_needed) {
        return Err(Obstacle::NoQuorum);
    }
    Ok(Repair::Rejoin { contact, cause, entry })
}

fn of_accepted_store(
    facts: &Facts,
    standing: &Standing,
    views: &[View<'_>],
    contact: Contact,
) -> Result<Repair, Obstacle> {
    let own = facts.contents.store().and_then(|store| standing.get(store.identity.member));
    let Some(own) = own.filter(|_| standing.has_quorum) else {
        return Ok(Repair::Unchecked(
            "the other members have no quorum without this member".into(),
        ));
    };
    let id = MemberId(own.id);
    match facts.moved_from(own) {
        // The others must change the membership alone, once this one has stopped.
        Some(moved) if !own.is_learner && !is_dispensable(id, standing, views) => {
            Err(Obstacle::NeededForQuorum { command: moved.command.clone() })
        }
        Some(moved) => Ok(Repair::Move { contact, id, peer_urls: moved.present.clone() }),
        None if facts.flags.standby && !own.is_learner => {
            let repair =
                Repair::Rejoin { contact, cause: Cause::Demoted, entry: Entry::Standby(Some(id)) };
            is_dispensable(id, standing, views).then_some(repair).ok_or(Obstacle::NeededAsVoter)
        }
        None if needs_promotion(facts, standing, own) => Ok(Repair::Promote { contact, id }),
        None => Ok(Repair::Nothing),
    }
}

fn needs_promotion(facts: &Facts, standing: &Standing, own: &ListedMember) -> bool {
    standing.is_stranded(own) && !facts.flags.standby
}

/// Whether the other members that respond are a quorum.
fn is_dispensable(own: MemberId, standing: &Standing, views: &[View<'_>]) -> bool {
    standing.has_majority_without(own, |id| views.iter().any(|(_, view)| view.member == id))
}

impl Store {
    /// The state is not opened, so a store with data is taken to have published.
    pub(super) fn party(&self) -> Party<'_> {
        Party {
            member: self.identity.member,
            lineage: &self.lineage,
            origin: self.origin.as_ref(),
            has_published: self.lineage.history != History::Blank,
            saw_other_publish: false,
        }
    }
}

impl Standing {
    pub(super) fn party_facing(&self, other: MemberId) -> Party<'_> {
        Party {
            member: MemberId(self.member),
            lineage: &self.lineage,
            origin: self.origin.as_ref(),
            has_published: false,
            saw_other_publish: self.has_published(other),
        }
    }
}

/// Whether a standing comes from the member that runs on this store. A lost store does not run,
/// but the store that it is a copy of may.
fn is_of(store: &Store, standing: &Standing) -> bool {
    let id = store.identity.member;
    !store.is_lost
        && standing.member == id.0
        && standing.lineage.incarnations.get(&id) == store.lineage.incarnations.get(&id)
}

/// The views of the cluster and the history that this machine is to belong to, the best first.
fn of_one_history<'a>(facts: &Facts, mut views: Vec<View<'a>>) -> Result<Vec<View<'a>>, Obstacle> {
    let history = |view: &View<'_>| view.1.lineage.history;
    let record = facts.pod.as_ref().and_then(|pod| pod.record.as_ref().ok());
    // A pod that has started without the API may run with a history that the cluster has left.
    if let Some(recorded) = record.and_then(|record| record.history) {
        views.retain(|view| !history(view).differs_from(History::Named(recorded)));
    }
    let all = views.clone();
    views.retain(|view| !all.iter().any(|(_, other)| other.replaces(history(view))));
    views.sort_by_key(|view| (!view.1.has_quorum, history(view) == History::Blank));
    let Some((url, first)) = views.first().copied() else { return Ok(views) };
    let data = facts.contents.data();
    let file = facts.remembered();
    let identity = file.map(|file| file.identity).or(data.map(|store| store.identity));
    if let Some(own) = identity.map(|identity| identity.cluster) {
        views.retain(|(_, standing)| standing.cluster == own.0);
        if views.is_empty() {
            let url = url.to_string();
            let found = ClusterId(first.cluster);
            return Err(Obstacle::OtherCluster { url, found, own });
        }
    }
    let stored = data.and_then(|store| store.lineage.history.id());
    let own = stored.or(file.and_then(|file| file.history));
    let own = own.map_or(History::Unnamed, History::Named);
    if own.id().is_some() && views.iter().any(|view| history(view) == own) {
        views.retain(|view| !history(view).differs_from(own));
    }
    let Some(best) = views.first().copied() else { return Ok(views) };
    let agrees = |view: &View<'_>| {
        view.1.cluster == best.1.cluster && !history(view).differs_from(history(&best))
    };
    if let Some((other, _)) =
        views.iter().find(|view| !agrees(view) && history(view).id().is_some())
    {
        return Err(Obstacle::Ambiguous { one: best.0.to_string(), other: other.to_string() });
    }
    views.retain(agrees);
    let is_foreign =
        history(&best).differs_from(own) || cause(facts, &best.1) == Some(Cause::OtherHistory);
    // A history that has removed this machine continues its own, as after `--force-new-cluster`.
    let has_removed = facts.former_ids().any(|id| best.1.removed.contains(&id.0));
    let configured = record.map_or(facts.flags.initial_size, |record| record.replicas as usize);
    let size = file.map_or(configured, |file| file.size);
    let mut holders: Vec<u64> = views.iter().map(|(_, standing)| standing.member).collect();
    holders.sort_unstable();
    holders.dedup();
    if is_foreign && !has_removed && !best.1.replaces(own) && 2 * holders.len() <= size {
        return Err(Obstacle::OtherHistory { url: best.0.to_string() });
    }
    Ok(views)
}

/// The outcome when no other member has responded; `reasons` is `None` if none is known.
fn without_others(facts: &Facts, reasons: Option<String>) -> Result<Repair, Obstacle> {
    if facts.contents.damage().is_some() {
        return Err(
            reasons.map_or(Obstacle::DamagedAlone, |reasons| Obstacle::Unreachable { reasons })
        );
    }
    let can_start = facts.contents.store().is_some_and(|store| !store.is_lost);
    match (can_start, reasons, facts.remembered().filter(|file| file.others == 0)) {
        (true, None, Some(_)) => Ok(Repair::Nothing),
        (true, None, None) => Ok(Repair::Unchecked(
            "no other member is known; list the members in --initial-cluster".to_owned(),
        )),
        (true, Some(reasons), _) => Ok(Repair::Unchecked(reasons)),
        (false, None, Some(file)) => Err(file.only_member().into()),
        (false, None, None) => Err(Obstacle::NoOthers),
        (false, Some(reasons), _) => Err(Obstacle::Unreachable { reasons }),
    }
}

/// Why the cluster does not accept this machine's store, if it does not.
fn cause(facts: &Facts, standing: &Standing) -> Option<Cause> {
    let Some(store) = facts.contents.store() else { return Some(Cause::NoStore) };
    let id = store.identity.member;
    let has_data = facts.contents.data().is_some();
    let peer = standing.party_facing(id);
    let conflict = store.party().conflict_with(peer);
    let is_removed = standing.removed.contains(&id.0);
    let is_foreign = store.identity.cluster.0 != standing.cluster
        || store.party().has_other_data_than(peer)
        || conflict == Some(Conflict::OtherHistory) && !is_removed;
    let verdicts = [Conflict::LostData(id), Conflict::Suspected(id)];
    let has_lost = store.is_lost || conflict.is_some_and(|found| verdicts.contains(&found));
    if !has_data {
        (is_foreign || has_lost || standing.get(id).is_none()).then_some(Cause::NoStore)
    } else if is_foreign {
        Some(Cause::OtherHistory)
    } else if is_removed {
        Some(Cause::Removed)
    } else if standing.has_quorum && standing.get(id).is_none() {
        // The cluster has forgotten that it added this member, so it may lack its writes too.
        Some(Cause::OtherHistory)
    } else if store.damage.is_some() {
        Some(Cause::Damaged)
    } else if store.exclusion == Some(Exclusion::Differs) {
        Some(Cause::Differs)
    } else {
        has_lost.then_some(Cause::LostData)
    }
}

/// The listed member that this machine was, by its ID or else by its name.
fn old_self<'a>(facts: &Facts, standing: &'a Standing) -> Option<&'a ListedMember> {
    let mut named = standing.members.iter().filter(|member| member.name == facts.flags.name);
    let named = named.next().filter(|_| named.next().is_none());
    facts.former_ids().find_map(|id| standing.get(id)).or(named)
}

fn entry(facts: &Facts, old: Option<&ListedMember>, views: &[View<'_>]) -> Result<Entry, Obstacle> {
    let Some(old) = old else {
        return Ok(if facts.flags.standby { Entry::Standby(None) } else { Entry::Add });
    };
    let id = MemberId(old.id);
    if let Some((url, _)) = views.iter().find(|(_, standing)| standing.member == old.id) {
        return Err(Obstacle::StillResponds { id, url: url.to_string() });
    }
    if facts.flags.standby {
        return Ok(Entry::Standby(Some(id)));
    }
    Ok(if old.is_learner { Entry::ReplaceLearner(id) } else { Entry::ReplaceVoter(id) })
}

#[cfg(test)]
mod tests;
