//! Workload: the CPU that each kind of the leader's threads spends on a put. The kind that
//! spends the most for each of its threads would saturate first on a machine with more cores.

use std::collections::BTreeMap;

use crate::Error;
use crate::client::keys;
use crate::client::unary::Unary;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::process::Thread;
use crate::server::Server;
use crate::workloads::requests::{self, KEYS, Operation};
use crate::workloads::{Sink, go_client};

/// Threads that together take less than this share of the member's CPU get no row.
const MIN_SHARE: f64 = 0.01;

/// Puts `bytes` by the Go client, or else small values at all members. A row's name is
/// "threads: `name`".
pub(crate) async fn run(
    name: &str,
    in_flight: usize,
    bytes: Option<usize>,
    server: &Server,
    identity: &Identity,
    options: &Options,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    let leader = server.leader(identity).await?;
    let wires = server.connect(identity, server.addresses().count()).await?;
    let first = keys::revision(&wires[0]).await?;
    let before = server.threads(leader)?;
    if let Some(bytes) = bytes {
        let outcome = go_client::puts(bytes, in_flight, server, identity, options).await?;
        outcome.error.map_or(Ok(()), Err)?;
    } else {
        let wires = Unary::beside(&wires).await?;
        requests::run_on(Operation::Put, in_flight, &wires, KEYS, server, &options.scale).await?;
        server.idle().await?;
    }
    let puts = (keys::revision(&wires[0]).await? - first) as f64;
    let mut kinds = BTreeMap::<String, (f64, f64)>::new();
    for (id, Thread { name, cpu, .. }) in server.threads(leader)? {
        let spent = cpu.saturating_sub(before.get(&id).map(|old| old.cpu).unwrap_or_default());
        let (count, micros) = kinds.entry(name).or_default();
        *count += 1.0;
        *micros += spent.as_secs_f64() * 1e6 / puts;
    }
    let total: f64 = kinds.values().map(|(_, micros)| micros).sum();
    for (kind, (count, micros)) in kinds {
        if micros >= total * MIN_SHARE {
            let sample = Sample::from([(Figure::Threads, count), (Figure::Cpu, micros)]);
            sink(format!("{kind}: {name}"), in_flight, sample.into());
        }
    }
    Ok(())
}
