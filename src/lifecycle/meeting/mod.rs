//! The rule for two members that meet: whether they may work together.

use super::incarnation::supersedes;
use super::record::{HistoryRecord, Witness};
use crate::history::{History, Lineage};
use crate::origin::Origin;
use etcd_base::types::ids::MemberId;

/// What a call says of its caller. It may have been signed long before it arrives.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Caller {
    pub member: MemberId,
    pub store: Witness,
    /// Whether the caller's state has its own publication, and that of the receiver.
    pub has_published: bool,
    pub saw_receiver_publish: bool,
}

/// What the state of the receiver says.
#[derive(Clone, Copy, Debug)]
pub struct Roster {
    pub has_published: bool,
    pub saw_caller_publish: bool,
    pub has_removed_caller: bool,
    /// Whether the receiver is the only member of its cluster.
    pub is_alone: bool,
}

/// Why two members must not work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The caller was removed from the cluster.
    Removed,
    /// Either may be the right one; only an operator can say which.
    OtherHistory,
    /// This member had another store before, and lacks what it promised with that one.
    LostData(MemberId),
    /// This member says that it is blank, and has published. It has either lost its data, or signed
    /// the call before it had any. Only the member itself can know which.
    Suspected(MemberId),
}

impl HistoryRecord {
    /// Why this store refuses a call, if it does.
    pub fn conflict_with(&self, caller: &Caller, roster: Roster) -> Option<Conflict> {
        if roster.has_removed_caller && !self.is_unrelated_to(caller) {
            return Some(Conflict::Removed);
        }
        // Nobody joins without the knowledge of a sole member.
        if roster.is_alone && caller.history() != self.lineage.history {
            return Some(Conflict::OtherHistory);
        }
        let own = Party {
            member: self.identity.member,
            lineage: &self.lineage,
            origin: self.origin.as_ref(),
            has_published: roster.has_published,
            saw_other_publish: roster.saw_caller_publish,
        };
        own.conflict_with(Party {
            member: caller.member,
            lineage: &caller.store.lineage,
            origin: caller.store.origin.as_ref(),
            has_published: caller.has_published,
            saw_other_publish: caller.saw_receiver_publish,
        })
    }

    /// Whether a conflict proves that this store has lost data.
    pub fn is_convicted_by(&self, conflict: Conflict) -> bool {
        let own = self.identity.member;
        conflict == Conflict::LostData(own)
            || conflict == Conflict::Suspected(own) && self.lineage.history == History::Blank
    }

    /// Whether this store may vote for a candidate whose log has nothing from any leader. Raft
    /// compares the two logs, and so does not see data that the voter has only heard of.
    pub fn may_elect_an_empty_log(&self) -> bool {
        self.lineage.history.id().is_none() && !self.origin.as_ref().is_some_and(Origin::has_data)
    }

    /// Whether the caller's history is neither this one nor the one that this continues. That this
    /// history has removed the ID of such a caller says nothing about the caller.
    fn is_unrelated_to(&self, caller: &Caller) -> bool {
        let theirs = caller.history();
        let origin = caller.store.origin.as_ref();
        theirs.differs_from(self.lineage.history) && theirs.id() != self.previous
            || theirs.id().is_none() && origins_agree(self.origin.as_ref(), origin) == Some(false)
    }
}

impl Caller {
    pub fn history(&self) -> History {
        self.store.lineage.history
    }
}

/// `None` unless both origins are known.
fn origins_agree(one: Option<&Origin>, other: Option<&Origin>) -> Option<bool> {
    Some(one?.agrees_with(other?))
}

/// One of two members that meet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Party<'a> {
    pub(super) member: MemberId,
    pub(super) lineage: &'a Lineage,
    pub(super) origin: Option<&'a Origin>,
    /// This and the next field stand in for an incarnation or an origin that is not known.
    pub(super) has_published: bool,
    pub(super) saw_other_publish: bool,
}

impl Party<'_> {
    /// The same for both parties, unless both have lost data.
    pub(super) fn conflict_with(self, other: Self) -> Option<Conflict> {
        if self.has_other_data_than(other) {
            return Some(Conflict::OtherHistory);
        }
        self.fault(other).or_else(|| other.fault(self))
    }

    /// Whether the IDs of the histories differ or, while one has none, their origins.
    pub(super) fn has_other_data_than(self, other: Self) -> bool {
        match self.lineage.history.id().zip(other.lineage.history.id()) {
            Some((own, theirs)) => own != theirs,
            None => origins_agree(self.origin, other.origin) == Some(false),
        }
    }

    /// What `witness` knows against this party.
    fn fault(self, witness: Self) -> Option<Conflict> {
        let own = self.lineage.history;
        let theirs = witness.lineage.history;
        let is_blank = own == History::Blank;
        if is_blank && witness.origin.is_some_and(|origin| origin.has_served(self.member)) {
            return Some(Conflict::LostData(self.member));
        }
        let present = self.lineage.incarnations.get(&self.member);
        if let Some(known) = witness.lineage.incarnations.get(&self.member)
            && !present.is_some_and(|it| supersedes(*it, *known))
        {
            // A store with data of its own, such as a restored one, has lost nothing.
            let has_lost = is_blank || own.id().is_some() && own == theirs;
            let conflict =
                if has_lost { Conflict::LostData(self.member) } else { Conflict::OtherHistory };
            return (Some(known) != present).then_some(conflict);
        }
        let is_odd = if witness.saw_other_publish {
            !self.has_published
        } else {
            // It has served in a cluster, and the witness's cluster has never heard of it.
            self.has_published && theirs.id().is_some()
        };
        match own {
            History::Blank if is_odd => Some(Conflict::Suspected(self.member)),
            History::Unnamed if is_odd && origins_agree(self.origin, witness.origin).is_none() => {
                Some(Conflict::OtherHistory)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
