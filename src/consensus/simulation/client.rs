//! Simulated clients, which send one operation at a time to a random member and record the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::member::Running;
use super::operation::{Action, Operation, Outcome};
use super::recording::{History, LastRead, Reply, choose, delete, get, swap, write};
use super::world::World;
use etcd_proto::internal::request::Op;
use etcd_state::Response;

/// How many keys the simulation uses; few, so that its clients contend for each.
pub(super) const KEYS: usize = 4;
const GETS_IN_100: u64 = 45;
/// How long a simulated client waits for a response before it gives up.
pub(super) const TIMEOUT: Duration = Duration::from_millis(700);

/// The simulation's running members, by their index in the cluster.
pub(super) type Members = Arc<Mutex<BTreeMap<usize, Arc<Running>>>>;

/// The state shared by all simulated clients.
pub(super) struct Clients {
    pub(super) world: Arc<World>,
    pub(super) members: Members,
    pub(super) history: Mutex<History>,
    /// A logical clock that orders calls and returns; exact, since the simulation has one thread.
    moments: AtomicU64,
    values: AtomicU64,
    pub(super) stop: AtomicBool,
}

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
            let value = self.values.fetch_add(1, Ordering::Relaxed);
            let action = choose(self.world.below(100) as u64, GETS_IN_100, value, seen[key]);
            let called = self.moment();
            let response = tokio::select! {
                biased;
                () = member.death() => None,
                () = tokio::time::sleep(TIMEOUT) => None,
                response = execute(&self.world, &member, key, action, &mut seen[key]) => response,
            };
            let returned = self.moment();
            self.world.note(format_args!("client {client}: {action:?} {key}: {response:?}"));
            let outcome = response.map_or(Outcome::Unknown, |response| response.outcome);
            if let Some(Reply { revision, .. }) = response {
                // With the injected read bug, leave stale reads for the linearizability checker to
                // find.
                if revision < newest && !self.world.is_broken("reads") {
                    let what = format!("client {client} got revision {revision} after {newest}");
                    self.world.fail(what);
                }
                newest = revision;
            }
            let operation = Operation { client, key, action, outcome, called, returned };
            self.history.lock().record(operation, response);
        }
    }
}

pub(super) fn name(key: usize) -> String {
    format!("key{key}")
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
        Action::Put(value) => Op::Put(write(&name(key), value)),
        Action::Delete => Op::DeleteRange(delete(&name(key))),
        Action::Swap { to, .. } => Op::Txn(swap(&name(key), *seen, to)),
    };
    let outcome = member.node.proposer().propose(op).await.ok()?;
    let revision = outcome.revision;
    Some(match (outcome.result.ok()?, action) {
        (Response::Put(_), Action::Put(value)) => Reply::of_put(value, revision),
        (Response::DeleteRange(response), _) => Reply::of_delete(response.deleted, revision),
        (Response::Txn(response), Action::Swap { to, .. }) => {
            Reply::of_swap(to, response.succeeded, revision)
        }
        (other, _) => panic!("{action:?} got the response {other:?}"),
    })
}

async fn read(world: &World, member: &Running, key: usize, seen: &mut LastRead) -> Option<Reply> {
    if !world.is_broken("reads") {
        member.node.linear().read_index().await.ok()?;
    }
    Some(Reply::of_get(&member.reader.range(&get(&name(key))).unwrap(), seen))
}
