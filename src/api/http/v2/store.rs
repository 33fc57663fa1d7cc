//! Reads v2 nodes from the v3 store, and writes them with optimistic transactions.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;
use parking_lot::Mutex;

use super::error::{Code, V2Error};
use super::event::Stored;
use super::history::RecentChanges;
use super::number;
use super::path::Path;
use super::stats::Stats;
use crate::backend::Backend;
use crate::errors;
use crate::grpc::{check_prefix_quotas, check_write};
use etcd_base::types::etcd_error::EtcdError;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, RangeResponse, RequestOp,
    TxnRequest,
};
use etcd_proto::internal::TrimV2;
use etcd_proto::internal::request::Op;
use etcd_state::{Response, quota};

/// Poll interval of a v2 write that waits for old v2 history to be deleted to free quota.
const TRIM_POLL: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub(super) struct Store {
    pub(super) backend: Arc<Backend>,
    pub(super) stats: Arc<Stats>,
    recent: Arc<Mutex<RecentChanges>>,
}

/// The result of resolving a v2 path at one revision.
pub(super) struct Lookup {
    pub(super) revision: i64,
    /// The existing ancestor directories of a v2 path.
    pub(super) above: Vec<Stored>,
    /// The first missing ancestor, or the path itself if only the node is missing.
    pub(super) missing: Option<Path>,
    pub(super) node: Option<Stored>,
}

impl Store {
    pub(super) fn new(backend: Arc<Backend>) -> Self {
        let stats = Arc::new(Stats::new(&backend.registry));
        Self { backend, stats, recent: Arc::default() }
    }

    pub(super) fn revision(&self) -> i64 {
        self.backend.reader.revision()
    }

    /// Adds the cluster ID, index and term headers of a successful v2 response.
    pub(super) fn describe(&self, headers: &mut HeaderMap, index: i64) {
        let status = self.backend.node.status().reported_at(self.backend.reader.revision());
        headers.insert("content-type", HeaderValue::from_static("application/json"));
        number(headers, "x-etcd-cluster-id", &self.backend.cluster);
        number(headers, "x-etcd-index", &self.numbering().index(index));
        number(headers, "x-raft-index", &status.applied);
        number(headers, "x-raft-term", &status.term);
    }

    /// Looks up a v2 node and its ancestors, from the root down. Fails if an ancestor is a file.
    pub(super) fn lookup(&self, path: &Path) -> Result<Lookup, V2Error> {
        let revision = self.revision();
        let mut lookup = Lookup { revision, above: Vec::new(), missing: None, node: None };
        for above in path.above() {
            let found = self.nodes(above.key(), Bytes::new(), revision)?.pop();
            match found {
                Some(found) if found.record.dir => lookup.above.push(found),
                Some(_) => return Err(V2Error::new(Code::NotADirectory, above)),
                None => {
                    lookup.missing = Some(above);
                    return Ok(lookup);
                }
            }
        }
        if !path.is_root() {
            lookup.node = self.nodes(path.key(), Bytes::new(), revision)?.pop();
            lookup.missing = lookup.node.is_none().then(|| path.clone());
        }
        Ok(lookup)
    }

    /// The nodes in a key range at `revision`.
    pub(super) fn nodes(
        &self,
        key: Bytes,
        range_end: Bytes,
        revision: i64,
    ) -> Result<Vec<Stored>, V2Error> {
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        let read = self.range(&request)?;
        let numbering = self.numbering();
        Ok(read.kvs.iter().filter_map(Stored::of).map(|node| node.numbered(numbering)).collect())
    }

    pub(super) fn has_descendants(&self, path: &Path, revision: i64) -> Result<bool, V2Error> {
        let (key, range_end) = path.below();
        let request =
            RangeRequest { key, range_end, revision, count_only: true, ..RangeRequest::default() };
        Ok(self.range(&request)?.count > 0)
    }

    /// Fails with [`Code::EventsCleared`] if a trim has passed the request's revision meanwhile.
    fn range(&self, request: &RangeRequest) -> Result<RangeResponse, V2Error> {
        let Backend { disk, reader, .. } = &*self.backend;
        let read = disk.read(|| reader.range(request));
        let read = read.map_err(|error| V2Error::new(Code::RaftInternal, error))?;
        if request.revision < self.backend.reader.v2_trimmed() {
            return Err(V2Error::new(
                Code::EventsCleared,
                "the v2 event history was trimmed during this request, and no longer includes the \
                 revision that was being read",
            ));
        }
        Ok(read)
    }

    /// Commits a transaction and returns its revision; `None` if a comparison failed.
    pub(super) async fn commit(
        &self,
        compare: Vec<Compare>,
        success: Vec<RequestOp>,
    ) -> Result<Option<i64>, V2Error> {
        let op = Op::Txn(TxnRequest { compare, success, failure: Vec::new() });
        let bytes = quota::cost(&op);
        match self.propose(op).await? {
            (revision, Response::Txn(txn)) if txn.succeeded => {
                self.trim_if_due(revision, bytes).await;
                Ok(Some(revision))
            }
            (_, Response::Txn(_)) => Ok(None),
            (_, other) => {
                Err(V2Error::new(Code::RaftInternal, format!("{other:?} to a transaction")))
            }
        }
    }

    /// Records a v2 change and proposes deleting old v2 history if that is due. If the deletion
    /// fails, the next one covers it.
    async fn trim_if_due(&self, revision: i64, bytes: u64) {
        let reader = &self.backend.reader;
        let members = reader.members();
        let free = reader.quota().saturating_sub(reader.quota_used());
        let due = {
            let mut recent = self.recent.lock();
            recent.forget_up_to(reader.v2_trimmed());
            recent.add(revision, bytes, free, members.present().count() as u64)
        };
        let Some(revision) = due else { return };
        if let Err(error) = self.backend.proposer.propose(Op::TrimV2(TrimV2 { revision })).await {
            tracing::debug!(%error, revision, "failed to trim the v2 event history");
        }
    }

    /// Waits while the quota is exhausted and a running trim or compaction is freeing space.
    async fn wait_for_room(&self, op: &Op) {
        let reader = &self.backend.reader;
        let deleted = async {
            while reader.is_compacting() && !reader.has_room(op) {
                tokio::time::sleep(TRIM_POLL).await;
            }
        };
        // If the wait for free space times out, the quota check rejects the request.
        let _ = tokio::time::timeout(self.backend.request_timeout(), deleted).await;
    }

    /// Grants the lease that implements a node's TTL.
    pub(super) async fn grant(&self, ttl: u64) -> Result<i64, V2Error> {
        let id = self.backend.ids.next_lease().0;
        let ttl = i64::try_from(ttl).unwrap_or(i64::MAX);
        self.propose(Op::LeaseGrant(LeaseGrantRequest { id, ttl })).await?;
        Ok(id)
    }

    /// Revokes a lease that no node uses any more. On failure it is left to expire.
    pub(super) async fn forget(&self, lease: i64) {
        let request = Op::LeaseRevoke(LeaseRevokeRequest { id: lease });
        if let Err(error) = self.propose(request).await {
            tracing::debug!(
                fault = ?error,
                "failed to revoke the lease of a v2 key; the lease will expire by itself"
            );
        }
    }

    async fn propose(&self, op: Op) -> Result<(i64, Response), V2Error> {
        self.wait_for_room(&op).await;
        check_write(&self.backend, &op).await.map_err(|status| failed(&status))?;
        let outcome = self.backend.proposer.propose(op).await;
        let outcome = outcome.map_err(|error| failed(&errors::of_propose(error)))?;
        check_prefix_quotas(&self.backend, &outcome, "")
            .map_err(|status| V2Error { may_be_applied: false, ..failed(&status) })?;
        let response = outcome.result.map_err(|error| failed(&errors::of_apply(error)))?;
        Ok((outcome.revision, response))
    }
}

fn failed(status: &tonic::Status) -> V2Error {
    let is_leaderless = EtcdError::NoLeader.is_in(status.message());
    let code = match status.code() {
        tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::InvalidField,
        _ if is_leaderless => Code::DuringElection,
        _ => Code::RaftInternal,
    };
    V2Error::new(code, status.message())
}

/// A comparison that `key` still has the mod revision `modified`; zero means that it does not
/// exist.
pub(super) fn unchanged(key: Bytes, modified: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key,
        target_union: Some(TargetUnion::ModRevision(modified)),
        ..Compare::default()
    }
}
