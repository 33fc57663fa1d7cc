//! A workload of clients and watchers on every member, and its final check.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use tokio::task::JoinSet;

use super::client::Worker;
use super::recording::History;
use super::report::Report;
use super::watcher::{self, Event};
use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{one, range, try_put};
use crate::support::session::put_request;
use crate::support::wait::{comes_true, within};

/// The number of keys; small, so that clients contend for each.
pub(super) const KEYS: usize = 6;
/// Clients per member that use only that member. One more per member picks members at random.
const PINNED: usize = 2;
/// Pause between operations, so that histories stay short and the members get CPU time.
pub(crate) const PACE: Duration = Duration::from_millis(8);

/// What clients and watchers of a workload share.
pub(super) struct Shared {
    pub(super) prefix: String,
    pub(super) values: AtomicU64,
    pub(super) acknowledged: AtomicUsize,
    pub(super) pace: Duration,
    began: Instant,
    stop: AtomicBool,
}

impl Shared {
    pub(super) fn key(&self, number: usize) -> String {
        format!("{}{number}", self.prefix)
    }

    /// The key whose write marks the end of the workload for watchers.
    pub(super) fn last_key(&self) -> String {
        format!("{}last", self.prefix)
    }

    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap()
    }

    pub(super) fn stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// A running workload.
pub(crate) struct Workload {
    shared: Arc<Shared>,
    clients: JoinSet<History>,
    watchers: JoinSet<Vec<Event>>,
}

impl Workload {
    /// Starts clients and watchers on all members. `name` is the key prefix, and must be new in the
    /// cluster.
    pub(crate) async fn start(cluster: &Cluster, name: &str, seed: u64) -> Self {
        Self::paced(cluster, name, seed, PACE).await
    }

    /// Like [`Self::start`], with `pace` as the pause between a client's operations.
    pub(crate) async fn paced(cluster: &Cluster, name: &str, seed: u64, pace: Duration) -> Self {
        let shared = Arc::new(Shared {
            prefix: format!("{name}/"),
            values: AtomicU64::new(0),
            acknowledged: AtomicUsize::new(0),
            pace,
            began: Instant::now(),
            stop: AtomicBool::new(false),
        });
        let leader = cluster.leader().await;
        let newest =
            range(&cluster.members[leader].client, one("x")).await.header.unwrap().revision;
        let members: Vec<usize> = cluster.running();
        let mut clients = JoinSet::new();
        let mut watchers = JoinSet::new();
        let pinned = members.iter().flat_map(|node| [*node; PINNED]);
        let pinned = pinned.map(|node| vec![node]);
        let roaming = members.iter().map(|_| members.clone());
        for (number, endpoints) in pinned.chain(roaming).enumerate() {
            let random = Rng::with_seed(seed.wrapping_add(number as u64));
            let shared = Arc::clone(&shared);
            let client = cluster.retrying_client(endpoints[0]);
            clients.spawn(Worker { number, members: endpoints, shared, random }.work(client));
        }
        for node in members {
            let client = cluster.another_client(node);
            watchers.spawn(watcher::collect(client, Arc::clone(&shared), newest));
        }
        watchers.spawn(watcher::roam(cluster.retrying_client(leader), Arc::clone(&shared), newest));
        Self { shared, clients, watchers }
    }

    /// Waits until `writes` more writes have been acknowledged.
    pub(crate) async fn progress(&self, writes: usize) {
        let enough = self.acknowledged() + writes;
        comes_true("writes to be acknowledged", async || {
            (self.acknowledged() >= enough).then_some(())
        })
        .await;
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the clients and watchers, checks their histories, and returns the number of
    /// operations. Panics if the history is not linearizable.
    pub(crate) async fn finish(self, cluster: &Cluster) -> usize {
        self.shared.stop.store(true, Ordering::Relaxed);
        let history = within("the clients to end", self.clients.join_all()).await;
        let leader = cluster.leader().await;
        let client = &cluster.members[leader].client;
        let key = self.shared.last_key();
        let value = self.shared.now().to_string();
        comes_true("the last write", async || {
            try_put(client, put_request(&key, &value)).await.ok()
        })
        .await;
        let seen = within("the watchers to see everything", self.watchers.join_all()).await;
        let report =
            Report { history, seen, keys: (0..KEYS).map(|key| self.shared.key(key)).collect() };
        report.check();
        cluster.same_everywhere().await;
        report.check_stored(cluster).await;
        report.operations()
    }
}
