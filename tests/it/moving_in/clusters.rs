//! The members of a cluster move in one by one, each from its own directory.

use std::fs;
use std::path::Path;

use etcd::proto::etcdserverpb::MemberPromoteRequest;

use super::exchange::{WAITING, go_cluster, launch_go, refusal, wait_log, write};
use super::preflight::preflight;
use super::{assert_says, etcdutl};
use crate::support::cluster::requests::{self, get, rpc_briefly};
use crate::support::cluster::{Added, Cluster, Plan};
use crate::support::http::{request, send_form};
use crate::support::manager::Manager;
use crate::support::wait::{comes_true, eventually};
use crate::support::{reference, session};

const ACCEPT_DATA_LOSS: &str = "--accept-loss=data";

/// Real etcd sends no heartbeat while it syncs, so it needs a long election timeout.
pub(super) fn plan() -> Plan {
    Plan::of(3).paced(100, 1_000)
}

fn has_go_files(cluster: &Cluster, member: usize) -> bool {
    cluster.members[member].data().join("member/snap/db").exists()
}

/// Kills the members of a Go cluster with logs of three lengths. Returns them, shortest log first.
/// The keys `all` and `two` are acknowledged, and only the last member has the key `one`.
async fn stop_with_three_lengths(cluster: &mut Cluster) -> [usize; 3] {
    let mut client = cluster.retrying_client(0);
    write(&mut client, "all").await;
    let shortest = cluster.follower().await;
    cluster.kill(shortest);
    write(&mut client, "two").await;
    let longest = cluster.leader().await;
    let middle = 3 - shortest - longest;
    cluster.kill(middle);
    let client = cluster.client(longest);
    rpc_briefly(client.kv().put(session::put_request("one", "1"))).await.unwrap_err();
    cluster.kill(longest);
    [shortest, middle, longest]
}

/// Replaces a member's directory by the import of `from`, and returns what the tool printed.
pub(super) fn import(cluster: &Cluster, member: usize, from: &Path) -> String {
    try_import(cluster, member, from, &[]).unwrap()
}

/// Returns what the tool printed, as `Err` if it refused.
fn try_import(
    cluster: &Cluster,
    member: usize,
    from: &Path,
    flags: &[&str],
) -> Result<String, String> {
    let member = &cluster.members[member];
    let words =
        ["import", "--data-dir=data", "--name", &member.name, "--from", from.to_str().unwrap()];
    let (is_done, said) = etcdutl(member.home(), &[&words[..], flags].concat());
    assert_eq!(member.data().exists(), is_done, "{said}");
    if is_done { Ok(said) } else { Err(said) }
}

/// Renames a member's directory, and returns the new path.
pub(super) fn set_aside(cluster: &Cluster, member: usize) -> std::path::PathBuf {
    let old = cluster.members[member].home().join("old");
    fs::rename(cluster.members[member].data(), &old).unwrap();
    old
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn logs_of_three_lengths_become_one_in_any_order_of_start() {
    let orders = [([0, 1, 2], true), ([0, 1, 2], false), ([2, 0, 1], false), ([1, 2, 0], false)];
    for (order, is_imported) in orders {
        let mut cluster = go_cluster(&reference::folder(), plan()).await;
        let by_length = stop_with_three_lengths(&mut cluster).await;
        for member in (0..3).filter(|_| is_imported) {
            import(&cluster, member, &set_aside(&cluster, member));
        }
        let [first, second, last] = order.map(|rank| by_length[rank]);
        cluster.launch(first);
        cluster.restart(second).await;
        // If the longest log starts last, this write takes the index of its last entry.
        write(&mut cluster.retrying_client(second), "new").await;
        cluster.restart(last).await;
        cluster.wait_ready(first).await;
        // A member whose term were the Unix time would have deposed the leader.
        assert!(cluster.term().await < 1_000_000);
        cluster.same_everywhere().await;
        let client = cluster.client(last);
        for key in ["all", "two", "new"] {
            assert!(get(&client, key).await.is_some(), "{key} in {order:?}");
        }
        assert!(order[2] != 2 || get(&client, "one").await.is_none());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_tail_that_the_go_cluster_has_overwritten_is_cut_off() {
    let release = reference::newest();
    let mut cluster = go_cluster(&release, plan()).await;
    let [shortest, middle, deposed] = stop_with_three_lengths(&mut cluster).await;
    [shortest, middle].into_iter().for_each(|member| launch_go(&mut cluster, member, &release));
    write(&mut cluster.retrying_client(middle), "later").await;
    [shortest, middle].into_iter().for_each(|member| cluster.kill(member));
    cluster.launch(deposed);
    cluster.restart(shortest).await;
    cluster.restart(middle).await;
    cluster.wait_ready(deposed).await;
    cluster.same_everywhere().await;
    let client = cluster.client(deposed);
    assert_eq!(
        [get(&client, "later").await.is_some(), get(&client, "one").await.is_some()],
        [true, false]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_among_go_peers_names_them_and_goes_back_until_there_is_a_majority() {
    let release = reference::patched();
    let mut cluster = go_cluster(&release, plan()).await;
    let learner = cluster.add(0, true).await.node;
    cluster.launch(learner);
    assert_says(&refusal(&mut cluster.members[learner]), "runs the Go etcd");
    launch_go(&mut cluster, learner, &release);
    cluster.wait_ready(learner).await;
    let mut client = cluster.retrying_client(1);
    write(&mut client, "before").await;
    cluster.same_everywhere().await;

    // A learner and one voter are no majority.
    let urls = [1, 2].map(|member| cluster.members[member].peer_url());
    let metrics = crate::support::cluster::address::reserve().to_string();
    for member in [learner, 0] {
        cluster.stop(member);
        let listen = format!("--listen-metrics-urls=http://{metrics}");
        cluster.launch_with(member, &[&*listen][..usize::from(member == 0)]);
        let names_both = |line: &str| {
            let fields: serde_json::Value = serde_json::from_str(line).ok()?;
            let go = fields["go-members"].as_str().filter(|_| line.contains(WAITING))?;
            urls.iter().all(|url| go.contains(url)).then_some(())
        };
        cluster.members[member].process.as_mut().unwrap().wait_line("the Go members", names_both);
    }
    assert_eq!(["/livez", "/readyz"].map(|path| request(&metrics, "GET", path).status), [200, 503]);
    client.switch_to(1);
    write(&mut client, "meanwhile").await;
    cluster.stop(0);
    assert!(
        has_go_files(&cluster, 0) && !cluster.members[0].data().join(".go-conversion").exists()
    );
    launch_go(&mut cluster, 0, &release);
    cluster.wait_ready(0).await;
    assert!(has_go_files(&cluster, learner));

    for member in [1, 2] {
        cluster.kill(member);
        cluster.launch(member);
    }
    for member in [1, 2, learner] {
        cluster.wait_ready(member).await;
    }
    cluster.kill(0);
    cluster.restart(0).await;
    cluster.same_everywhere().await;
    assert!(cluster.status(learner).await.is_learner);
    assert!(get(&cluster.client(0), "meanwhile").await.is_some());
}

/// Like a blocking `systemctl restart`, each start here must report readiness before the next.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_rollout_that_waits_for_readiness_ends_by_itself() {
    let plan = plan().members(5).variable("NOTIFY_SOCKET", "{home}/notify");
    let mut cluster =
        go_cluster(&reference::newest(), plan.variable("WATCHDOG_USEC", "400000")).await;
    let metrics = crate::support::cluster::address::reserve().to_string();
    for member in 0..5 {
        cluster.kill(member);
        let manager = Manager::at(cluster.members[member].home().join("notify"));
        let listen = format!("--listen-metrics-urls=http://{metrics}");
        cluster.launch_with(member, &[&*listen][..usize::from(member == 0)]);
        let ready = manager.wait_for("READY=1").join(" ");
        let waits =
            format!("ready to convert, but not serving clients yet: {} more", 2 - member.min(2));
        assert_says(&ready, if member < 2 { &waits } else { "STATUS=serving" });
        manager.wait_for("WATCHDOG=1");
        manager.wait_for("WATCHDOG=1");
        if member < 2 {
            let statuses =
                ["/livez", "/readyz", "/health"].map(|it| request(&metrics, "GET", it).status);
            assert_eq!(statuses, [200, 503, 503]);
        }
        let serving = if member < 2 { 4 } else { member };
        write(&mut cluster.retrying_client(serving), &format!("after-{member}")).await;
    }
    cluster.same_everywhere().await;
    for member in 0..5 {
        assert!(cluster.has_key(0, &format!("after-{member}")).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_whose_peers_are_down_reports_no_readiness() {
    let release = reference::patched();
    let mut cluster = go_cluster(&release, plan().variable("NOTIFY_SOCKET", "{home}/notify")).await;
    (0..3).for_each(|member| cluster.kill(member));
    let manager = Manager::at(cluster.members[0].home().join("notify"));
    cluster.launch(0);
    let (status, earlier) = manager.wait_for_with_earlier("STATUS=waiting: 1 more of the voters");
    assert!(!earlier.iter().chain(&status).any(|line| line == "READY=1"), "{earlier:?}");
    launch_go(&mut cluster, 1, &release);
    assert_says(&manager.wait_for("READY=1").join(" "), "the Go etcd runs on");
}

/// kubeadm adds each member as a learner, and promotes it. No Raft snapshot covers these changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_cluster_that_has_grown_by_promotions_passes_preflight_and_converts() {
    for release in [reference::folder(), reference::newest()] {
        let mut cluster = go_cluster(&release, plan().members(1)).await;
        for _ in 0..2 {
            let Added { node, id } = cluster.add(0, true).await;
            launch_go(&mut cluster, node, &release);
            cluster.wait_ready(node).await;
            let client = cluster.client(0);
            comes_true("the promotion", async || {
                rpc_briefly(client.cluster().member_promote(MemberPromoteRequest { id })).await.ok()
            })
            .await;
        }
        write(&mut cluster.retrying_client(2), "grown").await;
        cluster.same_everywhere().await;
        for member in &cluster.members {
            let pid = member.process.as_ref().unwrap().pid().to_string();
            preflight(&["--pid", &pid], &[]).passes(&[]);
        }
        (0..3).for_each(|member| cluster.kill(member));
        import(&cluster, 2, &set_aside(&cluster, 2));
        (0..3).for_each(|member| cluster.launch(member));
        for member in 0..3 {
            cluster.wait_ready(member).await;
        }
        cluster.same_everywhere().await;
        let members = cluster.list(1).await;
        assert_eq!(Vec::from_iter(members.iter().map(|it| it.is_learner)), [false; 3]);
        assert!(cluster.has_key(0, "grown").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn an_imported_member_among_go_peers_says_so_and_a_foreign_log_needs_consent() {
    let mut cluster = go_cluster(&reference::patched(), plan()).await;
    cluster.kill(0);
    let old = set_aside(&cluster, 0);
    import(&cluster, 0, &old);
    cluster.launch(0);
    let url = cluster.members[1].peer_url();
    wait_log(&mut cluster.members[0], &["because other members run the Go etcd", &url]);

    cluster.kill(1);
    set_aside(&cluster, 1);
    let refusal = try_import(&cluster, 1, &old, &[]).unwrap_err();
    for text in ["Loss of data", "Import each member's own directory", ACCEPT_DATA_LOSS] {
        assert_says(&refusal, text);
    }
    try_import(&cluster, 1, &old, &[ACCEPT_DATA_LOSS]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn v2_keys_in_a_cluster_are_imported_only_from_the_same_log() {
    let mut cluster = go_cluster(&reference::patched(), plan().flags(&["--enable-v2"])).await;
    let address = cluster.members[0].client_address();
    eventually("a v2 write", || {
        (send_form(&address, "PUT", "/v2/keys/a", "value=1").status < 300).then_some(())
    });
    write(&mut cluster.retrying_client(0), "k").await;
    cluster.same_everywhere().await;
    let [shortest, middle, longest] = stop_with_three_lengths(&mut cluster).await;
    let old = [shortest, middle, longest].map(|member| set_aside(&cluster, member));
    let refusal = try_import(&cluster, shortest, &old[0], &[]).unwrap_err();
    assert_says(&refusal, "All members need the same Raft log");
    let majority = ["--from", old[1].to_str().unwrap()];
    let imports: [(usize, &Path, &[&str]); 3] = [
        (shortest, &old[0], &[ACCEPT_DATA_LOSS]),
        (middle, &old[2], &majority),
        (longest, &old[2], &majority),
    ];
    for (member, from, flags) in imports {
        assert_says(
            &try_import(&cluster, member, from, flags).unwrap(),
            "import the same directories for every member",
        );
        cluster.launch(member);
    }
    cluster.wait_ready(middle).await;
    wait_log(&mut cluster.members[shortest], &["a peer has another history"]);
    assert!(get(&cluster.client(middle), "two").await.is_some());
    let stray = cluster.client(shortest);
    rpc_briefly(stray.kv().range(requests::one("all"))).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_that_missed_a_change_of_members_is_refused_and_a_survivor_can_go_alone() {
    let mut cluster =
        go_cluster(&reference::patched(), plan().flags(&["--strict-reconfig-check=false"])).await;
    write(&mut cluster.retrying_client(0), "k").await;
    cluster.same_everywhere().await;
    cluster.stop(0);
    cluster.leader().await;
    cluster.add(1, true).await;
    comes_true("the new list", async || (cluster.own_list(1).await.len() == 4).then_some(())).await;
    cluster.stop(1);
    cluster.launch(1);
    cluster.launch(0);
    assert_says(&refusal(&mut cluster.members[0]), "has a newer list of members");
    wait_log(&mut cluster.members[1], &[WAITING]);
    assert!(has_go_files(&cluster, 0) && has_go_files(&cluster, 1));

    [1, 2].into_iter().for_each(|member| cluster.kill(member));
    cluster.launch_with(1, &["--force-new-cluster"]);
    cluster.wait_ready(1).await;
    assert_eq!(cluster.list(1).await.len(), 1);
    assert!(get(&cluster.client(1), "k").await.is_some());
}
