//! Second foundings, restores and wiped founders never become part of another history.

use std::io::{Read, Write};

use super::{OTHER_HISTORY, exits_with, logs, restore, save_snapshot};
use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::wait::eventually;

async fn first_member_founds_again(plan: Plan) {
    let mut cluster = Cluster::start(plan.members(1)).await;
    for _ in 0..2 {
        cluster.grow(0).await;
    }
    put(&cluster.client(0), "k", "first").await;
    let id = cluster.status(0).await.header.unwrap().cluster_id;
    (0..3).for_each(|member| cluster.kill(member));
    cluster.members[0].wipe();
    cluster.restart(0).await;
    put(&cluster.client(0), "k", "second").await;
    assert_eq!(cluster.status(0).await.header.unwrap().cluster_id, id);

    (1..3).for_each(|member| cluster.launch(member));
    for member in 1..3 {
        cluster.wait_ready(member).await;
    }
    (0..3).for_each(|member| logs(&cluster, member, OTHER_HISTORY));
    assert!(cluster.metric(0, "etcd_rs_peer_history_refusals_total").unwrap() > 0.0);
    put(&cluster.client(1), "later", "1").await;
    assert_eq!(get(&cluster.client(2), "k").await.as_deref(), Some("first"));
    assert_eq!(get(&cluster.client(0), "k").await.as_deref(), Some("second"));
    assert_eq!(get(&cluster.client(0), "later").await, None);
    assert_eq!(cluster.list(0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_founding_with_the_same_ids_stays_apart() {
    first_member_founds_again(Plan::of(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_founding_stays_apart_in_production() {
    first_member_founds_again(Plan::production()).await;
}

async fn founder_is_wiped_while_all_are_down(plan: Plan) {
    let mut cluster = Cluster::start(plan).await;
    put(&cluster.client(0), "k", "first").await;
    let lost = format!("member {:x} has lost data", cluster.id(0).await);
    (0..3).for_each(|member| cluster.kill(member));
    cluster.members[0].wipe();
    cluster.launch(0);
    logs(&cluster, 0, "now serving peer/client/metrics");
    cluster.launch(1);
    assert_eq!(cluster.members[0].wait_end().code(), Some(1));
    logs(&cluster, 0, &lost);
    assert!(!cluster.members[1].output().iter().any(|line| line.contains("elected leader")));
    cluster.kill(1);
    exits_with(&mut cluster, 0, &[], &lost);

    (1..3).for_each(|member| cluster.launch(member));
    cluster.wait_ready(1).await;
    assert_eq!(get(&cluster.client(1), "k").await.as_deref(), Some("first"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_founder_makes_no_quorum_and_is_refused_at_every_start() {
    founder_is_wiped_while_all_are_down(Plan::of(3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_founder_makes_no_quorum_in_production() {
    founder_is_wiped_while_all_are_down(Plan::production()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_founder_takes_part_once_and_its_refusal_outlasts_the_others() {
    let mut cluster = Cluster::found(Plan::of(3));
    (0..2).for_each(|member| cluster.launch(member));
    cluster.wait_ready(0).await;
    put(&cluster.client(0), "k", "1").await;
    cluster.restart(2).await;
    cluster.same_everywhere().await;
    for member in 0..2 {
        cluster.list(member).await;
    }
    cluster.kill(2);
    cluster.members[2].wipe();
    exits_with(&mut cluster, 2, &[], "has already been bootstrapped");
    (0..2).for_each(|member| cluster.kill(member));
    exits_with(&mut cluster, 2, &[], "has already been bootstrapped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_peer_that_says_it_has_data_holds_up_a_founding() {
    let unavailable = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n";
    for (response, outcome) in [
        (format!("{unavailable}\r\n"), "starting local member"),
        ("garbage\r\n".to_owned(), "starting local member"),
        (
            format!("{unavailable}x-etcd-rs-starting: data\r\n\r\n"),
            "has data and is still starting",
        ),
    ] {
        let mut cluster = Cluster::found(Plan::of(1));
        let peer = address::listener();
        let other = format!("other=http://{}", peer.local_addr().unwrap());
        cluster.members[0].bootstrap =
            vec![format!("--initial-cluster={},{other}", cluster.entries([0]))];
        cluster.launch(0);
        peer.set_nonblocking(true).unwrap();
        eventually(outcome, || {
            if let Ok((mut connection, _)) = peer.accept() {
                // The member may have given up on this connection, and makes another.
                let _ = connection
                    .read(&mut [0; 1024])
                    .and_then(|_| connection.write(response.as_bytes()));
            }
            cluster.members[0].output().into_iter().find(|line| line.contains(outcome))
        });
        drop(peer);
        logs(&cluster, 0, "starting local member");
    }
}

/// Each member is restored while the others still run, with the IDs that it had.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_restored_one_by_one_refuse_the_old_history_and_form_a_cluster() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    put(&cluster.client(0), "k", "saved").await;
    let file = save_snapshot(&cluster, 0);
    put(&cluster.client(0), "k", "later").await;
    for index in 0..3 {
        cluster.kill(index);
        cluster.members[index].wipe();
        restore(&cluster, index, &file);
        cluster.launch(index);
        if index < 2 {
            logs(&cluster, index, OTHER_HISTORY);
        }
    }
    for member in 0..3 {
        cluster.wait_ready(member).await;
        assert_eq!(get(&cluster.client(member), "k").await.as_deref(), Some("saved"));
    }
    cluster.same_everywhere().await;
}
