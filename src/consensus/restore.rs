//! Creates the Raft log of a member whose state was restored from a snapshot file or imported, so
//! that no log leads up to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;

use bytes::Bytes;
use openraft::EntryPayload;

use super::error::ConsensusError;
use super::membership::Member;
use super::raft::raft_core::founder;
use super::raft::types::{
    LogEntry, LogId, Membership, Proposal, StoredMembership, Vote, encode_log_id,
    encode_membership, encode_payload, encode_vote,
};
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::MemberId;
use etcd_proto::internal::ProposalBatch;
use etcd_storage::new_data_dir::NewDataDir;
use etcd_storage::wal::{Frame, LogPos, Wal, WalOptions};

/// Each restore from a backup starts the new cluster's Raft log at a later multiple of this index.
const EPOCH_ENTRIES: u64 = 1_000_000_000_000;
/// A stored term or index above this comes from a damaged file, and is capped to avoid overflow.
const MAX_INHERITED: u64 = u64::MAX / 4;

/// How many times the cluster was restored from a backup before it reached this Raft index.
pub fn epoch_of(index: u64) -> u64 {
    index / EPOCH_ENTRIES
}

/// The first Raft index of the epoch that `index` is in.
pub fn epoch_start(index: u64) -> u64 {
    epoch_of(index) * EPOCH_ENTRIES
}

/// The first term of a cluster that is restored or forced anew from data saved at `term`.
///
/// Clients such as Patroni refuse a term lower than one they have seen, and the old cluster may
/// have held any number of elections since. The Unix time exceeds all those terms, even if a file
/// is restored twice. Members need not agree on the value, because Raft adopts the highest term.
pub fn term_after(term: u64) -> u64 {
    unix_time().as_secs().max(term.min(MAX_INHERITED) + 1)
}

/// The log entry that a restored state counts as having applied. It is the same on all members that
/// are restored from the same data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    /// The Raft term of that entry.
    pub term: u64,
    /// The 1-based Raft index of the entry that the restored state counts as having applied.
    pub position: u64,
    /// The members with which the restored cluster begins.
    pub members: Vec<Member>,
}

impl RestorePoint {
    /// The restore point for data that the old cluster had at Raft index `index`. It lies far
    /// beyond anything the old cluster appended later. Rounding gives members the same point even
    /// if each restores its own snapshot file, so that none overwrites the data of the others.
    pub fn after(index: u64, members: Vec<Member>) -> Self {
        let epoch = epoch_of(index.min(MAX_INHERITED) + EPOCH_ENTRIES / 2) + 1;
        Self { term: 1, position: epoch * EPOCH_ENTRIES + members.len() as u64, members }
    }

    fn id(&self) -> LogId {
        LogId::new_term_index(self.term, self.position.saturating_sub(1))
    }

    /// Encodes the ID of the last applied entry as the state machine stores it.
    pub fn log_id(&self) -> Bytes {
        encode_log_id(self.id())
    }

    /// Encodes the membership as the state machine stores it. Fails if there is no voter.
    pub fn membership(&self) -> Result<Bytes, ConsensusError> {
        let voters: BTreeSet<u64> =
            self.members.iter().filter(|one| !one.is_learner).map(|one| one.id.0).collect();
        let nodes: BTreeMap<u64, _> = self.members.iter().map(founder).collect();
        let membership = Membership::new(vec![voters], nodes);
        let membership = membership.map_err(|error| ConsensusError::Core(error.to_string()))?;
        Ok(encode_membership(&StoredMembership::new(Some(self.id()), membership)))
    }

    /// Creates the WAL of `member` in a new data directory, as if purged up to the restore point,
    /// with a term above `old_term`. The member votes for itself: openraft does not survive a vote
    /// for a member that never campaigned in that term.
    pub fn begin_log(
        &self,
        new: &NewDataDir,
        old_term: u64,
        member: MemberId,
    ) -> Result<(), ConsensusError> {
        self.begin_log_with(new, term_after(old_term.max(self.term)), member, Vec::new())
    }

    /// As [`Self::begin_log`], with a vote in `term`, and the entries that follow the restore point,
    /// each with its term. They count as uncommitted, so an election decides whether they stay.
    pub fn begin_log_with(
        &self,
        new: &NewDataDir,
        term: u64,
        member: MemberId,
        tail: Vec<(u64, Option<ProposalBatch>)>,
    ) -> Result<(), ConsensusError> {
        let options = WalOptions { cipher: new.cipher(), ..WalOptions::default() };
        let (wal, _) = Wal::open(&new.wal(), options)?;
        let (done, written) = mpsc::channel();
        let purged = LogPos { index: self.id().index, id: self.log_id() };
        let report = || {
            let done = done.clone();
            move |result| done.send(result).unwrap_or_default()
        };
        wal.purge_to(purged, report());
        let frame = |(index, (term, batch)): (u64, (u64, Option<ProposalBatch>))| {
            let payload =
                batch.map(Proposal::new).map_or(EntryPayload::Blank, EntryPayload::Normal);
            let entry = LogEntry { log_id: LogId::new_term_index(term, index), payload };
            Frame { index, id: encode_log_id(entry.log_id), payload: encode_payload(&entry) }
        };
        if !tail.is_empty() {
            wal.append((self.position..).zip(tail).map(frame).collect(), report());
        }
        let vote = encode_vote(&Vote::new(term, member.0));
        wal.save_vote(vote, move |result| done.send(result).unwrap_or_default());
        written.iter().try_for_each(|result| result.map_err(ConsensusError::Log))
    }
}
