//! Applies compactions. Only the revision is recorded here; `Machine::maintain` deletes the records
//! later.

use tokio::sync::oneshot;

use super::{Apply, Waiter};
use crate::error::ApplyError;
use crate::hash::rolling::Change;
use crate::metrics::OpCounts;
use etcd_base::types::range::V2_PREFIX;
use etcd_proto::etcdserverpb::CompactionRequest;

impl Apply<'_> {
    /// Records a compaction. For a `physical` request, returns a receiver that fires once the
    /// records are deleted.
    pub(super) fn compact(
        &mut self,
        request: CompactionRequest,
    ) -> Result<Option<oneshot::Receiver<()>>, ApplyError> {
        let at = request.revision;
        if at <= self.tables.compactions.scheduled {
            return Err(ApplyError::Compacted);
        }
        if at > self.tables.writer.visible() {
            return Err(ApplyError::FutureRevision);
        }
        self.tables.compactions.scheduled = at;
        // Keep compaction progress out of the hash that members compare: it differs between them.
        self.tables.compactions.store(self.changes.unhashed_batch());
        self.changes.rolling.add(Change::Compaction, &at.to_be_bytes(), &[]);
        self.tables.writer.set_compacted(at);
        // Count one range, because etcd reads a key to get the revision for its response.
        self.tables.op_totals.add(OpCounts { ranges: 1, ..OpCounts::default() });
        Ok(request.physical.then(|| {
            let (done, wait) = oneshot::channel();
            self.tables.waiters.push(Waiter { at, done });
            wait
        }))
    }

    /// Records a trim of the v2 API's history. Members propose trims independently, so an outdated
    /// one is ignored.
    pub(super) fn trim_v2(&mut self, at: i64) {
        if at <= self.tables.v2_trim.revision || at >= self.tables.writer.visible() {
            return;
        }
        self.tables.v2_trim.revision = at;
        self.tables.v2_trim.store(self.changes.unhashed_batch());
        self.changes.rolling.add(Change::Compaction, &at.to_be_bytes(), V2_PREFIX);
    }
}
