//! Workload: watchers of different prefixes start at an old revision, as those of a Kubernetes API
//! server do when it reconnects.

use etcd::proto::etcdserverpb::WatchCreateRequest;
use fastrand::Rng;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::unary::Unary;
use crate::client::watching::Watching;
use crate::client::wire::Wire;
use crate::figures::Outcome;
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;
use crate::workloads::aging::{self, Contents};
use crate::workloads::step::Step;

const WATCHERS: u64 = 100;
/// How often all watchers catch up. One pass is too short for CPU times in steps of 10 ms.
const PASSES: u64 = 3;

/// Every key is overwritten once, by a put of its own. One operation is one delivered event.
pub(crate) async fn run(
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let wires = server.connect(identity, 1).await?;
    let each = options.scale.items / WATCHERS;
    let stored = Contents::small_values(each * WATCHERS);
    stored.scatter(&wires).await?;
    stored.overwrite_and_compact(&wires).await?;
    let start_revision = keys::revision(&wires[0]).await? + 1;
    let unary = Unary::beside(&wires).await?.pop().ok_or("no connection")?;
    let writers: JoinSet<_> =
        (0..WATCHERS).map(|prefix| overwrite(unary.clone(), prefix * each, each)).collect();
    writers.join_all().await.into_iter().collect::<Result<(), _>>()?;
    drop((unary, wires));
    aging::restart(server, identity).await?;
    let wires = server.connect(identity, 1).await?;
    let timeout = options.timeout;
    let step = Step { name: "catch-up", server, puts: None, until_idle: false, timeout };
    let outcome = step.measure(async {
        for _ in 0..PASSES {
            let watch = |prefix: u64| watch(wires[0].clone(), prefix * each, each, start_revision);
            let watchers: JoinSet<_> = (0..WATCHERS).map(watch).collect();
            watchers.join_all().await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    });
    Ok(outcome.await?.per_operation(PASSES * WATCHERS * each))
}

async fn overwrite(wire: Unary, first: u64, count: u64) -> Result<(), Error> {
    let mut rng = Rng::with_seed(!first);
    for number in first..first + count {
        wire.call(PUT, &keys::put(number, &mut rng)).await?;
    }
    Ok(())
}

/// Watches `count` keys on a stream of its own, until the event of each has arrived in order.
async fn watch(wire: Wire, first: u64, count: u64, start_revision: i64) -> Result<(), Error> {
    let mut next = first;
    let end = first + count;
    let create = WatchCreateRequest {
        key: keys::key(first),
        range_end: keys::key(end),
        start_revision,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let mut watching = Watching::open(&wire, vec![create]).await?;
    while next < end {
        for event in watching.next().await? {
            if event.prev_kv.is_none_or(|previous| previous.key != keys::key(next)) {
                return Err(format!("no event with the previous value of key {next}").into());
            }
            next += 1;
        }
    }
    Ok(())
}
