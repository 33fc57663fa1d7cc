//! Applies an offline tool's own requests to a new state machine, one log entry per call.

use std::sync::Arc;

use crate::error::SnapshotError;
use etcd_consensus::RestorePoint;
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};
use etcd_state::{Entry, Machine, Payload};

pub struct Appender<'a> {
    pub machine: &'a mut Machine,
    /// The newest applied entry.
    pub last: &'a mut RestorePoint,
}

impl Appender<'_> {
    /// Applies `ops` as the next log entry, bypassing authorization. Fails if one is refused.
    pub fn append(&mut self, ops: Vec<Op>) -> Result<(), SnapshotError> {
        if ops.is_empty() {
            return Ok(());
        }
        let request = |op| Request { op: Some(op), internal: true, ..Request::default() };
        let requests = ops.into_iter().map(request).collect();
        let payload = Payload::Batch(Arc::new(ProposalBatch { origin: 0, id: 0, requests }));
        self.last.position += 1;
        let entry = Entry { log_id: self.last.log_id(), index: self.last.position, payload };
        let outcomes = self.machine.apply(vec![entry])?.into_iter().flatten().flatten();
        outcomes.into_iter().try_for_each(|it| it.result.map(drop).map_err(SnapshotError::Refused))
    }
}
