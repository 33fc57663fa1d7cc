//! Workload: the memory that idle watchers take.

use etcd::proto::etcdserverpb::WatchCreateRequest;

use crate::Error;
use crate::client::keys;
use crate::client::watching::Watching;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Scale;
use crate::server::Server;

const CONNECTIONS: usize = 10;
const PER_STREAM: usize = 100;

/// Opens one watcher per key, and measures the server's memory before and after.
pub(crate) async fn run(
    server: &Server,
    identity: &Identity,
    scale: &Scale,
    quick: bool,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, CONNECTIONS).await?;
    let before = server.settle(quick).await?;
    let mut streams = Vec::new();
    for (number, wire) in (0..scale.idle / PER_STREAM).zip(wires.iter().cycle()) {
        let first = (number * PER_STREAM) as u64;
        let watchers = (first..first + PER_STREAM as u64).map(|number| WatchCreateRequest {
            key: keys::key(number),
            ..WatchCreateRequest::default()
        });
        streams.push(Watching::open(wire, watchers.collect()).await?);
    }
    let after = server.settle(quick).await?;
    let grown = after.resident.saturating_sub(before.resident) as f64;
    let count = (streams.len() * PER_STREAM) as f64;
    Ok(Sample::from([
        (Figure::PerWatcher, grown / count),
        (Figure::Resident, after.resident as f64 / 1e6),
    ]))
}
