//! Leadership transfer, which spares clients an election timeout.

use super::{others, rounds};
use crate::support::cluster::requests::move_leader;
use crate::support::cluster::{Cluster, Plan};
use crate::support::puts::Puts;

/// Election timeout in milliseconds; so long that a busy machine causes no election.
const ELECTION: u32 = 10_000;
/// Leadership transfers per round, both by stopping the leader and by `MoveLeader`.
const TIMES: usize = 4;
/// Writes between two leadership transfers, so that each transfer happens under load.
const BETWEEN: usize = 10;
/// The log message of a leader whose transfer has succeeded.
const TRANSFERRED: &str = "leadership transfer finished";

/// Runs `let_go` and returns the next leader, which must be elected in the very next term.
async fn successor(
    cluster: &Cluster,
    leader: usize,
    term: u64,
    let_go: impl AsyncFnOnce(),
) -> usize {
    let_go().await;
    let next = cluster.leader_of(&others(cluster, leader)).await;
    assert_eq!(cluster.status(next).await.raft_term, term + 1);
    next
}

/// Clients may see one error during a transfer, but their retry must succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn leader_transfer_on_stop_or_request_fails_no_write_twice() {
    let mut cluster = Cluster::start(Plan::of(3).with_mutual_tls().paced(100, ELECTION)).await;
    let options = cluster.options();
    let mut load = [(); 3].map(|()| Puts::start(&options));
    for _ in 0..TIMES * rounds() {
        for puts in &mut load {
            puts.progress(BETWEEN).await;
        }
        let leader = cluster.leader().await;
        let term = cluster.term().await;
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
        let leader = cluster.leader().await;
        let term = cluster.term().await;
        let wanted = cluster.follower().await;
        let target = cluster.id(wanted).await;
        let reported = async || move_leader(&cluster.members[leader].client, target).await.unwrap();
        assert_eq!(successor(&cluster, leader, term, reported).await, wanted);
    }
    for puts in load {
        puts.end().await;
    }
    cluster.same_everywhere().await;
}
