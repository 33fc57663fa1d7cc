//! Members of the Go etcd that differed before their conversion.

use std::fs;

use super::assert_says;
use super::clusters::plan;
use super::exchange::{go_cluster, refusal, write};
use crate::support::cluster::requests::{put, try_get};
use crate::support::reference;
use crate::support::wait::comes_true;

/// The members stop in turn, so the last one has the longest log, and sends its store to the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn of_go_members_that_differed_only_the_odd_one_stops_whatever_its_log() {
    for odd in [0, 2] {
        let mut cluster = go_cluster(&reference::patched(), plan()).await;
        put(&cluster.client(0), "k", "original-value").await;
        cluster.same_everywhere().await;
        cluster.stop(0);
        write(&mut cluster.retrying_client(1), "later").await;
        cluster.same_everywhere().await;
        (1..3).for_each(|member| cluster.stop(member));
        let file = cluster.members[odd].data().join("member/snap/db");
        let mut bytes = fs::read(&file).unwrap();
        while let Some(at) = bytes.windows(14).position(|window| window == b"original-value") {
            bytes[at..at + 14].copy_from_slice(b"modified-value");
        }
        fs::write(file, bytes).unwrap();

        (0..3).for_each(|member| cluster.launch(member));
        let log = refusal(&mut cluster.members[odd]);
        assert_says(&log, "differs from a majority of the cluster");
        assert!(!log.contains("ready to serve client requests"), "{log}");
        for member in (0..3).filter(|member| *member != odd) {
            let client = cluster.client(member);
            let value = comes_true("a read", async || try_get(&client, "k").await.ok()).await;
            assert_eq!(value.as_deref(), Some("original-value"));
        }
    }
}
