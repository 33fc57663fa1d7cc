//! Workload that imitates kube-apiserver: compare-and-swap updates, gets, paged lists, creations
//! and deletions, and watches of all keys with `prev_kv`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use fastrand::Rng;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::{RANGE, TXN};
use crate::client::keys;
use crate::client::measure::{Client, measure};
use crate::client::watching::Watching;
use crate::client::wire::Wire;
use crate::figures::Sample;
use crate::identity::Identity;
use crate::options::Scale;
use crate::server::Server;
use crate::workloads::Concurrency;
use crate::workloads::aging::Contents;

const OBJECTS: u64 = 10_000;
/// Keys in one page of a list request.
const PAGE: i64 = 500;
/// Number of watches over all keys.
const WATCHES: usize = 3;
/// Percentages of updates, gets, and creations or deletions. The remaining requests are lists.
const UPDATES: u64 = 55;
const READS: u64 = 30;
const CREATIONS: u64 = 10;

pub(crate) async fn run(
    Concurrency { in_flight, connections }: Concurrency,
    server: &mut Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    Contents::small_values(OBJECTS).age(server, identity).await?;
    let wires = server.connect(identity, connections).await?;
    let seen = Arc::new(AtomicU64::new(0));
    let mut watchers = JoinSet::new();
    for wire in wires.iter().cycle().take(WATCHES) {
        let everything = keys::between(0, u64::MAX / 8);
        let create = WatchCreateRequest {
            key: everything.key,
            range_end: everything.range_end,
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let mut watching = Watching::open(wire, vec![create]).await?;
        let seen = Arc::clone(&seen);
        watchers.spawn(async move {
            while let Ok(events) = watching.next().await {
                seen.fetch_add(events.len() as u64, Ordering::Relaxed);
            }
        });
    }
    let share = OBJECTS / in_flight as u64;
    let written = Arc::new(AtomicU64::new(0));
    let controllers = (0..in_flight as u64).zip(wires.iter().cycle()).map(|(number, wire)| {
        let own = (0..share).map(|index| (number + index * in_flight as u64, 0)).collect();
        let wire = wire.clone();
        let rng = Rng::with_seed(number + 1);
        Controller { wire, rng, own, transient: OBJECTS + number, written: Arc::clone(&written) }
    });
    let sample = measure(server, scale, controllers.collect(), 1).await?;
    // Every write must arrive on every watch.
    let all = written.load(Ordering::Relaxed) * WATCHES as u64;
    let arrive = async {
        while seen.load(Ordering::Relaxed) < all {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    if tokio::time::timeout(Duration::from_secs(30), arrive).await.is_err() {
        let seen = seen.load(Ordering::Relaxed);
        return Err(format!("the watches delivered {seen} of {all} events").into());
    }
    Ok(sample)
}

struct Controller {
    wire: Wire,
    rng: Rng,
    /// Numbers of the objects only this controller writes, and their newest known revisions.
    own: Vec<(u64, i64)>,
    /// Number of the object that this controller creates and deletes in turn.
    transient: u64,
    /// Successful writes, each of which every watch must deliver.
    written: Arc<AtomicU64>,
}

impl Client for Controller {
    async fn step(&mut self) -> Result<Option<Duration>, Error> {
        let chance = self.rng.u64(..100);
        if chance < UPDATES {
            self.update().await?;
        } else if chance < UPDATES + READS {
            self.wire.call(RANGE, &keys::get(self.rng.u64(..OBJECTS))).await?;
        } else if chance < UPDATES + READS + CREATIONS {
            self.create_or_delete().await?;
        } else {
            let page = keys::between(self.rng.u64(..OBJECTS), u64::MAX / 8);
            self.wire.call(RANGE, &RangeRequest { limit: PAGE, ..page }).await?;
        }
        Ok(None)
    }
}

impl Controller {
    /// Updates an object if its mod revision is unchanged; otherwise reads the current revision.
    async fn update(&mut self) -> Result<(), Error> {
        let index = self.rng.u64(..self.own.len() as u64) as usize;
        let (number, revision) = *self.own.get(index).ok_or("a controller without objects")?;
        let put = Request::RequestPut(keys::put(number, &mut self.rng));
        let get = Request::RequestRange(keys::get(number));
        let response = self.wire.call(TXN, &guarded(number, revision, put, get)).await?;
        let now = if response.succeeded {
            self.written.fetch_add(1, Ordering::Relaxed);
            response.header.map(|header| header.revision)
        } else {
            response.responses.first().and_then(modified)
        };
        if let Some(entry) = self.own.get_mut(index) {
            entry.1 = now.ok_or("a response without a revision")?;
        }
        Ok(())
    }

    /// Creates the object that is not there, or deletes the one that is.
    async fn create_or_delete(&mut self) -> Result<(), Error> {
        let put = Request::RequestPut(keys::put(self.transient, &mut self.rng));
        let delete = Request::RequestDeleteRange(DeleteRangeRequest {
            key: keys::key(self.transient),
            ..DeleteRangeRequest::default()
        });
        self.wire.call(TXN, &guarded(self.transient, 0, put, delete)).await?;
        self.written.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// A transaction that runs `then` if the key's mod revision is `revision`, else `otherwise`.
fn guarded(number: u64, revision: i64, then: Request, otherwise: Request) -> TxnRequest {
    let op = |request| vec![RequestOp { request: Some(request) }];
    TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: keys::key(number),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Compare::default()
        }],
        success: op(then),
        failure: op(otherwise),
    }
}

fn modified(response: &etcd::proto::etcdserverpb::ResponseOp) -> Option<i64> {
    use etcd::proto::etcdserverpb::response_op::Response;
    match response.response.as_ref()? {
        Response::ResponseRange(range) => range.kvs.first().map(|kv| kv.mod_revision),
        _ => None,
    }
}
