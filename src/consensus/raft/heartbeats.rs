//! Sends the leader's heartbeats, and warns when they are late.
//!
//! A leader that no quorum acknowledges is useless, yet followers that hear it vote for nobody
//! else, and one of them may be the only member that reaches a quorum. So such a leader alternates:
//! it pauses its heartbeats long enough for an election, then resumes them for as long, since it
//! may be the only member with a complete log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::silence::Silence;
use crate::node::Core;
use crate::peers::Links;
use crate::propose::proposer::Shared;
use etcd_base::tasks::{Stop, ticks};

/// Triggers a heartbeat at each interval while this member leads.
pub(crate) async fn run_heartbeats(
    core: Core,
    shared: Arc<Shared>,
    links: Links,
    mut role: watch::Receiver<()>,
    every: Duration,
    stop: Stop,
) {
    let mut next = ticks(every);
    let mut last = Instant::now();
    let mut heard_at = last;
    let mut acked = None;
    let mut silence = Silence::checked_every(2 * every);
    loop {
        while !core.server_metrics().borrow_watched().state.is_leader() {
            let Some(Ok(())) = stop.until(role.changed()).await else { return };
            last = Instant::now();
            heard_at = last;
        }
        if stop.until(next.tick()).await.is_none() {
            return;
        }
        let leads = shared.leadership.borrow().is_leader;
        let unacknowledged = {
            let now = Instant::now();
            let metrics = core.metrics();
            let metrics = metrics.borrow_watched();
            let is_alone = metrics.membership_config.voter_ids().eq([metrics.id]);
            // Record when a new quorum acknowledgement is seen: openraft dates it by the request
            // that it answers, a round trip too early.
            if !metrics.state.is_leader() || is_alone || metrics.last_quorum_acked != acked {
                heard_at = now;
                acked = metrics.last_quorum_acked;
            }
            silence.since(heard_at, now.duration_since(heard_at))
        };
        if !send(&core, leads, should_send(unacknowledged, shared.limits.election)).await {
            // The leadership task reports why openraft has stopped.
            return;
        }
        let now = Instant::now();
        let allowed = 2 * every;
        let over = now.duration_since(last).saturating_sub(allowed);
        last = now;
        // Without peers there are no heartbeats, so none can be late.
        if leads && !over.is_zero() && !links.all().is_empty() {
            shared.metrics.late_heartbeats.inc();
            tracing::warn!(
                "heartbeat-interval" = ?every,
                "expected-duration" = ?allowed,
                "exceeded-duration" = ?over,
                "leader failed to send out heartbeat on time; took too long, leader is overloaded \
                 likely from slow disk"
            );
        }
    }
}

/// Whether a leader should send heartbeats after a quorum has not acknowledged any for this long.
fn should_send(unacknowledged: Duration, election: Duration) -> bool {
    let Some(since) = unacknowledged.checked_sub(election) else { return true };
    // Each pause lasts 1.5 election timeouts, because an election starts within 1.25.
    let turn = since.as_micros() / (election * 3 / 2).as_micros().max(1);
    !turn.is_multiple_of(2)
}

/// Triggers a heartbeat if `should_send`. A leader then waits for openraft's core task, so that a
/// stalled core shows as a late heartbeat. Returns `false` once openraft has stopped.
async fn send(core: &Core, leads: bool, should_send: bool) -> bool {
    (!should_send || core.trigger().heartbeat().await.is_ok())
        && ((should_send && !leads) || core.with_raft_state(|_| ()).await.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_quorum_lets_the_others_elect_and_then_tries_again() {
        let election = Duration::from_secs(1);
        let sent: Vec<bool> =
            (0..=11).map(|half| should_send(half * election / 2, election)).collect();
        let yes = true;
        let no = false;
        assert_eq!(sent, [yes, yes, no, no, no, yes, yes, yes, no, no, no, yes]);
    }
}
