//! Workload on a small store: memory when idle, and memory and disk use after the puts.

use fastrand::Rng;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::wire::Wire;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::server::Server;

const CONNECTIONS: usize = 4;
const IN_FLIGHT: u64 = 100;

/// Measures the server before and after `puts` puts of distinct keys.
pub(crate) async fn run(
    puts: u64,
    server: &Server,
    identity: &Identity,
    quick: bool,
) -> Result<Sample, Error> {
    let idle = server.settle(quick).await?;
    let wires = server.connect(identity, CONNECTIONS).await?;
    let mut clients = JoinSet::new();
    for (client, wire) in (0..IN_FLIGHT).zip(wires.iter().cycle()) {
        clients.spawn(put_every(client, puts, wire.clone()));
    }
    while let Some(client) = clients.join_next().await {
        client??;
    }
    let used = server.settle(quick).await?;
    Ok(Sample::from([
        (Figure::ResidentIdle, idle.resident as f64 / 1e6),
        (Figure::Resident, used.resident as f64 / 1e6),
        (Figure::Anonymous, used.anonymous as f64 / 1e6),
        (Figure::Peak, used.peak as f64 / 1e6),
        (Figure::Disk, server.disk_bytes()? as f64 / 1e6),
    ]))
}

async fn put_every(first: u64, puts: u64, wire: Wire) -> Result<(), Error> {
    let mut rng = Rng::with_seed(first + 1);
    for number in (first..puts).step_by(IN_FLIGHT as usize) {
        wire.call(PUT, &keys::put(number, &mut rng)).await?;
    }
    Ok(())
}
