//! Workloads that run with and without a [`Feature`].

use std::time::{Duration, Instant};

use etcd::proto::load::{ActivityRequest, ActivityResponse};
use fastrand::Rng;

use crate::Error;
use crate::client::calls::{ACTIVITY, PUT};
use crate::client::keys;
use crate::client::measure::{Client, measure};
use crate::client::unary::Unary;
use crate::client::wire::Exchange;
use crate::feature::{Feature, METRICS_FLAG, metric};
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::{Options, Scale};
use crate::server::Server;
use crate::workloads::aging::Contents;
use crate::workloads::archive::Agent;
use crate::workloads::requests::{self, KEYS, Operation};
use crate::workloads::step::within;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Load {
    Unlimited(Operation),
    /// So many puts a second, if the server takes them.
    Offered(u32),
    /// Gets among so many keys, which a restart has left in the store's files alone.
    ColdGets(u64),
}

/// Measures a load, and checks that `feature` has kept up with it.
pub(crate) async fn run(
    load: Load,
    feature: Option<Feature>,
    in_flight: usize,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let stored = if let Load::ColdGets(count) = load { count } else { KEYS };
    if matches!(load, Load::Offered(_) | Load::Unlimited(Operation::Put)) {
        keys::fill(&server.connect(identity, 1).await?, stored).await?;
    } else {
        Contents::small_values(stored).age(server, identity).await?;
    }
    let filled = keys::revision(&server.wire(identity).await?).await?;
    let agent = match feature {
        Some(Feature::Archive) => {
            let agent = within(options.timeout, Agent::start(server, identity)).await?;
            Some((agent.usage()?, agent))
        }
        _ => None,
    };
    let viewer = match feature {
        Some(Feature::Activity) => {
            let request = ActivityRequest { limit: 100, ..ActivityRequest::default() };
            Some(server.wire(identity).await?.read(ACTIVITY, &request).await?)
        }
        _ => None,
    };
    let wires = Unary::beside(&server.connect(identity, 1).await?).await?;
    let scale = &options.scale;
    let unlimited =
        |operation| requests::run_on(operation, in_flight, &wires, stored, server, scale);
    let mut sample = match load {
        Load::Unlimited(operation) => unlimited(operation).await?,
        Load::ColdGets(_) => unlimited(Operation::Get).await?,
        Load::Offered(rate) => offer(rate, in_flight, &wires[0], server, scale).await?,
    };
    if let Some((before, mut agent)) = agent {
        let ended = Instant::now();
        let puts = within(options.timeout, agent.catch_up(server, identity)).await? - filled;
        let after = agent.usage()?;
        sample.extend([
            (Figure::AgentLag, ended.elapsed().as_secs_f64()),
            (Figure::AgentCpu, (after.cpu - before.cpu).as_secs_f64() * 1e6 / puts as f64),
            (Figure::AgentPeak, after.peak as f64 / 1e6),
        ]);
    }
    if feature == Some(Feature::Audit) {
        let address = server.flag(METRICS_FLAG).ok_or("the member serves no metrics")?;
        if metric(address, "etcd_rs_audit_lines_total")? < sample[&Figure::Rate] / 2.0 {
            return Err("the puts were not audited".into());
        }
        sample.insert(Figure::Dropped, metric(address, "etcd_rs_audit_dropped_lines_total")?);
    }
    if let Some(viewer) = viewer {
        within(options.timeout, counted(viewer, sample[&Figure::Rate] / 2.0)).await?;
    }
    Ok(sample)
}

/// Reads reports until they have counted so many requests.
async fn counted(
    mut viewer: Exchange<ActivityRequest, ActivityResponse>,
    mut requests: f64,
) -> Result<(), Error> {
    while requests > 0.0 {
        requests -= viewer.next().await?.total.unwrap_or_default().requests as f64;
    }
    Ok(())
}

async fn offer(
    rate: u32,
    in_flight: usize,
    wire: &Unary,
    server: &Server,
    scale: &Scale,
) -> Result<Sample, Error> {
    let count = u32::try_from(in_flight)?;
    let gap = Duration::from_secs(1) / rate;
    let start = Instant::now();
    let client = |number: u32| Paced {
        wire: wire.clone(),
        due: start + gap * number,
        interval: gap * count,
        rng: Rng::with_seed(number.into()),
    };
    measure(server, scale, (0..count).map(client).collect(), 1).await
}

/// Puts on a schedule. After a slow response it catches up without pauses.
struct Paced {
    wire: Unary,
    due: Instant,
    interval: Duration,
    rng: Rng,
}

impl Client for Paced {
    async fn step(&mut self) -> Result<Option<Duration>, Error> {
        if self.due > Instant::now() {
            tokio::time::sleep_until(self.due.into()).await;
        }
        self.due += self.interval;
        let start = Instant::now();
        let number = self.rng.u64(..KEYS);
        self.wire.call(PUT, &keys::put(number, &mut self.rng)).await?;
        Ok(Some(start.elapsed()))
    }
}
