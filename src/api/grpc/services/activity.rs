//! `Load.Activity`: what this member serves, one message for each interval.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, stream};
use tonic::Status;

use crate::activity::{ClientNames, Grouping, MAX_VIEWERS, Viewer, cut};
use crate::grpc::Shared;
use crate::grpc::identity::{CallCredentials, LongLivedCaller};
use crate::{Backend, errors, header};
use etcd_proto::load::{ActivityRequest, ActivityResponse, SlowWatcher};
use etcd_state::Demand;
use etcd_state::lock_queue::bounds;
use etcd_watch::LaggingWatcher;

const MAX_SEPARATOR_BYTES: usize = 16;
/// With the other lists at their max, a response stays below the 4 MiB that gRPC clients accept.
const MAX_SLOWEST: usize = 100;

pub(crate) async fn activity(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: ActivityRequest,
) -> Result<impl Stream<Item = Result<ActivityResponse, Status>> + Send + Unpin, Status> {
    let backend = Arc::clone(&shared.backend);
    let mut caller = LongLivedCaller::new(credentials);
    caller.admit(&backend, Demand::Administer).await?;
    let interval = setting("interval_ms", request.interval_ms, 1000, &(100..=60_000))?;
    let limit = setting("limit", request.limit, 20, &(1..=1000))?;
    let depth = setting("depth", request.depth, 2, &(1..=16))?;
    let separator = match request.separator.len() {
        0 => Bytes::from_static(b"/"),
        1..=MAX_SEPARATOR_BYTES => Bytes::copy_from_slice(&request.separator),
        length => {
            let allowed = 1..=MAX_SEPARATOR_BYTES;
            return Err(errors::activity_out_of_range("the separator's length", length, &allowed));
        }
    };
    let before = Totals::now(&backend);
    let viewer = backend.activity.view(Grouping { depth, separator });
    let viewer = viewer.ok_or_else(|| errors::too_many_viewers(MAX_VIEWERS))?;
    let interval = Duration::from_millis(interval as u64);
    let reports = Reports { backend, caller, viewer, interval, limit, before };
    Ok(Box::pin(stream::unfold(reports, |mut reports| async move {
        Some((reports.next().await, reports))
    })))
}

/// A number of the request, where zero stands for the default.
fn setting(
    field: &str,
    value: u32,
    default: usize,
    allowed: &RangeInclusive<usize>,
) -> Result<usize, Status> {
    match value as usize {
        0 => Ok(default),
        value if allowed.contains(&value) => Ok(value),
        value => Err(errors::activity_out_of_range(field, value, allowed)),
    }
}

struct Reports {
    backend: Arc<Backend>,
    caller: LongLivedCaller,
    viewer: Viewer,
    interval: Duration,
    limit: usize,
    before: Totals,
}

impl Reports {
    async fn next(&mut self) -> Result<ActivityResponse, Status> {
        let backend = &self.backend;
        tokio::time::sleep_until((self.before.at + self.interval).into()).await;
        let traffic = self.viewer.take(self.limit);
        let now = Totals::now(backend);
        // Checked after the traffic is taken, so that none from after a revocation is sent.
        self.caller.admit(backend, Demand::Administer).await?;
        let before = std::mem::replace(&mut self.before, now);
        let status = backend.node.status().reported_at(backend.reader.revision());
        let watchers = backend.hub.watchers(self.limit.min(MAX_SLOWEST));
        let sync_us = ((now.sync_seconds - before.sync_seconds) * 1e6).ceil() as u64;
        Ok(ActivityResponse {
            header: header::now(backend),
            elapsed_us: u64::try_from((now.at - before.at).as_micros()).unwrap_or(u64::MAX),
            name: backend.settings.name.clone(),
            leader: status.leader.map_or(0, |leader| leader.0),
            is_learner: status.is_learner,
            committed_index: status.committed,
            applied_index: status.applied,
            sync_us: sync_us.checked_div(now.syncs - before.syncs).unwrap_or(0),
            watchers: watchers.all as u64,
            slow_watchers: watchers.lagging as u64,
            slowest: watchers.slowest.iter().map(slow_watcher).collect(),
            leases: backend.reader.lease_table().len() as u64,
            leases_granted: now.granted - before.granted,
            leases_renewed: now.renewed - before.renewed,
            leases_expired: now.expired - before.expired,
            ..traffic
        })
    }
}

fn slow_watcher(watcher: &LaggingWatcher) -> SlowWatcher {
    let (key, range_end) = bounds(&watcher.range);
    SlowWatcher {
        client: Some(ClientNames::of(&watcher.client).to_message()),
        key: cut(key),
        range_end: cut(range_end),
        revisions_behind: watcher.revisions_behind,
    }
}

/// Counters that only grow, at one moment.
#[derive(Clone, Copy)]
struct Totals {
    at: Instant,
    syncs: u64,
    sync_seconds: f64,
    granted: u64,
    renewed: u64,
    expired: u64,
}

impl Totals {
    fn now(backend: &Backend) -> Self {
        let syncs = backend.registry.wal_syncs();
        Self {
            at: Instant::now(),
            syncs: syncs.get_sample_count(),
            sync_seconds: syncs.get_sample_sum(),
            granted: backend.activity.leases_granted(),
            renewed: backend.lessor.renewed(),
            expired: backend.lessor.expired(),
        }
    }
}
