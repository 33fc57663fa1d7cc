//! Proposes v2 nodes. Each transaction holds only if the one before it was this writer's, so the
//! nodes of two members never mix.

use futures::future::{join, join_all};
use tokio::time::sleep;

use super::{PAUSE, V2Pending};
use crate::MigrationError;
use crate::go::v2::V2Node;
use crate::go::v2_writes::{self, current, to_text};
use crate::import::alarm_ops;
use etcd_base::failpoint::{self, Point};
use etcd_consensus::{ProposeError, Proposer};
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{
    AlarmType, Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
};
use etcd_proto::internal::request::Op;
use etcd_proto::mvccpb::KeyValue;
use etcd_snapshot::SnapshotError;
use etcd_state::lease::Lease;
use etcd_state::{ApplyError, Reader};

/// Keeps two v2 imports from interleaving: every transaction checks and updates this key.
pub(super) const CLAIM_KEY: &str = "/_etcd/v2.import";
/// More than what a node, and the rest of a transaction, add to a path and a value.
const OVERHEAD_BYTES: usize = 512;

/// The size of a request that is sure to hold this node.
pub(crate) fn request_bytes(path: &str, node: &V2Node) -> usize {
    OVERHEAD_BYTES + path.len() + node.value.as_ref().map_or(0, |value| to_text(value).len())
}

pub(super) struct Writer<'a> {
    proposer: Proposer,
    reader: &'a Reader,
    max_bytes: usize,
    /// The claim as this writer has last seen it.
    claim: KeyValue,
}

impl<'a> Writer<'a> {
    pub(super) fn new(proposer: Proposer, reader: &'a Reader, max_bytes: usize) -> Self {
        Self { proposer, reader, max_bytes, claim: KeyValue::default() }
    }

    /// Replaces all nodes, unless `claim` or `numbering` has changed. Returns whether it got to the end.
    pub(super) async fn write(
        &mut self,
        pending: &V2Pending,
        claim: KeyValue,
        numbering: &KeyValue,
    ) -> Result<bool, MigrationError> {
        self.claim = claim;
        let clear = vec![op(Request::RequestDeleteRange(v2_writes::all_nodes()))];
        if !self.step(numbering, &[], clear).await? {
            return Ok(false);
        }
        let mut numbers = 0..u32::MAX;
        for nodes in self.chunks(pending) {
            let (leases, puts) = v2_writes::writes(&nodes, self.reader, &mut numbers);
            if !self.step(numbering, &leases, puts).await? {
                return Ok(false);
            }
            failpoint::hit(Point::V2Nodes);
        }
        let claim = DeleteRangeRequest { key: CLAIM_KEY.into(), ..DeleteRangeRequest::default() };
        let last = Request::RequestPut(v2_writes::numbering(pending.index, true, self.reader));
        self.commit(numbering, &[], vec![op(Request::RequestDeleteRange(claim)), op(last)]).await?;
        Ok(current(self.reader, CLAIM_KEY)?.mod_revision == 0)
    }

    fn chunks<'n>(&self, pending: &'n V2Pending) -> Vec<Vec<(&'n String, &'n V2Node)>> {
        let mut chunks: Vec<Vec<_>> = Vec::new();
        let mut room = 0;
        for (path, node) in &pending.nodes {
            let bytes = request_bytes(path, node);
            match chunks.last_mut().filter(|_| bytes <= room) {
                Some(chunk) => chunk.push((path, node)),
                None => {
                    chunks.push(vec![(path, node)]);
                    // The lease of a node that has expired lasts a second, so a step must be quick.
                    room = self.max_bytes.min(256 * OVERHEAD_BYTES);
                }
            }
            room = room.saturating_sub(bytes);
        }
        chunks
    }

    /// Commits `writes` with a new claim. The store says whether that has worked, since a proposal
    /// that times out or crosses the quota may be applied all the same.
    async fn step(
        &mut self,
        numbering: &KeyValue,
        leases: &[Lease],
        mut writes: Vec<RequestOp>,
    ) -> Result<bool, MigrationError> {
        let token = format!("{:016x}", fastrand::u64(..));
        let claim = PutRequest {
            key: CLAIM_KEY.into(),
            value: token.clone().into(),
            ..PutRequest::default()
        };
        writes.push(op(Request::RequestPut(claim)));
        self.commit(numbering, leases, writes).await?;
        self.claim = current(self.reader, CLAIM_KEY)?;
        Ok(self.claim.value == token)
    }

    /// Alarms are lifted meanwhile: they refuse these writes, and no member serves `alarm disarm` yet.
    async fn commit(
        &self,
        numbering: &KeyValue,
        leases: &[Lease],
        success: Vec<RequestOp>,
    ) -> Result<(), MigrationError> {
        let compare = vec![unchanged(&self.claim), unchanged(numbering)];
        let alarms = self.reader.alarms().list(AlarmType::None);
        let raise = || self.propose(alarm_ops(&alarms, AlarmAction::Activate));
        let mut ops = alarm_ops(&alarms, AlarmAction::Deactivate);
        ops.extend(leases.iter().map(v2_writes::grant));
        ops.push(Op::Txn(TxnRequest { compare, success, failure: Vec::new() }));
        // Proposals that are made together enter the log in order, usually as one entry.
        let (written, _) = join(self.propose(ops), raise()).await;
        while !alarms.iter().all(|it| self.reader.alarms().is_raised(it.member_id, it.alarm())) {
            raise().await?;
            sleep(PAUSE).await;
        }
        written
    }

    /// Fails only if another attempt would be no different.
    async fn propose(&self, ops: Vec<Op>) -> Result<(), MigrationError> {
        let proposals: Vec<_> = ops.into_iter().map(|op| self.proposer.propose(op)).collect();
        for outcome in join_all(proposals).await {
            match outcome.map(|outcome| outcome.result) {
                Err(error @ (ProposeError::Stopped | ProposeError::TooLarge { .. })) => {
                    return Err(MigrationError::NotConvertible(error.to_string()));
                }
                Ok(Err(error @ ApplyError::PrefixQuota)) => {
                    return Err(SnapshotError::Refused(error).into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn unchanged(kv: &KeyValue) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: kv.key.clone(),
        target_union: Some(TargetUnion::ModRevision(kv.mod_revision)),
        ..Compare::default()
    }
}
