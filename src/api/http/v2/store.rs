//! The nodes among the keys of version 3: how they are read, and changed only if no other request has changed them.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;
use parking_lot::Mutex;

use super::event::Stored;
use super::fault::{Code, Fault};
use super::history::RecentChanges;
use super::number;
use super::path::Path;
use super::stats::Stats;
use crate::api::backend::Backend;
use crate::api::grpc::check_write;
use crate::api::status;
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, RequestOp, TxnRequest,
};
use crate::proto::internal::TrimV2;
use crate::proto::internal::request::Op;
use crate::state::membership::TRIM_V2_LEVEL;
use crate::state::{Response, quota};

/// Bytes of the nodes that one answer may hold.
const MOST: usize = 16 << 20;
/// How often a write that waits for a trim to make room checks again.
const TRIM_POLL: Duration = Duration::from_millis(10);

/// The nodes. Clones share them.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) backend: Arc<Backend>,
    pub(super) stats: Arc<Stats>,
    recent: Arc<Mutex<RecentChanges>>,
}

/// What leads to a node, as of one revision.
pub(super) struct Look {
    pub(super) revision: i64,
    /// The directories above it that are there.
    pub(super) above: Vec<Stored>,
    /// The first on the way, or the node itself, that is not there.
    pub(super) missing: Option<Path>,
    /// The node.
    pub(super) node: Option<Stored>,
}

impl Store {
    pub(super) fn new(backend: Arc<Backend>) -> Self {
        Self { backend, stats: Arc::new(Stats::new()), recent: Arc::default() }
    }

    /// The revision of the state as it is here.
    pub(super) fn revision(&self) -> i64 {
        self.backend.reader.revision()
    }

    /// Adds what every good answer tells of the cluster.
    pub(super) fn describe(&self, headers: &mut HeaderMap, index: i64) {
        let status = self.backend.node.status();
        headers.insert("content-type", HeaderValue::from_static("application/json"));
        number(headers, "x-etcd-cluster-id", &self.backend.cluster);
        number(headers, "x-etcd-index", &self.numbering().index(index));
        number(headers, "x-raft-index", &status.applied);
        number(headers, "x-raft-term", &status.term);
    }

    /// Goes from the root to a node.
    ///
    /// # Errors
    /// A file is in the way.
    pub(super) fn look(&self, path: &Path) -> Result<Look, Fault> {
        let revision = self.revision();
        let mut look = Look { revision, above: Vec::new(), missing: None, node: None };
        for above in path.above() {
            let found = self.nodes(above.key(), Bytes::new(), revision)?.pop();
            match found {
                Some(found) if found.record.dir => look.above.push(found),
                Some(_) => return Err(Fault::new(Code::NotADirectory, above)),
                None => {
                    look.missing = Some(above);
                    return Ok(look);
                }
            }
        }
        if !path.is_root() {
            look.node = self.nodes(path.key(), Bytes::new(), revision)?.pop();
            look.missing = look.node.is_none().then(|| path.clone());
        }
        Ok(look)
    }

    /// The nodes with keys in a range, as of a revision.
    ///
    /// # Errors
    /// [`Code::EventsCleared`] if a trim has passed the revision meanwhile.
    pub(super) fn nodes(
        &self,
        key: Bytes,
        range_end: Bytes,
        revision: i64,
    ) -> Result<Vec<Stored>, Fault> {
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        let read = self.backend.reader.range_within(&request, MOST);
        let read = read.map_err(|error| Fault::new(Code::RaftInternal, error))?;
        if revision < self.backend.reader.v2_trimmed() {
            return Err(Fault::new(
                Code::EventsCleared,
                "the revision was trimmed while it was read",
            ));
        }
        let numbering = self.numbering();
        Ok(read.kvs.iter().filter_map(Stored::of).map(|node| node.numbered(numbering)).collect())
    }

    /// Makes changes if all comparisons hold, and returns the revision; `None` if one does not.
    pub(super) async fn commit(
        &self,
        compare: Vec<Compare>,
        success: Vec<RequestOp>,
    ) -> Result<Option<i64>, Fault> {
        let op = Op::Txn(TxnRequest { compare, success, failure: Vec::new() });
        let bytes = quota::cost(&op);
        match self.propose(op).await? {
            (revision, Response::Txn(txn)) if txn.succeeded => {
                self.trim_if_due(revision, bytes).await;
                Ok(Some(revision))
            }
            (_, Response::Txn(_)) => Ok(None),
            (_, other) => {
                Err(Fault::new(Code::RaftInternal, format!("{other:?} to a transaction")))
            }
        }
    }

    /// Counts a change, and has old ones trimmed. The next trim makes up for one that fails.
    async fn trim_if_due(&self, revision: i64, bytes: u64) {
        let reader = &self.backend.reader;
        let members = reader.members();
        let free = reader.quota().saturating_sub(reader.quota_used());
        let due = {
            let mut recent = self.recent.lock();
            recent.forget_up_to(reader.v2_trimmed());
            recent.add(revision, bytes, free, members.present().count() as u64)
        };
        let Some(revision) = due.filter(|_| members.all_understand(TRIM_V2_LEVEL)) else { return };
        if let Err(error) = self.backend.proposer.propose(Op::TrimV2(TrimV2 { revision })).await {
            tracing::debug!(%error, revision, "the history of version 2 was not trimmed");
        }
    }

    /// Waits while the quota has no room for a request and old records are being deleted.
    async fn wait_for_room(&self, op: &Op) {
        let reader = &self.backend.reader;
        let deleted = async {
            while reader.is_compacting() && !reader.has_room(op) {
                tokio::time::sleep(TRIM_POLL).await;
            }
        };
        // After a timeout the quota refuses the request.
        let _ = tokio::time::timeout(self.backend.limits.request_timeout(), deleted).await;
    }

    /// A lease that ends what is attached to it after so many seconds.
    pub(super) async fn grant(&self, ttl: u64) -> Result<i64, Fault> {
        let id = self.backend.ids.next_lease().0;
        let ttl = i64::try_from(ttl).unwrap_or(i64::MAX);
        self.propose(Op::LeaseGrant(LeaseGrantRequest { id, ttl })).await?;
        Ok(id)
    }

    /// Ends a lease that nothing is attached to any more. One that is not there is no fault.
    pub(super) async fn forget(&self, lease: i64) {
        let request = Op::LeaseRevoke(LeaseRevokeRequest { id: lease });
        if let Err(fault) = self.propose(request).await {
            tracing::debug!(?fault, "a lease of version 2 is left to end by itself");
        }
    }

    async fn propose(&self, op: Op) -> Result<(i64, Response), Fault> {
        self.wait_for_room(&op).await;
        check_write(&self.backend, &op).await.map_err(|status| failed(&status))?;
        let outcome = self.backend.proposer.propose(op).await;
        let outcome = outcome.map_err(|error| failed(&status::of_propose(error)))?;
        let response = outcome.result.map_err(|error| failed(&status::of_apply(error)))?;
        Ok((outcome.revision, response))
    }
}

fn failed(status: &tonic::Status) -> Fault {
    let is_leaderless = status.message().contains("no leader");
    let code = if is_leaderless { Code::DuringElection } else { Code::RaftInternal };
    Fault::new(code, status.message())
}

/// That a node is as it was seen: zero says that there is none.
pub(super) fn unchanged(key: Bytes, modified: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key,
        target_union: Some(TargetUnion::ModRevision(modified)),
        ..Compare::default()
    }
}
