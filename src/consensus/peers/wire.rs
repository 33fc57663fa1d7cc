//! Conversion between openraft's messages and their protobuf form in the peer protocol.

use std::io;

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::raft::types::{LogEntry, LogId, TypeConfig, Vote, decode_entry, encode_payload};
use etcd_proto::peer::{self, append_answer, transfer_answer};

/// No cluster reaches a higher term or index, not even by a restore, and adding to it cannot overflow.
const MAX_NUMBER: u64 = u64::MAX / 2;

/// A peer message that no member sends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("a peer message lacks the {0}")]
    Lacks(&'static str),
    #[error("message from a member: {0}")]
    Record(#[source] io::Error),
    #[error("a peer message has an invalid {0}: {1}")]
    OutOfRange(&'static str, u64),
    #[error("a peer message has log entries out of sequence: expected entry {expected}, got {got}")]
    Gap { expected: u64, got: u64 },
}

fn in_range(what: &'static str, number: u64) -> Result<u64, Malformed> {
    if number <= MAX_NUMBER { Ok(number) } else { Err(Malformed::OutOfRange(what, number)) }
}

pub(crate) fn from_log_id(id: LogId) -> peer::LogId {
    peer::LogId { term: id.leader_id.term, index: id.index }
}

fn to_log_id(id: peer::LogId) -> Result<LogId, Malformed> {
    Ok(LogId::new_term_index(in_range("term", id.term)?, in_range("index", id.index)?))
}

fn to_optional(id: Option<peer::LogId>) -> Result<Option<LogId>, Malformed> {
    id.map(to_log_id).transpose()
}

pub(crate) fn from_vote(vote: &Vote) -> peer::VoteRecord {
    peer::VoteRecord {
        term: vote.leader_id.term,
        candidate: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn to_vote(vote: Option<peer::VoteRecord>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(Malformed::Lacks("vote"))?;
    let make = if vote.committed { Vote::new_committed } else { Vote::new };
    Ok(make(in_range("term", vote.term)?, vote.candidate))
}

pub(crate) fn from_append(request: &AppendEntriesRequest<TypeConfig>) -> peer::AppendRequest {
    let entry = |entry: &LogEntry| peer::Entry {
        id: Some(from_log_id(entry.log_id)),
        record: encode_payload(entry),
    };
    peer::AppendRequest {
        vote: Some(from_vote(&request.vote)),
        previous: request.prev_log_id.map(from_log_id),
        entries: request.entries.iter().map(entry).collect(),
        committed: request.leader_commit.map(from_log_id),
        acknowledged: 0,
    }
}

pub(crate) fn to_append(
    request: peer::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
    let entry = |entry: peer::Entry| {
        let id = entry.id.ok_or(Malformed::Lacks("entry's id"))?;
        decode_entry(to_log_id(id)?, entry.record).map_err(Malformed::Record)
    };
    in_range("acknowledged index", request.acknowledged)?;
    let append = AppendEntriesRequest::<TypeConfig> {
        vote: to_vote(request.vote)?,
        prev_log_id: to_optional(request.previous)?,
        entries: request.entries.into_iter().map(entry).collect::<Result<_, _>>()?,
        leader_commit: to_optional(request.committed)?,
    };
    let first = append.prev_log_id.map_or(0, |previous| previous.index + 1);
    let mut indexes = (first..).zip(append.entries.iter().map(|entry| entry.log_id.index));
    match indexes.find(|(expected, got)| expected != got) {
        Some((expected, got)) => Err(Malformed::Gap { expected, got }),
        None => Ok(append),
    }
}

pub(crate) fn from_appended(result: &AppendResult<TypeConfig>) -> peer::AppendAnswer {
    use append_answer::Result::{Conflict, HigherVote, Matched};
    let result = match result {
        Ok(last) => Matched(peer::Matched { last: last.map(from_log_id) }),
        Err(AppendError::Conflict { log_id, hint: _ }) => Conflict(from_log_id(*log_id)),
        Err(AppendError::HigherVote(vote)) => HigherVote(from_vote(vote)),
    };
    peer::AppendAnswer { result: Some(result) }
}

pub(crate) fn to_appended(
    response: peer::AppendAnswer,
) -> Result<AppendResult<TypeConfig>, Malformed> {
    use append_answer::Result::{Conflict, HigherVote, Matched};
    Ok(match response.result.ok_or(Malformed::Lacks("result"))? {
        Matched(matched) => Ok(to_optional(matched.last)?),
        Conflict(at) => Err(AppendError::Conflict { log_id: to_log_id(at)?, hint: None }),
        HigherVote(vote) => Err(AppendError::HigherVote(to_vote(Some(vote))?)),
    })
}

pub(crate) fn from_vote_request(request: &VoteRequest<TypeConfig>) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(from_vote(&request.vote)),
        last: request.last_log_id.map(from_log_id),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// `own` is the receiver's vote. Only the leader of the term before the candidate's can have
/// transferred leadership to it, so a late request does not depose a newer leader.
pub(crate) fn to_vote_request(
    request: &peer::VoteRequest,
    own: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>, Malformed> {
    let mut vote =
        VoteRequest::<TypeConfig>::new(to_vote(request.vote)?, to_optional(request.last)?);
    let previous_term = vote.vote.leader_id.term.checked_sub(1);
    vote.leadership_transfer_from =
        own.filter(|own| request.leadership_transfer && Some(own.leader_id.term) == previous_term);
    Ok(vote)
}

pub(crate) fn from_vote_response(response: &VoteResponse<TypeConfig>) -> peer::VoteAnswer {
    peer::VoteAnswer {
        vote: Some(from_vote(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.map(from_log_id),
    }
}

pub(crate) fn to_vote_response(
    response: &peer::VoteAnswer,
) -> Result<VoteResponse<TypeConfig>, Malformed> {
    Ok(VoteResponse::new(to_vote(response.vote)?, to_optional(response.last)?, response.granted))
}

pub(crate) fn from_transfer(request: &TransferLeaderRequest<TypeConfig>) -> peer::TransferRequest {
    peer::TransferRequest {
        from_leader: Some(from_vote(request.from_leader())),
        to: *request.to_node_id(),
        last: request.last_log_id().copied().map(from_log_id),
    }
}

pub(crate) fn to_transfer(
    request: &peer::TransferRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, Malformed> {
    let last = to_optional(request.last)?;
    Ok(TransferLeaderRequest::new(to_vote(request.from_leader)?, request.to, last))
}

pub(crate) fn from_transferred(
    response: TransferLeaderResponse<TypeConfig>,
) -> peer::TransferAnswer {
    use transfer_answer::Refusal::{ChangedVote, NotFlushed};
    let refusal = response.err().map(|error| match error {
        TransferLeaderError::VoteChanged { actual, .. } => ChangedVote(from_vote(&actual)),
        TransferLeaderError::LogNotFlushed { actual, .. } => {
            NotFlushed(peer::Matched { last: actual.map(from_log_id) })
        }
    });
    peer::TransferAnswer { refusal }
}

pub(crate) fn to_transferred(
    response: &peer::TransferAnswer,
    request: &TransferLeaderRequest<TypeConfig>,
) -> Result<TransferLeaderResponse<TypeConfig>, Malformed> {
    use transfer_answer::Refusal::{ChangedVote, NotFlushed};
    Ok(match response.refusal {
        None => Ok(()),
        Some(ChangedVote(actual)) => Err(TransferLeaderError::VoteChanged {
            expected: *request.from_leader(),
            actual: to_vote(Some(actual))?,
        }),
        Some(NotFlushed(actual)) => Err(TransferLeaderError::LogNotFlushed {
            expected: request.last_log_id().copied(),
            actual: to_optional(actual.last)?,
        }),
    })
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::Proposal;
    use etcd_proto::internal::{ProposalBatch, Request};

    const ID: fn(u64) -> LogId = |index| LogId::new_term_index(3, index);

    #[test]
    fn append_messages_round_trip() {
        let batch = ProposalBatch { origin: 1, id: 2, requests: vec![Request::default()] };
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(3, 9),
            prev_log_id: Some(ID(4)),
            entries: vec![
                LogEntry { log_id: ID(5), payload: EntryPayload::Blank },
                LogEntry { log_id: ID(6), payload: EntryPayload::Normal(Proposal::new(batch)) },
            ],
            leader_commit: None,
        };
        let back = to_append(from_append(&request)).unwrap();
        assert_eq!(back.to_string(), request.to_string());
        for result in [
            Ok(None),
            Ok(Some(ID(6))),
            Err(AppendError::Conflict { log_id: ID(4), hint: None }),
            Err(AppendError::HigherVote(Vote::new(4, 1))),
        ] {
            assert_eq!(to_appended(from_appended(&result)).unwrap(), result);
        }
        assert!(to_append(peer::AppendRequest::default()).is_err());
        assert!(to_appended(peer::AppendAnswer::default()).is_err());
    }

    #[test]
    fn a_number_that_could_overflow_and_a_gap_are_refused_in_every_field() {
        let entries = vec![LogEntry { log_id: ID(5), payload: EntryPayload::Blank }];
        let vote = Vote::new_committed(3, 9);
        let append = from_append(&AppendEntriesRequest {
            vote,
            prev_log_id: Some(ID(4)),
            entries,
            leader_commit: Some(ID(4)),
        });
        let fields: [fn(&mut peer::AppendRequest) -> &mut u64; 8] = [
            |it| &mut it.vote.as_mut().unwrap().term,
            |it| &mut it.previous.as_mut().unwrap().term,
            |it| &mut it.previous.as_mut().unwrap().index,
            |it| &mut it.entries[0].id.as_mut().unwrap().term,
            |it| &mut it.entries[0].id.as_mut().unwrap().index,
            |it| &mut it.committed.as_mut().unwrap().term,
            |it| &mut it.committed.as_mut().unwrap().index,
            |it| &mut it.acknowledged,
        ];
        for field in fields {
            let mut changed = append.clone();
            *field(&mut changed) = MAX_NUMBER + 1;
            assert!(matches!(to_append(changed), Err(Malformed::OutOfRange(..))));
        }
        let gap = peer::AppendRequest { previous: Some(from_log_id(ID(3))), ..append.clone() };
        assert!(matches!(to_append(gap), Err(Malformed::Gap { expected: 4, got: 5 })));
        assert!(to_append(append).is_ok());
        let last = Some(peer::LogId { term: 1, index: u64::MAX });
        let request =
            peer::VoteRequest { vote: Some(from_vote(&vote)), last, ..Default::default() };
        assert!(matches!(to_vote_request(&request, None), Err(Malformed::OutOfRange(..))));
    }

    #[test]
    fn vote_and_transfer_messages_round_trip() {
        let mut request = VoteRequest::<TypeConfig>::new(Vote::new(4, 2), Some(ID(1)));
        let leader = Some(Vote::new_committed(3, 1));
        assert_eq!(to_vote_request(&from_vote_request(&request), leader).unwrap(), request);
        request.leadership_transfer_from = leader;
        assert_eq!(to_vote_request(&from_vote_request(&request), leader).unwrap(), request);
        let late = to_vote_request(&from_vote_request(&request), Some(Vote::new_committed(4, 3)));
        assert_eq!(late.unwrap().leadership_transfer_from, None);
        let response = VoteResponse::<TypeConfig>::new(Vote::new(4, 2), None, true);
        assert_eq!(to_vote_response(&from_vote_response(&response)).unwrap(), response);
        let vote = Vote::new_committed(4, 2);
        let transfer = TransferLeaderRequest::<TypeConfig>::new(vote, 7, Some(ID(1)));
        assert_eq!(to_transfer(&from_transfer(&transfer)).unwrap(), transfer);
        let changed =
            Err(TransferLeaderError::VoteChanged { expected: vote, actual: Vote::new(5, 1) });
        let behind =
            Err(TransferLeaderError::LogNotFlushed { expected: Some(ID(1)), actual: None });
        for response in [Ok(()), changed, behind] {
            let back = to_transferred(&from_transferred(response.clone()), &transfer).unwrap();
            assert_eq!(back, response);
        }
    }
}
