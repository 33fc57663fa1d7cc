//! Starts an election when the leader has been silent for the election timeout (Raft thesis,
//! section 3.4).
//!
//! openraft's own timer waits for its leader lease and then for its own timeout, and gives
//! heartbeats and votes less time than either. To elect after one election timeout that way, a
//! response would get less than half of it, too little for distant members. With this timer,
//! openraft's request timeouts can be a whole election timeout.

use std::time::Duration;

use openraft::async_runtime::Instant as _;
use tokio::time::{Instant, sleep};

use super::silence::Silence;
use crate::node::Core;
use crate::peers::Network;
use crate::settings::Settings;
use etcd_base::tasks::{Stop, until_tick};
use etcd_storage::wal::Latency;

/// Campaigns whenever the election timeout passes, until `stop`.
pub(crate) async fn run_election_timer(
    core: Core,
    network: Network,
    wal_latency: Latency,
    settings: Settings,
    stop: Stop,
) {
    // The leadership task reports why openraft has stopped.
    stop.until(campaign_on_silence(&core, &network, &wal_latency, settings)).await;
}

/// The election timer's loop; returns only when openraft has stopped.
async fn campaign_on_silence(
    core: &Core,
    network: &Network,
    wal_latency: &Latency,
    settings: Settings,
) -> Option<()> {
    let election = settings.election;
    let mut last_campaign = Instant::now();
    let mut known_vote = None;
    let mut vote_changed = last_campaign;
    let mut has_campaigned = false;
    let mut jitter = random_fraction();
    let mut waited = Silence::checked_every(election / 2);
    loop {
        let state = core.with_raft_state(|state| {
            (state.server_state.is_leader(), *state.vote_ref(), state.vote_last_modified())
        });
        let (leads, vote, heard) = state.await.ok()?;
        if known_vote.replace(vote) != Some(vote) {
            vote_changed = Instant::now();
        }
        if leads {
            last_campaign = Instant::now();
            has_campaigned = false;
        }
        let since_campaign = last_campaign.elapsed();
        let silence = heard.map(|heard| heard.elapsed()).filter(|it| *it < since_campaign);
        let timeout = if vote.committed && silence.is_some() {
            has_campaigned = false;
            network.forget_longer_log();
            first_timeout(election, jitter)
        } else if network.has_seen_longer_log() {
            // A voter has a longer log: delay, or without pre-vote we would disrupt its campaign.
            election + retry_timeout(election, has_campaigned, jitter)
        } else {
            retry_timeout(election, has_campaigned, jitter)
        };
        let waited = waited.since((heard, last_campaign), silence.unwrap_or(since_campaign));
        let left = timeout.saturating_sub(waited);
        let syncing = time_for_syncs(wal_latency.newest_sync(), settings.heartbeat);
        let left = left.max(syncing.saturating_sub(vote_changed.elapsed()));
        if left.is_zero() {
            network.forget_longer_log();
            // openraft ignores the election trigger on a learner.
            core.trigger().elect(settings.pre_vote).await.ok()?;
            last_campaign = Instant::now();
            jitter = random_fraction();
            has_campaigned = true;
        } else {
            // Wake early: granting a vote during the sleep can shorten the wait before campaigning,
            // to no less than half an election timeout.
            sleep(left.min(until_tick(election / 2))).await;
        }
    }
}

/// How long after the leader's last message to campaign: after the other voters' leader lease ends,
/// and on average sooner than etcd, which waits between one and two election timeouts.
fn first_timeout(election: Duration, jitter: f64) -> Duration {
    election.mul_f64(1.05 + 0.2 * jitter)
}

/// The timeout after a start, a campaign or a granted vote. Votes split when members campaign
/// within one message delay of each other, so after a campaign the random spread is as wide as etcd's.
fn retry_timeout(election: Duration, has_campaigned: bool, jitter: f64) -> Duration {
    let spread = if has_campaigned { 1.0 } else { 0.15 };
    election.mul_f64(0.5 + spread * jitter)
}

/// How long not to campaign after this member's vote has changed, if its disk is slow. The others
/// probably are as slow: each must finish a running sync and then sync its own vote, and is silent
/// meanwhile. Another campaign would begin all that again.
fn time_for_syncs(sync: Duration, heartbeat: Duration) -> Duration {
    if sync > heartbeat { 3 * sync } else { Duration::ZERO }
}

/// A random number from 0 to 1. Without system randomness, members still differ in when they last
/// heard from the leader.
fn random_fraction() -> f64 {
    f64::from(getrandom::u32().unwrap_or(u32::MAX / 2)) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_secs(1);

    #[test]
    fn a_silent_leader_gets_the_whole_election_timeout() {
        assert!(first_timeout(ELECTION, 0.0) > ELECTION);
        assert!(first_timeout(ELECTION, 1.0) <= ELECTION * 5 / 4);
    }

    #[test]
    fn a_failed_campaign_spreads_the_next_one_over_an_election_timeout() {
        let spread = |has_campaigned| {
            let [min, max] =
                [0.0, 1.0].map(|jitter| retry_timeout(ELECTION, has_campaigned, jitter));
            (max - min).as_millis()
        };
        assert_eq!([false, true].map(spread), [150, 1000]);
    }
}
