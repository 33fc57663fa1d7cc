//! Workload: how long writes are unavailable after the leader is killed.

use std::time::{Duration, Instant};

use fastrand::Rng;
use rustix::process::Signal;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::wire::Wire;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::server::Server;

/// Interval between new puts. Puts sent while there is no leader may hang until they time out.
const PUT_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout for the election of a new leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Kills the leader `kills` times, and measures the time until another member acknowledges a put.
pub(crate) async fn run(
    kills: usize,
    server: &mut Server,
    identity: &Identity,
) -> Result<Sample, Error> {
    let mut gaps = Vec::new();
    for _ in 0..kills {
        let leader = server.leader(identity).await?;
        let others = server.connect_others(identity, leader).await?;
        first_put(&others, Instant::now()).await?;
        let start = Instant::now();
        server.end(leader, Signal::KILL)?;
        gaps.push(first_put(&others, start).await?.as_secs_f64() * 1e3);
        server.revive(leader)?;
        // Wait until the restarted member has caught up, so that the next kill again leaves a
        // quorum.
        first_put(&server.connect(identity, 3).await?, Instant::now()).await?;
    }
    gaps.sort_by(f64::total_cmp);
    let middle = gaps.get(gaps.len() / 2).copied().unwrap_or(f64::NAN);
    let worst = gaps.last().copied().unwrap_or(f64::NAN);
    Ok(Sample::from([(Figure::Failover, middle), (Figure::FailoverWorst, worst)]))
}

/// The time from `start` until the first of many puts is acknowledged.
async fn first_put(wires: &[Wire], start: Instant) -> Result<Duration, Error> {
    let mut puts = JoinSet::new();
    let mut beat = tokio::time::interval(PUT_INTERVAL);
    let mut begun = 0;
    while start.elapsed() < ELECTION_TIMEOUT {
        tokio::select! {
            Some(done) = puts.join_next() => if done? { return Ok(start.elapsed()) },
            _ = beat.tick() => {
                for wire in wires {
                    begun += 1;
                    let wire = wire.clone();
                    let put = keys::put(begun % 100, &mut Rng::with_seed(begun));
                    puts.spawn(async move { wire.call(PUT, &put).await.is_ok() });
                }
            }
        }
    }
    Err(format!("no put was acknowledged within {ELECTION_TIMEOUT:?}").into())
}
