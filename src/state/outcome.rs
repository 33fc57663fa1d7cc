//! The result of applying one request.

use tokio::sync::oneshot;

use super::apply::deferred_reads::DeferredRead;
use super::error::ApplyError;
use super::limits::Exceeded;
use super::response::Response;

/// The result of one request of a batch.
#[derive(Debug)]
pub struct Outcome {
    /// The revision for the response header: that of this write, or the current one if nothing was
    /// written.
    pub revision: i64,
    /// The response, or why the request was rejected. A rejected request changes nothing, except
    /// that one which crosses the quota is applied and still gets [`ApplyError::NoSpace`], as in
    /// etcd.
    pub result: Result<Response, ApplyError>,
    /// For a physical compaction: resolves when the last record is deleted. Dropped unresolved if
    /// the node stops.
    pub physical: Option<oneshot::Receiver<()>>,
    /// Reads too large to do during apply, which [`Reader::complete`](super::Reader::complete) adds
    /// to the response later.
    pub late: Vec<DeferredRead>,
    /// The quota behind [`ApplyError::PrefixQuota`], or the exceeded quotas that only log.
    pub exceeded: Vec<Exceeded>,
}
