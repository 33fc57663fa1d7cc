//! Workload: puts of large, incompressible values. It writes a fixed number of bytes, so that a
//! fast server does not fill the disk.

use std::ops::Range;

use etcd::proto::etcdserverpb::PutRequest;
use fastrand::Rng;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::wire::Wire;
use crate::figures::Outcome;
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::requests::KEYS;
use crate::workloads::step::Step;

/// The server's CPU includes the flushes and merges that follow the last put.
pub(crate) async fn run(
    bytes: usize,
    in_flight: usize,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let wire = server.wire(identity).await?;
    let each = (options.scale.megabytes * 1_000_000).div_ceil(bytes * in_flight);
    let (name, timeout) = (in_flight.to_string(), options.timeout);
    let step = Step { name: &name, server, puts: None, until_idle: true, timeout };
    let (share, mut last_puts) = (KEYS / in_flight as u64, Vec::new());
    let outcome = step.measure(async {
        let numbers = |client: u64| client * share..(client + 1) * share;
        let write = |client: u64| write(wire.clone(), numbers(client), each, bytes);
        let clients: JoinSet<_> = (0..in_flight as u64).map(write).collect();
        last_puts = clients.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(())
    });
    let outcome = outcome.await?;
    for put in &last_puts {
        keys::check(&wire, put).await?;
    }
    Ok(outcome.per_operation((each * in_flight) as u64))
}

/// Puts random keys among `numbers`, and returns the last request.
async fn write(
    wire: Wire,
    numbers: Range<u64>,
    puts: usize,
    bytes: usize,
) -> Result<PutRequest, Error> {
    let (mut rng, mut put) = (Rng::with_seed(numbers.start), PutRequest::default());
    for _ in 0..puts {
        put = keys::put_of(bytes, rng.u64(numbers.clone()), &mut rng);
        wire.call(PUT, &put).await?;
    }
    Ok(put)
}
