//! Reads a leader's replication progress from openraft's metrics.

use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::Instant;

use super::types::{LogId, TypeConfig};

/// The last entry that a follower is known to have; `None` unless this member leads.
pub(crate) fn matched(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Option<LogId> {
    metrics.replication.as_ref()?.get(&id).copied().flatten()
}

/// Whether a follower has responded to the leader within `limit`.
pub(crate) fn responded_recently(
    metrics: &RaftMetrics<TypeConfig>,
    id: u64,
    limit: Duration,
) -> bool {
    let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(&id).copied().flatten());
    heard.is_some_and(|heard| heard.elapsed() <= limit)
}
