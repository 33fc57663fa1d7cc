//! Workload: a snapshot under write load. Measures its duration, the stall of writes and its
//! memory.

use std::time::Duration;

use etcd::proto::etcdserverpb::SnapshotRequest;

use crate::Error;
use crate::client::calls::SNAPSHOT;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::stall;

const CONNECTIONS: usize = 2;
/// The last message of a snapshot stream is only the SHA-256 hash.
const HASH_BYTES: usize = 32;
/// Interval between samples of the server's memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Streams a snapshot from a loaded server while other clients write.
pub(crate) async fn run(
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, CONNECTIONS).await?;
    // The snapshot gets its own connection, as with `etcdctl snapshot save`.
    let reader = server.connect(identity, 1).await?;
    let reader = reader.first().ok_or("no connection")?;
    let length = options.scale.length;
    let mut before = 0;
    let quiet = stall::during(&wires, async {
        tokio::time::sleep(length).await;
        before = server.usage()?.anonymous;
        Ok(())
    });
    let quiet = quiet.await?;
    let mut peak = before;
    let busy = stall::during(&wires, async {
        let read = async {
            let mut blobs = reader.read(SNAPSHOT, &SnapshotRequest {}).await?;
            while blobs.next().await?.blob.len() != HASH_BYTES {}
            Ok::<(), Error>(())
        };
        let sample_memory = async {
            loop {
                peak = peak.max(server.usage()?.anonymous);
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        };
        tokio::select! {
            ended = read => ended,
            failed = sample_memory => failed,
        }
    });
    let busy = busy.await?;
    let millis = |time: Duration| time.as_secs_f64() * 1e3;
    Ok(Sample::from([
        (Figure::SnapshotTook, busy.took.as_secs_f64()),
        (Figure::QuietWait, millis(quiet.wait)),
        (Figure::SnapshotWait, millis(busy.wait)),
        (Figure::SnapshotGrowth, (peak - before) as f64 / 1e6),
        (Figure::SnapshotFailed, busy.failed as f64),
    ]))
}
