//! Workload: puts to members that are far apart and have slow disks.

use crate::client::keys;
use crate::client::unary::Unary;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Scale;
use crate::server::Server;
use crate::workloads::requests::{self, KEYS, Operation};
use crate::{Error, relay, slow_disk};

/// The member to which the client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower,
}

/// No put at the leader can be faster than a round trip to a follower and the sync there, so its
/// median is also given as a multiple of those.
pub(crate) async fn run(
    role: Role,
    in_flight: usize,
    server: &Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, 2).await?;
    let (leader, follower) = wires.split_at(1);
    keys::fill(leader, KEYS).await?;
    let wires = Unary::beside(if role == Role::Leader { leader } else { follower }).await?;
    let mut sample =
        requests::run_on(Operation::Put, in_flight, &wires, KEYS, server, scale).await?;
    let round_trip = relay::round_trip()?.as_secs_f64() * 1e6;
    let sync = slow_disk::sync_time()?.as_secs_f64() * 1e6;
    sample.extend([(Figure::RoundTrip, round_trip), (Figure::Sync, sync)]);
    if let (Role::Leader, Some(median)) = (role, sample.get(&Figure::P50)) {
        sample.insert(Figure::OverLimit, median / (round_trip + sync));
    }
    Ok(sample)
}
