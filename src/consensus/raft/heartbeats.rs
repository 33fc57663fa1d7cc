//! Sends a leader's heartbeats, and warns the operator when they are late: before followers start an election.
//!
//! A leader that a quorum does not answer is of no use, but followers that hear it vote for no other member;
//! and one of them may be the only member that reaches a quorum. So it pauses its heartbeats for long enough
//! for an election, and resumes them for as long: only its log may hold everything.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::consensus::node::Core;
use crate::consensus::peers::Links;
use crate::consensus::propose::proposer::Shared;
use crate::tasks::Stop;

/// Triggers a heartbeat at each interval while this member leads.
pub(crate) async fn beat(
    core: Core,
    shared: Arc<Shared>,
    links: Links,
    every: Duration,
    stop: Stop,
) {
    let mut next = tokio::time::interval(every);
    next.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last = shared.clock.now();
    let (mut heard_at, mut acked) = (last, None);
    loop {
        tokio::select! {
            () = stop.stopped() => return,
            _ = next.tick() => {}
        }
        let leads = shared.leadership.borrow().is_leader;
        let unanswered = {
            let (now, metrics) = (shared.clock.now(), core.metrics());
            let metrics = metrics.borrow_watched();
            let is_alone = metrics.membership_config.voter_ids().eq([metrics.id]);
            // openraft dates a response by its request, which makes it a round trip older than it is.
            if !metrics.state.is_leader() || is_alone || metrics.last_quorum_acked != acked {
                (heard_at, acked) = (now, metrics.last_quorum_acked);
            }
            now.duration_since(heard_at)
        };
        if !send(&core, leads, speaks(unanswered, shared.limits.election)).await {
            // The leadership task reports why the core has ended.
            return;
        }
        let (now, allowed) = (shared.clock.now(), 2 * every);
        let over = now.duration_since(last).saturating_sub(allowed);
        last = now;
        // A single member sends no heartbeats.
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

/// Whether a leader sends heartbeats that a quorum has not answered for so long.
fn speaks(unanswered: Duration, election: Duration) -> bool {
    let Some(since) = unanswered.checked_sub(election) else { return true };
    // An election takes up to one and a quarter of the timeout.
    let turn = since.as_micros() / (election * 3 / 2).as_micros().max(1);
    !turn.is_multiple_of(2)
}

/// `false` once the core has ended. The consensus loop sends the heartbeats of a leader, which is waited for: they are
/// late when it is held up.
async fn send(core: &Core, leads: bool, speaks: bool) -> bool {
    (!speaks || core.trigger().heartbeat().await.is_ok())
        && ((speaks && !leads) || core.with_raft_state(|_| ()).await.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_quorum_lets_the_others_elect_and_then_tries_again() {
        let election = Duration::from_secs(1);
        let spoken: Vec<bool> =
            (0..=11).map(|half| speaks(half * election / 2, election)).collect();
        let (yes, no) = (true, false);
        assert_eq!(spoken, [yes, yes, no, no, no, yes, yes, yes, no, no, no, yes]);
    }
}
