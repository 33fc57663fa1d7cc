//! Decides what `etcd recover` does, from the facts of a start and the standings of all members.

use std::collections::BTreeSet;

use super::contents::Store;
use super::facts::Facts;
use super::peers::{ListedMember, Position, Standing, Survey};
use super::record::HistoryRecord;
use super::refusal::MemberFileError;
use crate::history::{History, HistoryId};
use crate::origin::Origin;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;

/// How many replaced histories a store remembers. Every peer call carries them.
const MAX_REPLACED: usize = 16;

pub struct RecoveryFacts {
    pub start: Facts,
    /// The standings of all members that run, this machine's among them.
    pub survey: Survey<Standing>,
    /// How far this machine's store reaches, and its members, if it was read.
    pub stored: Option<(Position, Vec<ListedMember>)>,
    /// The history that the log of this machine's store has committed. The store goes by another ID
    /// if it has heard one before a reverted leader named the history again.
    pub committed: Option<HistoryId>,
    /// `None` to recover from this machine's store.
    pub backup: Option<Position>,
    /// The members that the backup lists; none for an archive.
    pub backup_members: Vec<u64>,
    /// Whether an interrupted run with the same source has made this machine's store.
    pub is_repeated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// Why the recovery should not be made.
    pub objections: Vec<Objection>,
    /// Whether the store is already what the recovery would make, and only needs to start.
    pub is_done: bool,
    /// The IDs that the member keeps; `None` on a machine that has never been one.
    pub identity: Option<Identity>,
    pub replaced: Vec<HistoryId>,
    /// The other members of the replaced histories.
    pub removed: Vec<ListedMember>,
    /// The highest term, index and revision that a client is known to have been able to see.
    pub highest: Position,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("the cluster was already recovered, and {0} is a member of the recovered cluster")]
    Recovered(String),
    #[error(
        "a quorum still serves requests in the cluster of {0}, so no recovery is needed; run \
         `etcdctl doctor` to see what to repair"
    )]
    Serves(String),
    #[error(
        "a majority of the voters is left, so the cluster can regain its quorum without a \
         recovery: start the stopped voters, and run `etcdctl doctor`"
    )]
    Majority,
    #[error(
        "{name} has newer data, up to revision {revision}; if that is the right data, run `etcd \
         recover` on that member's machine, and do not specify a backup"
    )]
    Newer { name: String, revision: i64 },
    #[error("{0} is not responding, so its data cannot be compared")]
    Uncompared(String),
    #[error(
        "{0} has data and is not among the backup's members, so the backup may belong to another cluster"
    )]
    Unrelated(String),
    #[error("the backup is empty: it was taken before any key was written to the cluster")]
    Empty,
    /// With the peer URL at which the request for a standing has failed.
    #[error("a member of the cluster is running at {0}, unless another server has that address")]
    Refuses(String),
    #[error(
        "cannot check whether this machine has newer data, because its data directory was not \
         read; if etcd runs on this machine, stop it and try again"
    )]
    Unread,
    #[error(
        "this machine's data may be out of date, because the cluster has rejected or replaced \
         this member"
    )]
    Excluded,
}

impl Objection {
    /// A recovered cluster does not list this machine, so it would never notice a successor here.
    pub fn can_be_forced(&self) -> bool {
        !matches!(self, Self::Recovered(_))
    }
}

impl Position {
    /// The higher term, index and revision of the two.
    #[must_use]
    pub fn highest(self, other: Self) -> Self {
        Self {
            term: self.term.max(other.term),
            index: self.index.max(other.index),
            revision: self.revision.max(other.revision),
        }
    }
}

impl Standing {
    /// The name of the member that has responded, or else its ID.
    pub fn name(&self) -> String {
        self.get(MemberId(self.member))
            .map_or_else(|| MemberId(self.member).to_string(), ListedMember::label)
    }
}

impl Survey<Standing> {
    /// The members whose history that of another one has replaced. One without a quorum is left
    /// out if it has moved, since no other member can call it to form one.
    pub fn replaced(&self) -> impl Iterator<Item = &Standing> {
        let all = self.views.iter().map(|(_, standing)| standing);
        let is_cut_off = |it: &Standing| {
            let entry = it.get(MemberId(it.member));
            !it.has_quorum && entry.is_some_and(|entry| !self.reaches_as_listed(entry))
        };
        all.clone().filter(move |one| {
            all.clone().any(|other| other.replaces(one.lineage.history)) && !is_cut_off(one)
        })
    }

    fn reaches_as_listed(&self, member: &ListedMember) -> bool {
        self.views.iter().any(|(url, standing)| standing.member == member.id && member.is_at(url))
    }
}

impl ListedMember {
    fn is_at(&self, url: &Url) -> bool {
        self.peer_urls.iter().any(|listed| Url::parse(listed).is_ok_and(|listed| listed == *url))
    }

    pub fn label(&self) -> String {
        if self.name.is_empty() { MemberId(self.id).to_string() } else { self.name.clone() }
    }
}

impl RecoveryFacts {
    fn is_own(&self, url: &Url) -> bool {
        self.start.flags.peer_urls.contains(url)
    }

    /// The standing of this machine's member, if that runs.
    pub fn running(&self) -> Option<&Standing> {
        self.survey.views.iter().find(|(url, _)| self.is_own(url)).map(|(_, standing)| standing)
    }

    /// The other members that respond and have data.
    pub fn others(&self) -> impl Iterator<Item = &Standing> + Clone {
        let others = self.survey.views.iter().filter(|(url, _)| !self.is_own(url));
        others.map(|(_, standing)| standing).filter(|it| it.lineage.history != History::Blank)
    }

    pub fn own_position(&self) -> Option<Position> {
        self.stored.as_ref().map(|(position, _)| *position).or_else(|| self.running()?.position)
    }

    fn own_members(&self) -> &[ListedMember] {
        let stored = self.stored.as_ref().map(|(_, members)| members);
        stored.or(self.running().map(|standing| &standing.members)).map_or(&[], Vec::as_slice)
    }

    /// Whether this machine's store lists its member only at other peer URLs than the present ones.
    pub fn has_moved(&self) -> bool {
        let id = self.start.contents.data().map(|store| store.identity.member.0);
        let entry = self.own_members().iter().find(|member| Some(member.id) == id);
        entry.is_some_and(|entry| !self.start.flags.peer_urls.iter().any(|url| entry.is_at(url)))
    }

    fn own_history(&self) -> Option<History> {
        Some(self.start.contents.data()?.lineage.history)
    }

    /// Whether this machine's store has taken a write since it was filled.
    pub fn is_written_since_recovery(&self) -> bool {
        let origin = self.start.contents.data().and_then(|store| store.origin.as_ref());
        self.own_position().map(|own| own.revision) > origin.and_then(Origin::revision)
    }

    /// The histories that this machine has belonged to, the present one first.
    fn former_histories(&self) -> impl Iterator<Item = HistoryId> {
        let stored = self.start.contents.data().into_iter().flat_map(Store::histories);
        let remembered = self.start.remembered().and_then(|file| file.history);
        stored.filter_map(History::id).chain(self.committed).chain(remembered)
    }
}

/// Fails if the settings lead past this machine's store.
pub fn plan_recovery(facts: &RecoveryFacts) -> Result<RecoveryPlan, MemberFileError> {
    let store = facts.start.contents.data();
    if store.is_none() {
        facts.start.checked_member_file()?;
    }
    let identity =
        facts.start.remembered().map(|file| file.identity).or(store.map(|it| it.identity));
    let fellows =
        facts.others().filter(|it| identity.is_some_and(|own| own.cluster.0 == it.cluster));
    let origins = store.iter().map(|it| &it.origin).chain(fellows.clone().map(|it| &it.origin));
    let mut seen = BTreeSet::new();
    let replaced = facts
        .former_histories()
        .chain(fellows.clone().filter_map(|it| it.lineage.history.id()))
        .chain(origins.clone().flatten().flat_map(Origin::replaced).copied())
        .filter(|id| seen.insert(id.0))
        .take(MAX_REPLACED)
        .collect();
    let mut seen: BTreeSet<u64> = facts.start.former_ids().map(|id| id.0).collect();
    let members = facts.own_members().iter().chain(fellows.flat_map(|it| &it.members));
    let removed = members.filter(|member| seen.insert(member.id)).cloned().collect();
    let positions =
        facts.others().map(|it| it.position).chain([facts.own_position(), facts.backup]);
    // A store that cannot be read still shows the revision at which it began.
    let revision = origins.flatten().filter_map(Origin::revision).max().unwrap_or_default();
    let highest =
        positions.flatten().fold(Position { revision, ..Position::default() }, Position::highest);
    let is_alone = facts.start.contents.intact_data().is_some_and(|store| {
        store.damage.is_none()
            && matches!(facts.own_members(), [only] if only.id == store.identity.member.0)
    });
    let is_done = is_alone && (facts.backup.is_none() || facts.is_repeated);
    let mut objections = Vec::from_iter(against_cluster(facts, is_done));
    if !is_done {
        objections.extend(against_source(facts));
    }
    Ok(RecoveryPlan { objections, is_done, identity, replaced, removed, highest })
}

/// Why the cluster may need no recovery.
fn against_cluster(facts: &RecoveryFacts, is_done: bool) -> Option<Objection> {
    let departure = facts.start.contents.data().map(|it| it.departure.clone()).unwrap_or_default();
    let present = facts.former_histories().next().map_or(History::Unnamed, History::Named);
    let succeeds = |other: &&Standing| departure.with(present).any(|own| other.replaces(own));
    if let Some(successor) = facts.others().find(succeeds) {
        return Some(Objection::Recovered(successor.name()));
    }
    let own = facts.running().filter(|_| !is_done);
    if let Some(serving) = facts.others().chain(own).find(|it| it.has_quorum) {
        return Some(Objection::Serves(serving.name()));
    }
    let intact = facts.start.contents.intact_data();
    let is_left = |id: u64, history: History| {
        facts.others().any(|it| it.member == id && it.lineage.history == history)
            || intact.is_some_and(|it| it.identity.member.0 == id && it.lineage.history == history)
    };
    let is_where_listed = |voter: &ListedMember| {
        if intact.is_some_and(|it| it.identity.member.0 == voter.id) {
            facts.start.moved_from(voter).is_none()
        } else {
            facts.survey.reaches_as_listed(voter)
        }
    };
    // One voter at its listed URL is enough, because the others work through their connections to it.
    let has_majority = |view: &Standing| {
        let history = view.lineage.history;
        let mut left = view.members.iter().filter(|it| !it.is_learner && is_left(it.id, history));
        view.has_majority_without(MemberId(0), |id| is_left(id, history))
            && left.any(is_where_listed)
    };
    facts.others().any(has_majority).then_some(Objection::Majority)
}

/// Why the source may not be the newest data within reach.
fn against_source(facts: &RecoveryFacts) -> Vec<Objection> {
    let refusals =
        facts.survey.failures.iter().filter(|(url, it)| it.is_refusal && !facts.is_own(url));
    let mut objections: Vec<_> =
        refusals.map(|(url, _)| Objection::Refuses(url.to_string())).collect();
    let store = facts.start.contents.data();
    let own = facts.own_position();
    objections.extend(facts.backup.filter(|it| it.revision <= 1).map(|_| Objection::Empty));
    objections.extend(match (facts.backup, own) {
        (Some(backup), Some(Position { revision, .. })) if revision > backup.revision => {
            Some(Objection::Newer { name: facts.start.flags.name.clone(), revision })
        }
        (Some(_), None) if store.is_some_and(|it| it.damage.is_none()) => Some(Objection::Unread),
        (None, _) if store.is_some_and(|it| it.is_lost) => Some(Objection::Excluded),
        (None, None) if facts.others().next().is_some() => Some(Objection::Unread),
        _ => None,
    });
    let Some(source) = facts.backup.or(own) else { return objections };
    // A member that has joined after the backup cannot be behind it.
    let is_unrelated = |id: u64, position: Position| {
        (2..source.revision).contains(&position.revision)
            && !facts.backup_members.is_empty()
            && !facts.backup_members.contains(&id)
    };
    if store.zip(own).is_some_and(|(store, own)| is_unrelated(store.identity.member.0, own)) {
        objections.push(Objection::Unrelated(facts.start.flags.name.clone()));
    }
    for other in facts.others() {
        let Some(theirs) = other.position else {
            objections.push(Objection::Uncompared(other.name()));
            continue;
        };
        objections
            .extend(is_unrelated(other.member, theirs).then(|| Objection::Unrelated(other.name())));
        // As in an election: an entry may have been acknowledged before this member has applied it.
        let is_newer =
            if facts.backup.is_none() && facts.own_history() == Some(other.lineage.history) {
                (theirs.term, theirs.index) > (source.term, source.index)
            } else {
                theirs.revision > source.revision
            };
        objections.extend(
            is_newer.then(|| Objection::Newer { name: other.name(), revision: theirs.revision }),
        );
    }
    objections.dedup();
    objections
}

impl RecoveryPlan {
    /// The record of the recovered store, which begins `history` at `revision`.
    pub fn record(&self, identity: Identity, history: HistoryId, revision: i64) -> HistoryRecord {
        HistoryRecord {
            previous: self.replaced.first().copied(),
            origin: Some(Origin::restored(revision, self.replaced.clone())),
            ..HistoryRecord::new(identity, History::Named(history))
        }
    }
}

#[cfg(test)]
mod tests;
