//! Translates our log entries, which are batches, into the Go etcd's, which hold one request each.

use bytes::Bytes;
use prost::Message;
use prost::encoding::message;

use super::RevertError;
use super::store_copy::StoreCopy;
use super::v2::GoV2;
use etcd_consensus::epoch_start;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::internal::request::Op;
use etcd_state::auth::ROOT;
use etcd_state::{Entry, Payload};

/// The Go etcd's indexes that are reserved for each of our entries: the requests of a full batch.
/// Members that are reverted by different releases must agree on it.
const SLOTS: u64 = 256;

/// `etcdserverpb.RequestHeader`, without the ID for which a client would wait.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

/// The Go etcd's index of the state after our entry `index`, which left the store at `revision`.
///
/// It depends only on the log up to that entry, so logs match and compare as they did before. The
/// revision is added because our status adds it, and no client may see the index fall. The start of
/// the epoch is not multiplied, so that moving back and forth does not overflow.
pub(super) fn go_index(index: u64, revision: i64) -> Option<u64> {
    let start = epoch_start(index);
    start.checked_add((index - start) * SLOTS)?.checked_add(u64::try_from(revision).ok()?)
}

/// Applies an entry to the copy, and returns the requests that have the same effect in the Go etcd.
///
/// Requests that we refuse are left out, since the Go etcd has no limits and other permission checks.
pub(super) fn apply(
    copy: &mut StoreCopy,
    v2: &mut GoV2,
    entry: Entry,
) -> Result<Vec<Bytes>, RevertError> {
    let requests = match &entry.payload {
        Payload::Blank => Vec::new(),
        Payload::Membership { .. } => return Err(RevertError::Unsettled("a membership change")),
        Payload::Batch(batch) => batch.requests.clone(),
    };
    let mut revision = copy.reader.revision();
    let trimmed = copy.reader.v2_trimmed();
    let outcomes = copy.machine.apply(vec![entry])?.into_iter().flatten().flatten();
    if copy.reader.v2_trimmed() != trimmed {
        return Err(RevertError::Unsettled("a request to trim the v2 event history"));
    }
    let mut encoded = Vec::new();
    for (request, outcome) in requests.into_iter().zip(outcomes) {
        let Some((op, response)) = request.op.zip(outcome.result.ok()) else { continue };
        if std::mem::replace(&mut revision, outcome.revision) < outcome.revision {
            encoded.extend(v2.follow(&op, &response));
        }
        encoded.extend(encode(op));
    }
    Ok(encoded)
}

/// A request without effect, for the indexes that a batch leaves unused. An empty entry would make
/// the Go etcd's leader visit all leases.
pub(super) fn filler() -> Bytes {
    request(3, &RangeRequest::default())
}

/// Encodes an operation, unless it changes nothing that the Go etcd takes over.
fn encode(op: Op) -> Option<Bytes> {
    Some(match op {
        Op::Put(it) => request(4, &it),
        Op::DeleteRange(it) => request(5, &it),
        Op::Txn(it) => request(6, &it),
        Op::Compaction(it) => request(7, &it),
        Op::LeaseGrant(it) => request(8, &it),
        Op::LeaseRevoke(it) => request(9, &it),
        Op::Alarm(it) if it.action == AlarmAction::Get as i32 => return None,
        Op::Alarm(it) => request(10, &it),
        // etcd 3.3 panics on it. Without it, a lease only lasts longer. The filler keeps the other
        // requests at the same indexes on every reverted member.
        Op::LeaseCheckpoint(_) => filler(),
        Op::AuthEnable(it) => request(1000, &it),
        Op::AuthDisable(it) => request(1011, &it),
        // etcd 3.4 reads only `password`, and would let the user in with an empty one.
        Op::UserAdd(mut it) => {
            it.password.clone_from(&it.hashed_password);
            request(1100, &it)
        }
        Op::UserDelete(it) => request(1101, &it),
        Op::UserChangePassword(mut it) => {
            it.password.clone_from(&it.hashed_password);
            request(1103, &it)
        }
        Op::UserGrantRole(it) => request(1104, &it),
        Op::UserRevokeRole(it) => request(1105, &it),
        Op::RoleAdd(it) => request(1200, &it),
        Op::RoleDelete(it) => request(1201, &it),
        Op::RoleGrantPermission(it) => request(1203, &it),
        Op::RoleRevokePermission(it) => request(1204, &it),
        Op::Authenticate(_)
        | Op::MemberAttributes(_)
        | Op::ClusterVersion(_)
        | Op::TrimV2(_)
        | Op::LimitSet(_)
        | Op::LimitDelete(_) => return None,
    })
}

/// An `etcdserverpb.InternalRaftRequest` with one field. Its caller passes every permission check:
/// the user root exists whenever authentication is enabled.
fn request(field: u32, body: &impl Message) -> Bytes {
    let mut bytes = Vec::new();
    message::encode(field, body, &mut bytes);
    let header = Header { username: ROOT.to_owned(), auth_revision: u64::MAX };
    message::encode(100, &header, &mut bytes);
    bytes.into()
}
