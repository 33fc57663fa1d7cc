//! Fuzz entry points for the decoders of peer messages.

use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use prost::Message;

use super::wire;
use crate::members::Change;
use crate::raft::types::{LogEntry, LogId, Proposal, TypeConfig, Vote};
use etcd_base::types::fuzz::Seed;
use etcd_lifecycle::Trail;
use etcd_lifecycle::history::Lineage;
use etcd_lifecycle::origin::Origin;
use etcd_proto::etcdserverpb::PutRequest;
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};
use etcd_proto::peer;

/// Decodes an append request; whatever decodes must survive a round trip.
pub fn append(bytes: &[u8]) {
    let Ok(message) = peer::AppendRequest::decode(bytes) else { return };
    if let Ok(request) = wire::to_append(message) {
        let encoded = wire::from_append(&request);
        let again = wire::to_append(encoded.clone()).map(|again| wire::from_append(&again));
        assert_eq!(again.ok(), Some(encoded));
    }
}

/// Fuzzes the decoders of peer messages other than append requests, checking round trips.
pub fn message(bytes: &[u8]) {
    appended(bytes);
    votes(bytes);
    transfers(bytes);
    requests(bytes);
}

/// Decodes the messages by which members compare their data.
pub fn comparison(bytes: &[u8]) {
    let _ = peer::CompareQuestion::decode(bytes);
    if let Ok(response) = peer::CompareAnswer::decode(bytes) {
        trail(&response.trail, response.index);
    }
}

/// Parses the headers in which a member describes its store; each must survive a round trip.
pub fn headers(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Some(lineage) = Lineage::parse(&text) {
        assert_eq!(Lineage::parse(&lineage.to_string()), Some(lineage));
    }
    if let Some(origin) = Origin::parse(&text) {
        assert_eq!(Origin::parse(&origin.to_string()), Some(origin));
    }
    trail(&text, u64::MAX);
}

/// Parses a trail, which must not have forked from its own excerpt.
fn trail(text: &str, index: u64) {
    let Some(trail) = Trail::parse(text) else { return };
    assert_eq!(trail.fork_from(&trail.excerpt(index)), None);
    let _ = Trail::resume(None, 3, 7, true).fork_from(&trail);
    assert_eq!(Trail::parse(&trail.to_string()), Some(trail));
}

fn appended(bytes: &[u8]) {
    let response = peer::AppendAnswer::decode(bytes).ok();
    if let Some(result) = response.and_then(|response| wire::to_appended(response).ok()) {
        assert_eq!(wire::to_appended(wire::from_appended(&result)).ok(), Some(result));
    }
}

fn votes(bytes: &[u8]) {
    let request = peer::VoteRequest::decode(bytes).ok();
    if let Some(request) = request.and_then(|request| wire::to_vote_request(&request, None).ok()) {
        let again = wire::to_vote_request(&wire::from_vote_request(&request), None);
        assert_eq!(again.ok(), Some(request));
    }
    let response = peer::VoteAnswer::decode(bytes).ok();
    if let Some(response) = response.and_then(|response| wire::to_vote_response(&response).ok()) {
        assert_eq!(
            wire::to_vote_response(&wire::from_vote_response(&response)).ok(),
            Some(response)
        );
    }
}

fn transfers(bytes: &[u8]) {
    let request = peer::TransferRequest::decode(bytes).ok();
    if let Some(request) = request.and_then(|request| wire::to_transfer(&request).ok()) {
        let again = wire::to_transfer(&wire::from_transfer(&request));
        assert_eq!(again.ok(), Some(request));
    }
    let sent = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(4, 2), 7, None);
    let response = peer::TransferAnswer::decode(bytes).ok();
    if let Some(response) =
        response.and_then(|response| wire::to_transferred(&response, &sent).ok())
    {
        let again = wire::to_transferred(&wire::from_transferred(response.clone()), &sent);
        assert_eq!(again.ok(), Some(response));
    }
}

/// Decodes forwarded requests, snapshot chunks and the lease and hash responses.
fn requests(bytes: &[u8]) {
    if let Ok(request) = peer::ForwardRequest::decode(bytes) {
        let _ = Proposal::read(request.record);
    }
    if let Ok(request) = peer::ProposeRequest::decode(bytes) {
        let _ = Proposal::read(request.record);
    }
    if let Ok(request) = peer::ChangeRequest::decode(bytes) {
        let _ = Change::read(request);
    }
    if let Ok(chunk) = peer::SnapshotPiece::decode(bytes)
        && let Some(peer::snapshot_piece::Part::Head(head)) = chunk.part
    {
        let _ = wire::to_vote(head.vote);
    }
    let _ = peer::SnapshotAnswer::decode(bytes);
    let _ = peer::LeaseAnswer::decode(bytes);
    let _ = peer::AppliedHashAnswer::decode(bytes);
    let _ = peer::KvHashAnswer::decode(bytes);
}

pub fn seeds() -> Vec<Seed> {
    let id = |index| LogId::new_term_index(3, index);
    let put = PutRequest { key: "key".into(), value: "value".into(), ..Default::default() };
    let request = Request { op: Some(Op::Put(put)), ..Default::default() };
    let proposal = Proposal::new(ProposalBatch { origin: 1, id: 2, requests: vec![request] });
    let record = proposal.record().clone();
    let heartbeat = AppendEntriesRequest::<TypeConfig> {
        vote: Vote::new_committed(3, 9),
        prev_log_id: Some(id(4)),
        entries: Vec::new(),
        leader_commit: Some(id(4)),
    };
    let entries = vec![
        LogEntry { log_id: id(5), payload: EntryPayload::Blank },
        LogEntry { log_id: id(6), payload: EntryPayload::Normal(proposal) },
    ];
    let append = AppendEntriesRequest::<TypeConfig> { entries, ..heartbeat };
    let vote = VoteRequest::<TypeConfig>::new(Vote::new(4, 2), Some(id(6)));
    let voted = VoteResponse::<TypeConfig>::new(Vote::new(4, 2), Some(id(6)), true);
    let transfer = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(4, 2), 7, None);
    let behind = TransferLeaderError::LogNotFlushed { expected: None, actual: Some(id(5)) };
    let conflict = wire::from_appended(&Err(AppendError::Conflict { log_id: id(5), hint: None }));
    let head = peer::SnapshotHead { vote: Some(wire::from_vote(&append.vote)), transfer: 5 };
    let head = peer::SnapshotPiece { part: Some(peer::snapshot_piece::Part::Head(head)) };
    let member = peer::NewMember { peer_urls: vec!["http://h:2380".into()], is_learner: true };
    let change = peer::ChangeRequest { change: Some(peer::change_request::Change::Add(member)) };
    let compared =
        peer::CompareAnswer { index: 9, trail: "9 2:1:a 3:5:b".into(), ..Default::default() };
    let other = |name, bytes| Seed::new("peer_message", name, bytes);
    vec![
        Seed::new("peer_append", "entries", wire::from_append(&append).encode_to_vec()),
        Seed::new("peer_append", "heartbeat", wire::from_append(&heartbeat).encode_to_vec()),
        Seed::new("peer_compare", "response", compared.encode_to_vec()),
        other("conflict", conflict.encode_to_vec()),
        other("matched", wire::from_appended(&Ok(Some(id(6)))).encode_to_vec()),
        other("vote", wire::from_vote_request(&vote).encode_to_vec()),
        other("voted", wire::from_vote_response(&voted).encode_to_vec()),
        other("transfer", wire::from_transfer(&transfer).encode_to_vec()),
        other("transferred", wire::from_transferred(Err(behind)).encode_to_vec()),
        other("snapshot_head", head.encode_to_vec()),
        other("change", change.encode_to_vec()),
        other("propose", peer::ProposeRequest { record }.encode_to_vec()),
    ]
}
