//! Workload: puts to the leader of members that are far apart and have slow disks.

use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Scale;
use crate::server::Server;
use crate::workloads::requests::{self, Operation};
use crate::{Error, relay, slow_disk};

/// No put can be faster than a round trip to a follower and the sync there, so the median is also
/// given as a multiple of those.
pub(crate) async fn run(
    in_flight: usize,
    server: &Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    let mut sample = requests::run(Operation::Put, (in_flight, 1), server, identity, scale).await?;
    sample.remove(&Figure::BeyondSync);
    let round_trip = relay::round_trip()?.as_secs_f64() * 1e6;
    let sync = slow_disk::sync_time()?.as_secs_f64() * 1e6;
    let median = sample.get(&Figure::P50).copied().unwrap_or(f64::NAN);
    sample.extend([
        (Figure::RoundTrip, round_trip),
        (Figure::Sync, sync),
        (Figure::OverLimit, median / (round_trip + sync)),
    ]);
    Ok(sample)
}
