//! Runs one seed: a cluster, its clients and faults, and the final checks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;

use super::check::{self, LeaderHistory};
use super::client::{Clients, Members, TIMEOUT};
use super::joint_consensus::Exchange;
use super::leases;
use super::locks::{self, Lock};
use super::member::{Crash, ELECTION, Running, Slot, founder};
use super::network::Network;
use super::replacement::RETRY_INTERVAL;
use super::script::Script;
use super::start::NoStart;
use super::watches::Watches;
use super::world::World;
use etcd_base::tasks::{Stage, Supervisor};

const CLIENTS: usize = 5;
/// How soon a healed cluster must have a leader.
pub(super) const LEADER: Duration = ELECTION.saturating_mul(10);
/// How soon all members of a healed cluster must have applied the same entries.
const SAME: Duration = Duration::from_secs(20);

pub(super) struct Cluster {
    pub(super) world: Arc<World>,
    pub(super) network: Arc<Network>,
    /// The simulated machines, each with its member's identity and disk, by index.
    pub(super) slots: BTreeMap<usize, Slot>,
    /// The number of simulated machines so far; replacing a member by joint consensus adds one.
    pub(super) indexes: usize,
    pub(super) owner: Supervisor,
    /// The indexes of the simulated members whose removal was requested.
    pub(super) pending_removals: BTreeSet<usize>,
    /// The pending replacement of a member by joint consensus.
    pub(super) exchange: Option<Exchange>,
    pub(super) dir: PathBuf,
    pub(super) terms: Arc<LeaderHistory>,
    pub(super) members: Members,
}

/// Runs a seed in the empty directory `dir`; returns a one-line summary or the violation found.
pub(super) async fn play(seed: u64, dir: &Path) -> Result<String, String> {
    let world = Arc::new(World::new(seed));
    tokio::select! {
        biased;
        what = world.failed() => Err(what),
        played = rounds(&world, dir) => played,
    }?;
    let (events, hash) = world.summary();
    let counts = world.counts().into_iter().map(|(what, times)| format!("{what}={times}"));
    let counts: Vec<String> = counts.collect();
    Ok(format!("{} events={events} hash={hash:016x}", counts.join(" ")))
}

async fn rounds(world: &Arc<World>, dir: &Path) -> Result<(), String> {
    let script = Script::given();
    let count =
        script.as_ref().map_or_else(|| world.pick(&[3, 3, 3, 3, 5]), |script| script.members);
    let mut cluster = Cluster::new(world, count, dir);
    cluster.start_all().await;
    cluster.has_leader().await?;
    let clients = Arc::new(Clients::new(world, &cluster.members));
    locks::grant_leases(&clients).await;
    let lock = Lock::new(&clients, &cluster.owner);
    let watches = Watches::start(&clients, &cluster.owner);
    cluster.owner.spawn("lessee", Stage::Serving, leases::work(Arc::clone(&clients)));
    for client in 0..CLIENTS {
        cluster.owner.spawn("client", Stage::Serving, Arc::clone(&clients).work(client));
    }
    match script {
        Some(script) => script.play(&mut cluster, &lock).await?,
        None => {
            for lease in locks::LEASES {
                cluster.owner.spawn("locker", Stage::Serving, Arc::clone(&lock).work(lease));
            }
            for _ in 0..1 + world.below(3) {
                cluster.pause(0, 500).await;
                cluster.fault().await;
                cluster.has_leader().await?;
            }
            if world.chance(500) {
                cluster.accident().await?;
            }
        }
    }
    cluster.pause(100, 500).await;
    if world.chance(600) {
        cluster.outage().await?;
    }
    clients.stop.store(true, Ordering::Relaxed);
    // Wait until the last client has its response or has timed out.
    tokio::time::sleep(TIMEOUT + Duration::from_millis(100)).await;
    leases::all_expire(&cluster.same().await?).await?;
    let members = cluster.same().await?;
    let history = std::mem::take(&mut *clients.history.lock());
    check::members(&members)?;
    check::voters(&members, cluster.slots.values().map(|slot| slot.id).collect())?;
    let compacted = watches.up_to(members[0].reader.compacted());
    let events = [compacted, check::stored_history(&members)?].concat();
    check::check_history(&history, &events)?;
    watches.check(&events).await?;
    check::comparisons(&members).await?;
    world.count("operations", history.operations.len());
    world.count("acknowledged", history.acknowledged.len());
    let received = members.iter().filter(|member| member.has_received()).count();
    world.count("received", received);
    world.count("terms", cluster.terms.count());
    world.count("ms", usize::try_from(world.now().as_millis()).unwrap());
    Ok(())
}

impl Cluster {
    pub(super) fn new(world: &Arc<World>, count: usize, dir: &Path) -> Self {
        let network = Arc::new(Network::new(world));
        let terms = Arc::new(LeaderHistory::new(world));
        let mut cluster = Self {
            slots: BTreeMap::new(),
            indexes: count,
            world: Arc::clone(world),
            network,
            terms,
            members: Arc::new(Mutex::new(BTreeMap::new())),
            owner: Supervisor::new(),
            pending_removals: BTreeSet::new(),
            exchange: None,
            dir: dir.to_owned(),
        };
        for index in 0..count {
            let slot = Slot::of(&cluster, index, founder(index), Some(count));
            cluster.slots.insert(index, slot);
        }
        cluster
    }

    pub(super) fn indexes(&self) -> Vec<usize> {
        self.slots.keys().copied().collect()
    }

    /// Starts a member unless it is running. A joiner stays down if it reaches nobody who expects it.
    pub(super) async fn start(&self, index: usize) {
        if self.members.lock().contains_key(&index) {
            return;
        }
        let slot = &self.slots[&index];
        let error = match slot.start(&self.neighbours(index)).await {
            Ok(running) => return self.adopt(index, running),
            Err(NoStart::Decided(_)) if slot.founders.is_none() => return,
            Err(NoStart::Decided(step)) => step.to_string(),
            Err(NoStart::Failed(error)) => error.to_string(),
            Err(NoStart::Damaged(error)) => error,
        };
        self.world.fail(format!("member {index} does not start: {error}"));
        std::future::pending::<()>().await;
    }

    /// Repeats a start for a while, as a service manager does.
    pub(super) async fn keep_starting(&self, index: usize) {
        let end = self.world.now() + LEADER;
        self.start(index).await;
        while self.running(index).is_none() && self.world.now() < end {
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.start(index).await;
        }
    }

    /// Lets clients use a started member, whose failure ends the run from now on.
    pub(super) fn adopt(&self, index: usize, running: Arc<Running>) {
        self.members.lock().insert(index, Arc::clone(&running));
        let world = Arc::clone(&self.world);
        self.owner.spawn("watch", Stage::Serving, async move {
            tokio::select! {
                biased;
                () = running.death() => {}
                failure = running.failure() => world.fail(format!("member {index}: {failure}")),
            }
        });
    }

    pub(super) async fn start_all(&self) {
        for index in self.indexes() {
            self.start(index).await;
        }
        // A joiner may have come before the members that know it.
        for index in self.indexes() {
            self.keep_starting(index).await;
        }
    }

    /// Crashes a member if it is running.
    pub(super) fn crash(&mut self, index: usize, death: Crash) {
        let running = self.members.lock().remove(&index);
        if let (Some(running), Some(slot)) = (running, self.slots.get_mut(&index)) {
            slot.crash(&running, death);
        }
    }

    /// The simulated member with this index, if it is running.
    pub(super) fn running(&self, index: usize) -> Option<Arc<Running>> {
        self.members.lock().get(&index).cloned()
    }

    /// The first member that believes it is the leader.
    pub(super) fn leader(&self) -> Option<usize> {
        let members = self.members.lock();
        let leads = |(index, member): (&usize, &Arc<Running>)| {
            member.node.status().is_leader.then_some(*index)
        };
        members.iter().find_map(leads)
    }

    /// Cuts the power of all members once more, to check that the last acknowledged writes are
    /// durable.
    async fn outage(&mut self) -> Result<(), String> {
        let writer = self.leader().unwrap_or(0);
        self.power_fails(writer).await;
        self.start_all().await;
        self.has_leader().await
    }

    pub(super) async fn has_leader(&self) -> Result<(), String> {
        let found = async {
            while self.leader().is_none() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let found = tokio::time::timeout(LEADER, found).await;
        found.map_err(|_| format!("no leader within {LEADER:?} after all was well again"))
    }

    /// Waits until all members have applied the same index, and none knows of a higher commit
    /// index.
    async fn same(&self) -> Result<Vec<Arc<Running>>, String> {
        let members: Vec<Arc<Running>> = self.members.lock().values().cloned().collect();
        let positions = || -> Vec<u64> {
            let all = members.iter().map(|member| member.node.status());
            all.flat_map(|status| [status.committed, status.applied]).collect()
        };
        let same = async {
            while positions().iter().any(|position| *position != positions()[0]) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let same = tokio::time::timeout(SAME, same).await;
        same.map_err(|_| format!("members do not come together: {:?}", positions()))?;
        Ok(members)
    }
}
