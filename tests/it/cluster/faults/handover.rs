//! Leadership that is handed over, so that nobody waits for an election.

use std::time::Duration;

use etcd::types::clock::Clock;

use super::{others, rounds};
use crate::support::cluster::requests::move_leader;
use crate::support::cluster::{Cluster, Plan};
use crate::support::puts::Puts;

/// Milliseconds; so long that whoever is elected because a leader fell silent comes too late.
const ELECTION: u32 = 10_000;
/// How often leadership moves in a round, each way.
const TIMES: usize = 4;
/// Writes between two moves, so that each falls into the middle of some.
const BETWEEN: usize = 10;
/// What a leader says when another member has taken over.
const TRANSFERRED: &str = "leadership transfer finished";

/// Who takes over when `leader` is asked to let go: soon, and in the very next term.
async fn successor(
    cluster: &Cluster,
    leader: usize,
    term: u64,
    let_go: impl AsyncFnOnce(),
) -> usize {
    let asked = Clock.now();
    let_go().await;
    let next = cluster.leader_of(&others(cluster, leader)).await;
    let took = asked.elapsed();
    assert!(took < Duration::from_millis(ELECTION.into()), "nobody took over for {took:?}");
    assert_eq!(cluster.status(next).await.raft_term, term + 1);
    next
}

/// Clients notice nothing that their second attempt does not cover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn leaders_that_stop_or_are_told_to_hand_over_and_no_write_fails_twice() {
    let mut cluster = Cluster::start(Plan::of(3).with_mutual_tls().paced(100, ELECTION)).await;
    let options = cluster.options();
    let mut load = [(); 3].map(|()| Puts::start(&options));
    for _ in 0..TIMES * rounds() {
        for puts in &mut load {
            puts.progress(BETWEEN).await;
        }
        let (leader, term) = (cluster.leader().await, cluster.term().await);
        successor(&cluster, leader, term, async || cluster.members[leader].signal("TERM")).await;
        cluster.members[leader].wait_end();
        let output = cluster.members[leader].output();
        let says = output.iter().any(|line| line.contains(TRANSFERRED));
        assert!(says, "{}", output.join("\n"));
        cluster.restart(leader).await;
    }
    for _ in 0..TIMES * rounds() {
        for puts in &mut load {
            puts.progress(BETWEEN).await;
        }
        let (leader, term) = (cluster.leader().await, cluster.term().await);
        let wanted = cluster.follower().await;
        let target = cluster.id(wanted).await;
        let told = async || move_leader(&cluster.members[leader].client, target).await.unwrap();
        assert_eq!(successor(&cluster, leader, term, told).await, wanted);
    }
    for puts in load {
        puts.end().await;
    }
    cluster.same_everywhere().await;
}
