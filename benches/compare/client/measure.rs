//! Closed-loop load generation: each client waits for a response before its next request.

use std::future::Future;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::Error;
use crate::figures::{Figure, Sample};
use crate::options::Scale;
use crate::process::Usage;
use crate::server::Server;

/// A load generator with one request in flight.
pub(crate) trait Client: Send + 'static {
    /// Sends one request and waits for the response. Returns the latency to record, or `None` to
    /// record the duration of the whole step.
    fn step(&mut self) -> impl Future<Output = Result<Option<Duration>, Error>> + Send;
}

/// Warms up, then measures the clients. One step counts as `weight` operations.
pub(crate) async fn measure<C: Client>(
    server: &Server,
    scale: &Scale,
    clients: Vec<C>,
    weight: usize,
) -> Result<Sample, Error> {
    let (clients, _) = drive(clients, scale.warm_up).await?;
    let profile = server.profile(&clients.len().to_string()).await?;
    let server_before = server.usage()?;
    let own_before = Usage::of("self")?;
    let start = Instant::now();
    let (_clients, mut latencies) = drive(clients, scale.length).await?;
    let seconds = start.elapsed().as_secs_f64();
    let server_after = server.usage()?;
    let own_after = Usage::of("self")?;
    drop(profile);
    latencies.sort_unstable();
    let operations = (latencies.len() * weight) as f64;
    let spent = |before: &Usage, after: &Usage| (after.cpu - before.cpu).as_secs_f64();
    let server_cpu = spent(&server_before, &server_after);
    Ok(Sample::from([
        (Figure::Rate, operations / seconds),
        (Figure::P50, percentile(&latencies, 0.5)),
        (Figure::P99, percentile(&latencies, 0.99)),
        (Figure::P999, percentile(&latencies, 0.999)),
        (Figure::Cpu, server_cpu * 1e6 / operations.max(1.0)),
        (Figure::Peak, server_after.peak as f64 / 1e6),
        (Figure::ServerBusy, server_cpu / seconds),
        (Figure::ClientBusy, spent(&own_before, &own_after) / seconds),
    ]))
}

/// Runs the clients for `length`, and returns their latencies in microseconds.
async fn drive<C: Client>(clients: Vec<C>, length: Duration) -> Result<(Vec<C>, Vec<u32>), Error> {
    let end = Instant::now() + length;
    let mut tasks = JoinSet::new();
    for client in clients {
        tasks.spawn(work(client, end));
    }
    let mut clients = Vec::new();
    let mut latencies = Vec::new();
    while let Some(task) = tasks.join_next().await {
        let (client, seen) = task??;
        clients.push(client);
        latencies.extend(seen);
    }
    Ok((clients, latencies))
}

async fn work<C: Client>(mut client: C, end: Instant) -> Result<(C, Vec<u32>), Error> {
    let mut latencies = Vec::new();
    loop {
        let start = Instant::now();
        if start >= end {
            return Ok((client, latencies));
        }
        let took = client.step().await?.unwrap_or_else(|| start.elapsed());
        latencies.push(took.as_micros().try_into().unwrap_or(u32::MAX));
    }
}

/// The latency that this share of the requests stayed under.
pub(crate) fn percentile(sorted: &[u32], share: f64) -> f64 {
    let rank = (sorted.len() as f64 * share) as usize;
    let value = sorted.get(rank.min(sorted.len().saturating_sub(1)));
    value.copied().map_or(f64::NAN, f64::from)
}
