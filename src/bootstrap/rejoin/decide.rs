//! Decides on a repair from what this machine and the other members know.

use super::error::RejoinError;
use super::local::{Local, Store};
use super::messages::Standing;
use super::repair::{Cause, Contact, Entry, Repair};
use crate::bootstrap::member_file;
use crate::bootstrap::probe::{ListedMember, Survey};
use crate::config::Config;
use crate::types::history::{Conflict, History, Party};
use crate::types::ids::{ClusterId, MemberId};
use crate::types::url::Url;

type View = (Url, Standing);

#[derive(Debug)]
pub(super) enum Verdict {
    Repair(Repair),
    /// The cluster accepts the store, as the member `own`.
    Member {
        contact: Contact,
        standing: Box<Standing>,
        own: ListedMember,
        /// Whether the other voters that responded are a majority without it.
        is_dispensable: bool,
    },
}

pub(super) fn decide(
    config: &Config,
    local: &Local,
    mut survey: Survey<Standing>,
) -> Result<Verdict, RejoinError> {
    // This member may itself respond, at an address other than the one that it advertises.
    survey
        .views
        .retain(|(_, standing)| !local.store.as_ref().is_some_and(|it| is_of(it, standing)));
    let reasons = survey.reasons();
    let views = of_one_history(config, local, survey.views)?;
    let Some((url, standing)) = views.first() else {
        return without_others(config, local, reasons).map(Verdict::Repair);
    };
    let cluster = standing.cluster;
    let history = standing.lineage.history.id();
    let contact = Contact { url: url.clone(), cluster, history };
    let Some(cause) = cause(local, standing) else {
        let own = local.store.as_ref().and_then(|store| standing.get(store.identity.member));
        let responds = |id: u64| views.iter().any(|(_, view)| view.member == id);
        let others = standing.members.iter().filter(|one| own.is_some_and(|own| own.id != one.id));
        let others = others.filter(|one| !one.is_learner && responds(one.id)).count();
        let is_dispensable = 2 * others > standing.voters();
        return Ok(match own.filter(|_| standing.has_quorum).cloned() {
            Some(own) => Verdict::Member {
                contact,
                standing: Box::new(standing.clone()),
                own,
                is_dispensable,
            },
            None => Verdict::Repair(Repair::Unchecked(
                "the other members have no quorum without it".into(),
            )),
        });
    };
    let urls = &config.member.initial_advertise_peer_urls;
    let has_started = |member: &&ListedMember| {
        let id = MemberId(member.id);
        member.has_served()
            || standing.lineage.incarnations.contains_key(&id)
            || local.ids().any(|own| own == id)
    };
    let here = standing.members.iter().find(|member| member.has_urls(urls));
    let entry = match here.filter(|member| !has_started(member)) {
        Some(new) if !local.has_log && !standing.is_stranded(new) => {
            return Ok(Verdict::Repair(Repair::Expected(MemberId(new.id))));
        }
        Some(new) => Entry::Listed { id: MemberId(new.id), is_learner: new.is_learner },
        None => entry(old_self(config, local, standing).or(here), &views)?,
    };
    if !standing.has_quorum {
        return Err(RejoinError::NoQuorum);
    }
    Ok(Verdict::Repair(Repair::Rejoin { contact, cause, entry }))
}

/// Whether a standing comes from the member that runs on this store.
fn is_of(store: &Store, standing: &Standing) -> bool {
    let id = store.identity.member;
    standing.member == id.0
        && standing.lineage.incarnations.get(&id) == store.lineage.incarnations.get(&id)
}

/// The views of the cluster and the history that this machine is to belong to, the best first.
fn of_one_history(
    config: &Config,
    local: &Local,
    mut views: Vec<View>,
) -> Result<Vec<View>, RejoinError> {
    let history = |view: &View| view.1.lineage.history;
    views.sort_by_key(|view| (!view.1.has_quorum, history(view) == History::Blank));
    let Some((url, first)) = views.first().cloned() else { return Ok(views) };
    if let Some(own) = local.cluster() {
        views.retain(|(_, standing)| standing.cluster == own.0);
        if views.is_empty() {
            let url = url.to_string();
            let found = ClusterId(first.cluster);
            return Err(RejoinError::OtherCluster { url, found, own });
        }
    }
    let own = local.history();
    if own.id().is_some() && views.iter().any(|view| history(view) == own) {
        views.retain(|view| !history(view).differs_from(own));
    }
    let Some(best) = views.first().cloned() else { return Ok(views) };
    let agrees = |view: &View| {
        view.1.cluster == best.1.cluster && !history(view).differs_from(history(&best))
    };
    if let Some((other, _)) =
        views.iter().find(|view| !agrees(view) && history(view).id().is_some())
    {
        return Err(RejoinError::Ambiguous { one: best.0.to_string(), other: other.to_string() });
    }
    views.retain(agrees);
    let is_foreign =
        history(&best).differs_from(own) || cause(local, &best.1) == Some(Cause::OtherHistory);
    // A history that has removed this machine continues its own, as after `--force-new-cluster`.
    let has_removed = local.ids().any(|id| best.1.removed.contains(&id.0));
    let size =
        local.file.as_ref().map_or(config.cluster.initial_members.len(), |it| it.members.len());
    let mut holders: Vec<u64> = views.iter().map(|(_, standing)| standing.member).collect();
    holders.sort_unstable();
    holders.dedup();
    if is_foreign && !has_removed && 2 * holders.len() <= size {
        return Err(RejoinError::OtherHistory { url: best.0.to_string() });
    }
    Ok(views)
}

/// The outcome when no other member has responded; `reasons` is `None` if none is known.
fn without_others(
    config: &Config,
    local: &Local,
    reasons: Option<String>,
) -> Result<Repair, RejoinError> {
    let is_alone = local.file.as_ref().is_some_and(|file| file.others().next().is_none());
    match (local.can_start(), reasons) {
        (true, None) if is_alone => Ok(Repair::Nothing),
        (true, None) => Ok(Repair::Unchecked("no other member is known".to_owned())),
        (true, Some(reasons)) => Ok(Repair::Unchecked(reasons)),
        (false, None) if is_alone => Err(member_file::only_member(config).into()),
        (false, None) => Err(RejoinError::NoOthers),
        (false, Some(reasons)) => Err(RejoinError::Unreachable { reasons }),
    }
}

/// Why the cluster does not accept this machine's store, if it does not.
fn cause(local: &Local, standing: &Standing) -> Option<Cause> {
    let Some(store) = &local.store else { return Some(Cause::NoStore) };
    let id = store.identity.member;
    let has_data = local.data().is_some();
    // The state is not opened, so a store with data is taken to have served.
    let own =
        Party { member: id, lineage: &store.lineage, has_served: has_data, saw_other_serve: false };
    let peer = Party {
        member: MemberId(standing.member),
        lineage: &standing.lineage,
        has_served: false,
        saw_other_serve: standing.has_served(id),
    };
    let conflict = own.conflict_with(peer);
    let is_removed = standing.removed.contains(&id.0);
    let is_foreign = store.identity.cluster.0 != standing.cluster
        || store.lineage.history.differs_from(standing.lineage.history)
        || conflict == Some(Conflict::OtherHistory) && !is_removed;
    let has_lost = local.lost.is_some() || conflict == Some(Conflict::LostData(id));
    if !has_data {
        (is_foreign || has_lost || standing.get(id).is_none()).then_some(Cause::NoStore)
    } else if is_foreign {
        Some(Cause::OtherHistory)
    } else if is_removed {
        Some(Cause::Removed)
    } else {
        has_lost.then_some(Cause::LostData)
    }
}

/// The listed member that this machine was, by its ID or else by its name.
fn old_self<'a>(
    config: &Config,
    local: &Local,
    standing: &'a Standing,
) -> Option<&'a ListedMember> {
    let mut named = standing.members.iter().filter(|member| member.name == config.member.name);
    let named = named.next().filter(|_| named.next().is_none());
    local.ids().find_map(|id| standing.get(id)).or(named)
}

fn entry(old: Option<&ListedMember>, views: &[View]) -> Result<Entry, RejoinError> {
    let Some(old) = old else { return Ok(Entry::Add) };
    let id = MemberId(old.id);
    if let Some((url, _)) = views.iter().find(|(_, standing)| standing.member == old.id) {
        return Err(RejoinError::StillResponds { id, url: url.to_string() });
    }
    Ok(if old.is_learner { Entry::ReplaceLearner(id) } else { Entry::ReplaceVoter(id) })
}

#[cfg(test)]
mod tests;
