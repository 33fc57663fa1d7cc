//! Read access to the limits, and the reporting of exceeded quotas.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Reader;
use crate::limits::{Exceeded, Limits};
use etcd_proto::load::{Limit, LimitStatus};

impl Reader {
    /// The current limits. The pointer stays the same until they change.
    pub fn limits(&self) -> Arc<Limits> {
        Arc::clone(&self.shared.published.load().limits)
    }

    /// Whether any user or certificate has a limit. Cheap enough for every request.
    pub fn has_rates(&self) -> bool {
        self.shared.has_rates.load(Ordering::Relaxed)
    }

    /// All limits in the order of [`Limits::iter`], and the revision of their used bytes.
    pub fn limit_statuses(&self) -> (i64, Vec<LimitStatus>) {
        let state = self.shared.published.load_full();
        let status =
            |limit: &Limit, used_bytes| LimitStatus { limit: Some(limit.clone()), used_bytes };
        let rates = state.limits.rates().map(|limit| status(limit, 0));
        let quotas = state.limits.quotas().iter();
        let quotas = quotas.map(|quota| status(&quota.limit, state.root.live_bytes(&quota.range)));
        (state.revision, rates.chain(quotas).collect())
    }

    /// Counts and logs that a write of `user` exceeded a quota. Only the member that responds to
    /// the client does so, which leaves out the other members and replays of the log.
    pub fn count_exceeded(&self, exceeded: &Exceeded, user: &str) {
        self.shared.metrics.quotas.count(exceeded, user);
    }

    /// Updates the metrics of quotas and of the last backup, for each scrape: it costs writes nothing.
    pub fn refresh_metrics(&self) {
        self.shared.metrics.last_backup.show(self.members().last_backup());
        self.shared.metrics.quotas.refresh(&self.shared.published.load());
    }
}
