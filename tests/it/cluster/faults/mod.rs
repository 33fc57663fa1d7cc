//! Faults while clients write and watch. After each of them the cluster must have one leader soon,
//! every write it acknowledged, one history, and the same state everywhere. In the production profile,
//! locks, leases and health are checked as well.

mod absence;
mod calm;
mod deaths;
mod disk;
mod handover;
mod lost_data;
mod network;
mod pauses;
mod replacement;
mod soak;

use std::time::Duration;

use etcd::types::clock::Clock;

use super::checkers::{Exclusion, Health, Leases};
use super::linearizability::{PACE, Workload};
use crate::support::cluster::{Cluster, Plan};
use crate::support::random::Random;

/// Writes before and after each fault, so that it falls into the middle of something.
const AROUND: usize = 30;
/// A leader must be there after so many election timeouts.
const ELECTIONS: u32 = 10;
/// Between the operations of a client, when the clients of all other checkers need time on the machine too.
const CHECKED_PACE: Duration = Duration::from_millis(50);

/// How often each fault is played: `ETCD_FAULT_ROUNDS`, once by default.
fn rounds() -> usize {
    number("ETCD_FAULT_ROUNDS").map_or(1, |rounds| usize::try_from(rounds).unwrap())
}

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

/// A cluster that suffers one fault after the other.
struct Trial {
    cluster: Cluster,
    random: Random,
    played: usize,
    /// Between the operations of one client.
    pace: Duration,
    /// Present when all checkers run.
    leases: Option<Leases>,
}

impl Trial {
    /// Starts the cluster; `ETCD_FAULT_SEED` chooses the same again.
    async fn start(plan: Plan) -> Self {
        Self::of(Cluster::start(plan).await)
    }

    /// The same under all checkers, for a plan of the production profile. It ends with [`Self::finish`].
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

    /// The same with a cluster that serves already.
    fn of(cluster: Cluster) -> Self {
        let fresh = || u64::try_from(Clock.unix().as_micros()).unwrap();
        let seed = number("ETCD_FAULT_SEED").unwrap_or_else(fresh);
        eprintln!("ETCD_FAULT_SEED={seed}");
        Self { cluster, random: Random::new(seed), played: 0, pace: PACE, leases: None }
    }

    /// Plays a fault and looks at what it left. It must be over at the moment when `fault` returns: whoever was
    /// away is launched last, and not waited for.
    async fn endures(
        &mut self,
        name: &str,
        fault: impl AsyncFnOnce(&mut Cluster, &Workload, &mut Random),
    ) {
        self.played += 1;
        let began = Clock.now();
        let prefix = format!("{}-{name}", self.played);
        let seed = self.random.next();
        let workload = Workload::paced(&self.cluster, &prefix, seed, self.pace).await;
        let start = |cluster| (Health::start(cluster), Exclusion::start(cluster, &prefix, seed));
        let checkers = self.leases.is_some().then(|| start(&self.cluster));
        workload.progress(AROUND).await;
        fault(&mut self.cluster, &workload, &mut self.random).await;
        let (leader, took) = leader_soon(&self.cluster, &self.cluster.running(), name).await;
        let mut grants = 0;
        if let (Some((health, exclusion)), Some(leases)) = (checkers, &mut self.leases) {
            let (health, leases) = (health.finish(&self.cluster), leases.verify(&self.cluster));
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

/// The leader of these members, who must agree on one within [`ELECTIONS`], and how long that took.
async fn leader_soon(cluster: &Cluster, members: &[usize], fault: &str) -> (usize, Duration) {
    let since = Clock.now();
    let leader = cluster.leader_of(members).await;
    let took = since.elapsed();
    let allowed = cluster.election_timeout() * ELECTIONS;
    assert!(took <= allowed, "{fault}: no leader for {took:?}");
    (leader, took)
}

/// Stands still for so long: the length of a fault, not a time to wait for something.
async fn last(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}

/// The members besides one.
pub(super) fn others(cluster: &Cluster, one: usize) -> Vec<usize> {
    (0..cluster.members.len()).filter(|place| *place != one).collect()
}
