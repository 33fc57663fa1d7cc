//! `etcdctl` against several members: failover between endpoints, and watches that survive it.

use std::io::Write;

use super::run;
use crate::support::cluster::requests::{move_leader, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::bare_etcdctl;
use crate::support::http;
use crate::support::process::Process;

fn all_endpoints(cluster: &Cluster) -> String {
    let addresses: Vec<String> = cluster.members.iter().map(|one| one.client_address()).collect();
    addresses.join(",")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_a_learner_refuses_are_retried_on_another_member() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let learner = cluster.add(0, true).await.node;
    cluster.restart(learner).await;
    let endpoints = all_endpoints(&cluster);
    // Repeat, because the first endpoint is chosen at random.
    for _ in 0..8 {
        for words in
            [&["put", "k", "v"][..], &["get", "k"], &["member", "list"], &["lease", "list"]]
        {
            let ended = run(bare_etcdctl(&endpoints).arg("--command-timeout=1h").args(words));
            assert_eq!(ended.code, Some(0), "{words:?}: {ended:?}");
        }
    }
    let mut alone = bare_etcdctl(&cluster.members[learner].client_address());
    let alone = run(alone.args(["--command-timeout=1h", "get", "k"]));
    let words = "Error: etcdserver: rpc not supported for learner\n";
    assert!(alone.code == Some(1) && alone.stderr.ends_with(words), "{alone:?}");
    // A learner fails `/readyz`, and the response names the check.
    let ready = http::request(&cluster.members[learner].client_address(), "GET", "/readyz");
    assert_eq!(ready.status, 503);
    assert!(
        ready.body.contains("[-]non_learner failed: not supported for learner\n"),
        "{}",
        ready.body
    );
    let voter = http::request(&cluster.members[0].client_address(), "GET", "/readyz/non_learner");
    assert_eq!((voter.status, voter.body.as_str()), (200, "ok\n"));
    // Retrying on another learner fails in the same way.
    let mut alone = bare_etcdctl(&format!("{0},{0}", cluster.members[learner].client_address()));
    let alone = run(alone.args(["get", "k"]));
    assert!(alone.code == Some(1) && alone.stderr.ends_with(words), "{alone:?}");
}

/// The printed settings must start the new member despite the duplicate name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_add_warns_about_a_duplicate_name() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let index = cluster.prepare();
    let endpoint = cluster.members[0].client_address();
    let urls = format!("--peer-urls={}", cluster.members[index].peer_url());
    let name = cluster.members[0].name.clone();
    let added = run(bare_etcdctl(&endpoint).args(["member", "add", &name, &urls, "--learner"]));
    assert_eq!(added.code, Some(0), "{added:?}");
    assert!(added.stdout.contains(" added as learner to cluster "), "{added:?}");
    let id = cluster.id(0).await;
    let taken = format!("hint: the name {name:?} is taken");
    assert!(
        added.stderr.contains(&taken) && added.stderr.contains(&format!("{id:x}")),
        "{added:?}"
    );
    let setting = |name: &str| {
        let line = added.stdout.lines().find_map(|line| line.strip_prefix(name));
        line.unwrap().trim_matches(['=', '"']).to_owned()
    };
    let initial_cluster = setting("ETCD_INITIAL_CLUSTER=");
    // A hand-written `--initial-cluster` with the duplicate name gets a clear error too.
    let [old, new] = [0, index].map(|index| cluster.members[index].peer_url());
    let both = format!("{name}={old},{name}={new}");
    let own = format!("--name={}", setting("ETCD_NAME="));
    let joining = "--initial-cluster-state=existing";
    cluster.launch_with(index, &[&own, &format!("--initial-cluster={both}"), joining]);
    assert_eq!(cluster.members[index].wait_end().code(), Some(1));
    let output = cluster.members[index].output().join("\n");
    assert!(output.contains("give this member a unique name"), "{output}");

    cluster.launch_with(index, &[&own, &format!("--initial-cluster={initial_cluster}"), joining]);
    cluster.wait_ready(index).await;
    assert_eq!(cluster.list(0).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_go_through_while_leadership_moves() {
    let cluster = Cluster::start(Plan::of(3).steady()).await;
    let endpoints = all_endpoints(&cluster);
    for _ in 0..5 {
        let leader = cluster.leader().await;
        let follower = cluster.follower().await;
        let next = cluster.id(follower).await;
        let reads =
            [&["get", "k"][..], &["member", "list"], &["lease", "list"], &["alarm", "list"]];
        let start = |words: &&[&str]| {
            Process::start(bare_etcdctl(&endpoints).arg("--command-timeout=1h").args(*words))
        };
        let reads: Vec<Process> = reads.iter().map(start).collect();
        move_leader(&cluster.client(leader), next).await.unwrap();
        for mut read in reads {
            assert!(read.wait_end().success(), "{:?}", read.output());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_outlives_a_leader_and_not_the_quorum() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    put(&cluster.client(leader), "k", "first").await;
    let mut watch =
        Process::start(bare_etcdctl(&all_endpoints(&cluster)).args(["watch", "k", "--rev=1"]));
    watch.wait_line("the first event", |line| (line == "first").then_some(()));
    cluster.kill(leader);
    let next = cluster.leader().await;
    put(&cluster.client(next), "k", "second").await;
    watch.wait_line("the second event", |line| (line == "second").then_some(()));
    cluster.kill(next);
    assert_eq!(watch.wait_end().code(), Some(5), "{:?}", watch.output());
    let last =
        ["watch was canceled (etcdserver: no leader)", "Error: watch is canceled by the server"];
    assert!(watch.output().ends_with(&last.map(str::to_owned)), "{:?}", watch.output());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_resumes_after_its_last_progress_notification() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(0);
    put(&client, "k", "first").await;
    let (typed, mut typing) = std::io::pipe().unwrap();
    let mut command = bare_etcdctl(&cluster.members[0].client_address());
    let mut watch = Process::start_on(command.args(["watch", "-i"]), typed.into());
    writeln!(typing, "watch k --rev=1").unwrap();
    watch.wait_line("the first event", |line| (line == "first").then_some(()));
    for _ in 0..5 {
        put(&client, "other", "x").await;
    }
    writeln!(typing, "progress").unwrap();
    let output = |line: &str| line.strip_prefix("progress notify: ").map(str::to_owned);
    let revision = watch.wait_line("the progress", output);
    cluster.etcdctl(0, &["compaction", &revision]);
    cluster.kill(0);
    cluster.restart(0).await;
    put(&client, "k", "second").await;
    watch.wait_line("the second event", |line| (line == "second").then_some(()));
    let output = watch.output();
    assert!(!output.iter().any(|line| line.contains("canceled")), "{output:?}");
}
