//! Workload: many leases with a key each end together, as when a fleet of clients is cut off.

use std::ops::Range;
use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use fastrand::Rng;
use futures::future::try_join_all;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::{GRANT, TXN};
use crate::client::keys::{self, BATCH};
use crate::client::wire::Wire;
use crate::figures::{Figure, Outcome};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::step::Step;

/// Batches of grants in flight.
const GRANTERS: u64 = 8;
/// The shortest TTL that a server grants as requested.
const MIN_TTL: Duration = Duration::from_secs(2);
/// A TTL is whole seconds, so the deadlines spread over one.
const SPREAD: Duration = Duration::from_secs(1);
/// The measurement begins so long before the first deadline.
const LEAD: Duration = Duration::from_millis(500);
/// How long after the last deadline the remaining keys are counted and the workload ends.
const MAX_OVERDUE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One operation is one lease that was revoked; the rate counts from the first deadline.
pub(crate) async fn run(
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let wire = server.wire(identity).await?;
    let puts = server.wire(identity).await?;
    let leases = options.scale.items;
    // A tenth as many leases, which stay, show how long granting will take.
    let staying = leases / 10;
    let start = Instant::now();
    grant(&wire, leases..leases + staying, start + Duration::from_secs(3_600)).await?;
    let deadline = Instant::now() + start.elapsed() * 15 + MIN_TTL + SPREAD + LEAD;
    let last = grant(&wire, 0..leases, deadline).await?;
    let first = deadline - SPREAD;
    tokio::time::sleep_until((first - LEAD).into()).await;
    let timeout = options.timeout;
    let step = Step { name: "expiry", server, puts: Some(&puts), until_idle: false, timeout };
    let mut left = leases;
    let mut counted = last;
    let outcome = step.measure(async {
        while left > 0 && counted < last + MAX_OVERDUE {
            tokio::time::sleep(POLL_INTERVAL).await;
            left = keys::count(&wire, leases, 0).await?;
            counted = Instant::now();
            if left < leases && counted < first {
                return Err("a key was deleted before its lease had ended".into());
            }
        }
        Ok(())
    });
    let mut outcome = outcome.await?.per_operation(leases - left);
    if left == 0 && keys::count(&wire, leases + staying, 0).await? != staying {
        return Err("the key of a lease that has not ended was deleted".into());
    }
    outcome.sample.insert(Figure::Rate, (leases - left) as f64 / seconds(first, counted));
    outcome.sample.insert(Figure::Left, left as f64);
    outcome.sample.extend((left == 0).then(|| (Figure::Overdue, seconds(last, counted))));
    Ok(outcome)
}

fn seconds(from: Instant, to: Instant) -> f64 {
    to.saturating_duration_since(from).as_secs_f64()
}

/// Gives each key a lease that ends in the second before `deadline`, and returns the last end.
async fn grant(wire: &Wire, numbers: Range<u64>, deadline: Instant) -> Result<Instant, Error> {
    let part = |granter: u64| {
        grant_part(wire.clone(), numbers.start + granter * BATCH..numbers.end, deadline)
    };
    let granters: JoinSet<_> = (0..GRANTERS).map(part).collect();
    let ends = granters.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(ends.into_iter().max().unwrap_or(deadline))
}

async fn grant_part(wire: Wire, numbers: Range<u64>, deadline: Instant) -> Result<Instant, Error> {
    let mut rng = Rng::with_seed(numbers.start);
    let mut last = Instant::now();
    for first in numbers.clone().step_by((GRANTERS * BATCH) as usize) {
        let batch = first..numbers.end.min(first + BATCH);
        let now = Instant::now();
        let ttl = Duration::from_secs(deadline.saturating_duration_since(now).as_secs());
        if ttl < MIN_TTL {
            return Err("granting the leases became too slow for them to end together".into());
        }
        last = last.max(now + ttl);
        let id = |number: u64| number as i64 + 1;
        let request = |number| LeaseGrantRequest { id: id(number), ttl: ttl.as_secs() as i64 };
        let requests: Vec<_> = batch.clone().map(request).collect();
        let grants: Vec<_> = requests.iter().map(|request| wire.call(GRANT, request)).collect();
        try_join_all(grants).await?;
        let put = |number| PutRequest { lease: id(number), ..keys::put(number, &mut rng) };
        let txn = keys::txn(batch.map(put));
        wire.call(TXN, &txn).await?;
    }
    Ok(last)
}
