//! Workload: large values that overwrite a few keys, for long enough that flushes and merges count.

use std::time::Instant;

use bytes::Bytes;
use etcd::proto::etcdserverpb::PutRequest;
use fastrand::Rng;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::wire::Wire;
use crate::figures::{Figure, Outcome};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::step::Step;

const KEYS: u64 = 500;
/// Values are cut from so many random bytes, so that they cost nothing to make and do not compress.
const POOL_BYTES: usize = 32 << 20;

/// The small puts beside the load have a connection of their own.
pub(crate) async fn run(
    bytes: usize,
    in_flight: usize,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let pool = keys::put_of(POOL_BYTES + bytes, 0, &mut Rng::with_seed(0)).value;
    let wire = server.wire(identity).await?;
    let beside = server.wire(identity).await?;
    let before = server.usage()?;
    let step = Step {
        name: "overwrites",
        server,
        puts: Some(&beside),
        until_idle: true,
        timeout: options.timeout,
    };
    let mut puts = 0;
    let outcome = step.measure(async {
        let end = Instant::now() + options.scale.sustained;
        let mut writers = JoinSet::new();
        for seed in 0..in_flight {
            writers.spawn(write(wire.clone(), pool.clone(), seed as u64, end));
        }
        puts = writers.join_all().await.into_iter().sum::<Result<_, _>>()?;
        Ok(())
    });
    let mut outcome = outcome.await?;
    let written = server.usage()?.written - before.written;
    outcome.sample.insert(Figure::Written, written as f64 / puts as f64);
    Ok(outcome.per_operation(puts))
}

/// Returns the number of puts.
async fn write(wire: Wire, pool: Bytes, seed: u64, end: Instant) -> Result<u64, Error> {
    let mut rng = Rng::with_seed(seed);
    let bytes = pool.len() - POOL_BYTES;
    let mut puts = 0;
    while Instant::now() < end {
        let from = rng.usize(..POOL_BYTES);
        let key = keys::key(rng.u64(..KEYS));
        let value = pool.slice(from..from + bytes);
        wire.call(PUT, &PutRequest { key, value, ..PutRequest::default() }).await?;
        puts += 1;
    }
    Ok(puts)
}
