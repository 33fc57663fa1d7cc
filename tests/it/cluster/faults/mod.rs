//! Faults while clients write and watch. After each, the cluster must have one leader, every
//! acknowledged write, a linearizable history and equal state everywhere. In the production
//! profile, locks, leases and health are checked as well. The simulation checks how soon a leader
//! is elected.

mod accidents;
mod crashes;
mod disk;
mod encrypted;
mod leader_transfer;
mod lost_data;
mod network;
mod pauses;
mod replacement;
mod snapshots;
mod soak;
mod stable_leader;

use std::time::{Duration, Instant};

use super::checkers::{Exclusion, Health, Leases};
use super::linearizability::{PACE, Workload};
use crate::support::cluster::{Cluster, Plan};
use etcd::types::clock::unix_time;
use fastrand::Rng;

/// Writes before and after each fault, so that it strikes under load.
const AROUND: usize = 30;
/// Pause between a client's operations when the other checkers also need CPU time.
const CHECKED_PACE: Duration = Duration::from_millis(50);

/// How often each fault is repeated: `ETCD_FAULT_ROUNDS`, once by default.
fn rounds() -> usize {
    number("ETCD_FAULT_ROUNDS").map_or(1, |rounds| usize::try_from(rounds).unwrap())
}

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

/// A cluster on which faults are injected one after another.
struct Trial {
    cluster: Cluster,
    random: Rng,
    played: usize,
    /// Pause between the operations of one client.
    pace: Duration,
    /// The lease checker; present only when all checkers run.
    leases: Option<Leases>,
}

impl Trial {
    /// Starts the cluster. Set `ETCD_FAULT_SEED` to repeat the random choices of a run.
    async fn start(plan: Plan) -> Self {
        Self::of(Cluster::start(plan).await)
    }

    /// Starts a production-profile cluster under all checkers. End it with [`Self::finish`].
    async fn checked(plan: Plan) -> Self {
        let mut trial = Self::start(plan).await;
        trial.pace = CHECKED_PACE;
        trial.leases = Some(Leases::start(&trial.cluster).await);
        trial
    }

    /// Checks the leases that outlast the last fault.
    async fn finish(self) {
        self.leases.unwrap().finish(&self.cluster).await;
    }

    /// Wraps a cluster that is already serving.
    fn of(cluster: Cluster) -> Self {
        let fresh = || u64::try_from(unix_time().as_micros()).unwrap();
        // Only long runs make new choices, so that CI plays the same faults every time.
        let is_long = number("ETCD_SOAK_SECONDS").or(number("ETCD_FAULT_ROUNDS")).is_some();
        let seed = number("ETCD_FAULT_SEED").unwrap_or_else(|| if is_long { fresh() } else { 1 });
        eprintln!("ETCD_FAULT_SEED={seed}");
        Self { cluster, random: Rng::with_seed(seed), played: 0, pace: PACE, leases: None }
    }

    /// Injects a fault under load and checks the result. The fault must be over when `fault`
    /// returns: it launches stopped members last and does not wait for them.
    async fn run_fault(
        &mut self,
        name: &str,
        fault: impl AsyncFnOnce(&mut Cluster, &Workload, &mut Rng),
    ) {
        self.played += 1;
        let began = Instant::now();
        let prefix = format!("{}-{name}", self.played);
        let seed = self.random.u64(..);
        let workload = Workload::paced(&self.cluster, &prefix, seed, self.pace).await;
        let start = |cluster| (Health::start(cluster), Exclusion::start(cluster, &prefix, seed));
        let checkers = self.leases.is_some().then(|| start(&self.cluster));
        workload.progress(AROUND).await;
        fault(&mut self.cluster, &workload, &mut self.random).await;
        let (leader, took) = timed_leader(&self.cluster, &self.cluster.running()).await;
        let mut grants = 0;
        if let (Some((health, exclusion)), Some(leases)) = (checkers, &mut self.leases) {
            let health = health.finish(&self.cluster);
            let leases = leases.verify(&self.cluster);
            (grants, ..) =
                tokio::join!(exclusion.finish(), health, leases, workload.progress(AROUND));
        } else {
            workload.progress(AROUND).await;
        }
        let operations = workload.finish(&self.cluster).await;
        let all = began.elapsed();
        eprintln!(
            "{name}: member {leader} leads after {took:?}; {operations} operations, {grants} grants in {all:?}"
        );
    }
}

/// Waits until `members` agree on a leader. Returns it, and for the test's output how long that took.
async fn timed_leader(cluster: &Cluster, members: &[usize]) -> (usize, Duration) {
    let since = Instant::now();
    let leader = cluster.leader_of(members).await;
    (leader, since.elapsed())
}

/// Sleeps for the duration of a fault. Do not use it to wait for a condition.
async fn hold_for(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}

/// All members except `one`.
pub(super) fn others(cluster: &Cluster, one: usize) -> Vec<usize> {
    (0..cluster.members.len()).filter(|node| *node != one).collect()
}
