//! Workload: what a steady trickle of puts writes to disk, with all that it leaves for later.

use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::requests::KEYS;
use crate::workloads::step::within;

pub(crate) const STEADY: &str = "steady puts";

const INTERVAL: Duration = Duration::from_millis(10);
const VALUE_BYTES: usize = 2_048;
/// An idle member still dirties a page now and then.
const QUIET_BYTES: u64 = 64 << 10;

/// The store is empty at first: after a fast fill, the kernel would charge a small write for a whole
/// folio of many pages.
pub(crate) async fn run(
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, server.addresses().count()).await?;
    let puts = u32::try_from(options.scale.steady.as_millis() / INTERVAL.as_millis())?;
    let mut rng = Rng::with_seed(0);
    let before = server.usage()?.written;
    let start = Instant::now();
    for (turn, wire) in (1..=puts).zip(wires.iter().cycle()) {
        tokio::time::sleep_until((start + INTERVAL * turn).into()).await;
        wire.call(PUT, &keys::put_of(VALUE_BYTES, rng.u64(..KEYS), &mut rng)).await?;
    }
    let rate = f64::from(puts) / start.elapsed().as_secs_f64();
    let after = within(options.timeout, written_when_quiet(server, options.scale.quiet)).await?;
    let copies = f64::from(puts) * wires.len() as f64;
    Ok(Sample::from([(Figure::Rate, rate), (Figure::Written, (after - before) as f64 / copies)]))
}

/// The bytes of all members, once they have written next to nothing for `length`.
async fn written_when_quiet(server: &Server, length: Duration) -> Result<u64, Error> {
    let limit = QUIET_BYTES * server.addresses().count() as u64;
    loop {
        let before = server.usage()?.written;
        tokio::time::sleep(length).await;
        let after = server.usage()?.written;
        if after - before < limit {
            return Ok(after);
        }
    }
}
