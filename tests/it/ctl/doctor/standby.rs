//! A standby in the production profile: its lag, and its takeover while the first site goes on.

use std::time::Duration;

use super::{Operator, assert_has, finding};
use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::process::Process;
use crate::support::session;
use crate::support::wait::comes_true;

const FIRST_SITE: [usize; 3] = [0, 1, 2];

/// To the network, the shell of machine N is the node N + 4.
fn run_on(cluster: &Cluster, machine: usize, line: &str) {
    let operator = Operator::beside(cluster, machine);
    let mut process = Process::start(&mut operator.shell(&format!("exec {line}")));
    cluster.network().runs_as(machine + 4, process.pid());
    assert!(process.wait_end().success(), "{:?}", process.output());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_site_that_was_only_cut_off_stops_when_it_reaches_the_standby_again() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let standby = cluster.add(0, true).await.node;
    cluster.launch_with(standby, &["--standby"]);
    cluster.wait_ready(standby).await;
    put(&cluster.client(0), "key", "copied").await;
    let operator = Operator::of(&cluster, 0);
    assert_eq!(operator.finds("standby", "m3 is up to date")["severity"], "note");

    cluster.network().part(&FIRST_SITE, &[standby, standby + 4]);
    let seen = put(&cluster.client(0), "key", "lost").await;
    let report = operator.until("the lag", |it| finding(it, "standby", "would lose").is_some());
    assert_has(&finding(&report, "standby", "warning").unwrap(), "behind");

    cluster.kill(standby);
    run_on(&cluster, standby, "etcd recover --yes");
    cluster.restart(standby).await;
    cluster.network().heal();
    for member in FIRST_SITE {
        comes_true("the end of a former member", async || {
            cluster.members[member].has_ended().then_some(())
        })
        .await;
        assert_has(&cluster.members[member].output().join("\n"), "has replaced the cluster");
    }
    let mut client = cluster.retrying_client(0).with_timeout(Duration::from_secs(2));
    let written = client
        .call(|client| async move { client.kv().put(session::put_request("other", "1")).await })
        .await;
    assert!(written.unwrap().header.unwrap().revision > seen + 1_000_000);
    assert_eq!(get(&cluster.client(standby), "key").await.as_deref(), Some("copied"));
    assert_has(&cluster.etcdctl(standby, &["auth", "status"]), "true");
}
