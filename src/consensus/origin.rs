//! Begins a member whose state comes from a backup or from another program: there is no log that led to it, and the
//! log goes on behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc;

use bytes::Bytes;

use super::error::ConsensusError;
use super::member_parts::Member;
use super::raft::raft_core::founder;
use super::raft::types::{
    LogId, Membership, StoredMembership, Vote, encode_log_id, encode_membership, encode_vote,
};
use crate::storage::wal::{LogPos, Wal, WalOptions};
use crate::types::clock::Clock;
use crate::types::ids::MemberId;

/// Distance between the Raft indexes at which the logs of a cluster and of its restored successors begin.
const EPOCH_ENTRIES: u64 = 1_000_000_000_000;
/// A term or an index above this comes from a damaged file, and must leave room to count on.
const MAX_INHERITED: u64 = u64::MAX / 4;

/// How many restores lie behind the entry at a Raft index.
pub fn epoch_of(index: u64) -> u64 {
    index / EPOCH_ENTRIES
}

/// The term in which a member goes on whose cluster was lost or replaced after it reached `term`.
///
/// Clients such as Patroni refuse a term below one they have seen, and the old cluster may have held any number of
/// elections since `term` was saved. The Unix time is above all of those, also when a file is restored twice. Members
/// need not agree on it: Raft takes the highest.
pub(super) fn term_after(term: u64, clock: Clock) -> u64 {
    clock.unix().as_secs().max(term.min(MAX_INHERITED) + 1)
}

/// The entry that a state stands for. All members of a cluster that begin with the same state say the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Its term.
    pub term: u64,
    /// Its position in the log, from one.
    pub position: u64,
    /// The members of the cluster.
    pub members: Vec<Member>,
}

impl Origin {
    /// Of a new cluster with the data that another one had at a Raft index. Its log begins far beyond whatever the
    /// other appended afterwards. Rounding gives members the same origin even if each has a snapshot of its own, so
    /// that none of them replaces the data of the others.
    pub fn after(index: u64, members: Vec<Member>) -> Self {
        let epoch = epoch_of(index.min(MAX_INHERITED) + EPOCH_ENTRIES / 2) + 1;
        Self { term: 1, position: epoch * EPOCH_ENTRIES + members.len() as u64, members }
    }

    fn id(&self) -> LogId {
        LogId::new_term_index(self.term, self.position.saturating_sub(1))
    }

    /// The entry's id, as the state keeps it.
    pub fn log_id(&self) -> Bytes {
        encode_log_id(self.id())
    }

    /// The membership, as the state keeps it.
    ///
    /// # Errors
    /// There is no member with a vote.
    pub fn membership(&self) -> Result<Bytes, ConsensusError> {
        let voters: BTreeSet<u64> =
            self.members.iter().filter(|one| !one.is_learner).map(|one| one.id.0).collect();
        let nodes: BTreeMap<u64, _> = self.members.iter().map(founder).collect();
        let membership = Membership::new(vec![voters], nodes);
        let membership = membership.map_err(|error| ConsensusError::Core(error.to_string()))?;
        Ok(encode_membership(&StoredMembership::new(Some(self.id()), membership)))
    }

    /// Begins the log of `member` in an empty folder, as if everything up to the entry had been there and was purged.
    /// Its term is above `old_term`, the newest known of the old cluster. It has voted for itself: a vote for another
    /// member could name a term in which that one never stood, which openraft does not survive.
    ///
    /// # Errors
    /// The disk failed.
    pub fn begin_log(
        &self,
        folder: &Path,
        old_term: u64,
        member: MemberId,
    ) -> Result<(), ConsensusError> {
        let (wal, _) = Wal::open(folder, WalOptions::default())?;
        let (done, written) = mpsc::channel();
        let purged = LogPos { index: self.id().index, id: self.log_id() };
        let told = done.clone();
        wal.purge_to(purged, move |result| told.send(result).unwrap_or_default());
        let vote = encode_vote(&Vote::new(term_after(old_term.max(self.term), Clock), member.0));
        wal.save_vote(vote, move |result| done.send(result).unwrap_or_default());
        written.iter().try_for_each(|result| result.map_err(ConsensusError::Log))
    }
}
