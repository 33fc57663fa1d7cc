//! The `ResponseHeader` of gRPC responses.

use super::Backend;
use etcd_proto::etcdserverpb::ResponseHeader;

/// This member's header at `revision`, which is zero for responses without a revision.
pub fn at(backend: &Backend, revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        cluster_id: backend.cluster.0,
        member_id: backend.member.0,
        revision,
        raft_term: backend.node.status().term,
    })
}

/// This member's header at the store's current revision.
pub fn now(backend: &Backend) -> Option<ResponseHeader> {
    at(backend, backend.reader.revision())
}

/// Adds the cluster ID, member ID and Raft term to a response header that has only the revision.
pub fn complete(backend: &Backend, header: Option<ResponseHeader>) -> Option<ResponseHeader> {
    at(backend, header.map_or(0, |header| header.revision))
}
