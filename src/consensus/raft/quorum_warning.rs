//! Logs a repeated warning while this member has no quorum, naming the unreachable voters.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use crate::membership::members_of;
use crate::node::Core;
use crate::peers::Links;
use crate::propose::proposer::Shared;
use etcd_base::tasks::Stop;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_state::Reader;

/// Election timeouts between two checks for a quorum; long enough for an ordinary election.
const CHECK_EVERY: u32 = 2;
/// Interval between repeated warnings about a missing quorum.
const REPEAT_AFTER: Duration = Duration::from_secs(15);

/// The task that warns about a missing quorum.
pub(crate) struct QuorumWarning {
    pub(crate) core: Core,
    pub(crate) shared: Arc<Shared>,
    pub(crate) links: Links,
    /// Reads the members' names from the state machine, for the warning about a missing quorum.
    pub(crate) reader: Reader,
}

impl QuorumWarning {
    pub(crate) async fn run(self, stop: Stop) {
        stop.until(self.watch()).await;
    }

    async fn watch(&self) {
        let mut lost_at = None;
        let quiet = RateLimitedLog::once_in(REPEAT_AFTER);
        loop {
            sleep(CHECK_EVERY * self.shared.limits.election).await;
            let Some(unreachable) = self.missing_quorum().await else {
                lost_at = None;
                quiet.reset();
                continue;
            };
            let now = Instant::now();
            let Some(since) = lost_at else {
                lost_at = Some(now);
                continue;
            };
            if self.shared.is_among_go.load(Ordering::Relaxed) {
                continue;
            }
            let advice = if unreachable.is_empty() {
                "all members respond, so check whether the disk of one hangs, or run `etcdctl doctor`"
            } else {
                "start the unreachable members, or repair the network to them"
            };
            quiet.log(|_| {
                tracing::warn!(
                    "local-member-id" = %self.links.identity().member,
                    "unreachable-members" = unreachable.join(", "),
                    "has-leader" = self.shared.leadership.borrow().leader.is_some(),
                    duration = ?(now - since),
                    "this member has no quorum; {advice}"
                );
            });
        }
    }

    /// Describes the voters that do not respond; `None` if this member has a leader and reaches a
    /// quorum. Knowing a leader is not enough, since one without a quorum still sends heartbeats
    /// intermittently.
    async fn missing_quorum(&self) -> Option<Vec<String>> {
        let mut voters = members_of(&self.core.server_metrics().borrow_watched().membership_config);
        voters.retain(|member| !member.is_learner);
        let leadership = *self.shared.leadership.borrow();
        let probes = voters.iter().map(async |voter| {
            let responds = self.links.responds(voter.id, self.shared.limits.election).await;
            (!responds).then_some(voter)
        });
        let unreachable: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
        if leadership.leader.is_some() && 2 * unreachable.len() < voters.len() {
            return None;
        }
        let published = self.reader.members();
        let described = unreachable.into_iter().map(|voter| {
            let name = published.get(voter.id).map_or(&voter.name, |member| &member.name);
            format!("{} ({name} at {})", voter.id, voter.peer_urls.join(","))
        });
        Some(described.collect())
    }
}
