//! Simulated clients, which send one operation at a time to a random member and record the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::member::Running;
use super::operation::{Action, Operation, Outcome, Value};
use super::world::World;
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use crate::proto::internal::request::Op;
use crate::state::Response;

/// How many keys the simulation uses; few, so that its clients contend for each.
pub(super) const KEYS: usize = 4;
/// How long a simulated client waits for a response before it gives up.
pub(super) const TIMEOUT: Duration = Duration::from_millis(700);

/// The simulation's running members, by their index in the cluster.
pub(super) type Members = Arc<Mutex<BTreeMap<usize, Arc<Running>>>>;

/// A write that was acknowledged, with its revision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledged {
    pub(super) key: usize,
    pub(super) value: Option<Value>,
    pub(super) revision: i64,
}

/// The operations of all clients and their results.
#[derive(Default)]
pub(super) struct ClientHistory {
    pub(super) operations: Vec<Operation>,
    pub(super) acknowledged: Vec<Acknowledged>,
}

/// The state shared by all simulated clients.
pub(super) struct Clients {
    pub(super) world: Arc<World>,
    pub(super) members: Members,
    pub(super) history: Mutex<ClientHistory>,
    /// A logical clock that orders calls and returns; exact, since the simulation has one thread.
    moments: AtomicU64,
    values: AtomicU64,
    pub(super) stop: AtomicBool,
}

/// The value and mod revision of a key when a client last read it.
#[derive(Clone, Copy, Default)]
struct LastRead {
    value: Option<Value>,
    revision: i64,
}

/// The outcome of an operation, the store revision, and the value written (`Some(None)` for a
/// delete).
type Reply = (Outcome, i64, Option<Option<Value>>);

impl Clients {
    pub(super) fn new(world: &Arc<World>, members: &Members) -> Self {
        Self {
            world: Arc::clone(world),
            members: Arc::clone(members),
            history: Mutex::default(),
            moments: AtomicU64::new(0),
            values: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        }
    }

    fn moment(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn member(&self) -> Option<Arc<Running>> {
        let members = self.members.lock();
        let all: Vec<&Arc<Running>> = members.values().collect();
        (!all.is_empty()).then(|| Arc::clone(all[self.world.below(all.len())]))
    }

    /// Runs one client until the simulation stops it.
    pub(super) async fn work(self: Arc<Self>, client: usize) {
        let mut seen = [LastRead::default(); KEYS];
        let mut newest = 0;
        while !self.stop.load(Ordering::Relaxed) {
            let pause = self.world.millis(5, 60);
            tokio::time::sleep(pause).await;
            let Some(member) = self.member() else { continue };
            let key = self.world.below(KEYS);
            let action = self.choose(seen[key]);
            let called = self.moment();
            let response = tokio::select! {
                biased;
                () = member.death() => None,
                () = tokio::time::sleep(TIMEOUT) => None,
                response = execute(&self.world, &member, key, action, &mut seen[key]) => response,
            };
            let returned = self.moment();
            self.world.note(format_args!("client {client}: {action:?} {key}: {response:?}"));
            let outcome = response.map_or(Outcome::Unknown, |response| response.0);
            let mut history = self.history.lock();
            if let Some((_, revision, written)) = response {
                // With the injected read bug, leave stale reads for the linearizability checker to
                // find.
                if revision < newest && !self.world.is_broken("reads") {
                    let what = format!("client {client} got revision {revision} after {newest}");
                    self.world.fail(what);
                }
                newest = revision;
                let acknowledged = |value| Acknowledged { key, value, revision };
                history.acknowledged.extend(written.map(acknowledged));
            }
            // A read without a response constrains nothing, so it is not recorded.
            if outcome != Outcome::Unknown || action != Action::Get {
                let operation = Operation { client, key, action, outcome, called, returned };
                history.operations.push(operation);
            }
        }
    }

    fn choose(&self, seen: LastRead) -> Action {
        let value = self.values.fetch_add(1, Ordering::Relaxed);
        match self.world.below(100) {
            0..45 => Action::Get,
            45..75 => Action::Put(value),
            75..95 => Action::Swap { from: seen.value, to: value },
            _ => Action::Delete,
        }
    }
}

pub(super) fn name(key: usize) -> String {
    format!("key{key}")
}

/// Parses a stored value as the number that a client wrote.
pub(super) fn number(bytes: &[u8]) -> Value {
    std::str::from_utf8(bytes).unwrap().parse().unwrap()
}

async fn execute(
    world: &World,
    member: &Running,
    key: usize,
    action: Action,
    seen: &mut LastRead,
) -> Option<Reply> {
    let op = match action {
        Action::Get => return read(world, member, key, seen).await,
        Action::Put(value) => Op::Put(put(key, value)),
        Action::Delete => {
            Op::DeleteRange(DeleteRangeRequest { key: name(key).into(), ..Default::default() })
        }
        Action::Swap { to, .. } => Op::Txn(TxnRequest {
            compare: vec![unchanged(key, *seen)],
            success: vec![RequestOp { request: Some(Request::RequestPut(put(key, to))) }],
            failure: Vec::new(),
        }),
    };
    let outcome = member.node.proposer().propose(op).await.ok()?;
    let revision = outcome.revision;
    Some(match (outcome.result.ok()?, action) {
        (Response::Put(_), Action::Put(value)) => (Outcome::Done, revision, Some(Some(value))),
        (Response::DeleteRange(response), _) => {
            (Outcome::Done, revision, (response.deleted == 1).then_some(None))
        }
        (Response::Txn(response), Action::Swap { to, .. }) => {
            let written = response.succeeded.then_some(Some(to));
            (Outcome::Swapped(response.succeeded), revision, written)
        }
        (other, _) => panic!("{action:?} got the response {other:?}"),
    })
}

async fn read(world: &World, member: &Running, key: usize, seen: &mut LastRead) -> Option<Reply> {
    if !world.is_broken("reads") {
        member.node.linear().read_index().await.ok()?;
    }
    let request = RangeRequest { key: name(key).into(), ..Default::default() };
    let response = member.reader.range(&request).unwrap();
    let kv = response.kvs.first();
    let value = kv.map(|kv| number(&kv.value));
    *seen = LastRead { value, revision: kv.map_or(0, |kv| kv.mod_revision) };
    Some((Outcome::Read(value), response.header?.revision, None))
}

fn put(key: usize, value: Value) -> PutRequest {
    PutRequest { key: name(key).into(), value: value.to_string().into(), ..Default::default() }
}

/// A comparison that the key is unchanged since it was read: by value, by mod revision, or still
/// absent.
fn unchanged(key: usize, seen: LastRead) -> Compare {
    let (target, union) = match seen.value {
        None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        Some(value) if value % 2 == 0 => {
            (CompareTarget::Value, TargetUnion::Value(value.to_string().into()))
        }
        Some(_) => (CompareTarget::Mod, TargetUnion::ModRevision(seen.revision)),
    };
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: name(key).into(),
        target_union: Some(union),
        ..Compare::default()
    }
}
