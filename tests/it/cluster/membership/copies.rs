//! Members that are put back from copies, and clones: the log forks, and nobody serves both sides.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{
    MEMBER_FILE, NO_RECONFIG_CHECK, exits_with, has_not_logged, is_outvoted, logs, votes, write,
};
use crate::support::cluster::requests::{move_leader, try_get};
use crate::support::cluster::{Cluster, Plan};
use crate::support::files::copy_dir;
use crate::support::http;
use crate::support::server::Kind;
use crate::support::wait::{comes_true, eventually};

const SHORT_LOG: [&str; 2] = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
/// The member that alone keeps the key `only`.
const KEEPER: usize = 0;

async fn start_together(cluster: &mut Cluster, members: &[usize]) {
    members.iter().for_each(|member| cluster.launch(*member));
    for member in members {
        cluster.wait_ready(*member).await;
    }
}

/// A stopped cluster whose members 1 and 2 have gone back to copies, and then written `later`
/// `writes` times. Before that, the keeper has seen `elections` further terms with them.
async fn forked(plan: Plan, elections: usize, writes: usize) -> Cluster {
    let mut cluster = Cluster::start(plan.flags(&[MEMBER_FILE, NO_RECONFIG_CHECK])).await;
    write(&cluster, KEEPER, "common").await;
    cluster.same_everywhere().await;
    (0..3).for_each(|member| cluster.kill(member));
    let copies: Vec<PathBuf> = cluster.members.iter().map(|it| it.home().join("copy")).collect();
    (1..3).for_each(|member| copy_dir(&cluster.members[member].data(), &copies[member]));
    for _ in 0..elections {
        start_together(&mut cluster, &[KEEPER, 1]).await;
        write(&cluster, KEEPER, "only").await;
        cluster.stop(KEEPER);
        cluster.kill(1);
    }
    for member in [1, 2] {
        cluster.members[member].wipe();
        copy_dir(&copies[member], &cluster.members[member].data());
    }
    start_together(&mut cluster, &[1, 2]).await;
    for _ in 0..writes {
        write(&cluster, 1, "later").await;
    }
    cluster
}

/// Whether the store of a stopped member has the key `only`.
fn keeps_only(cluster: &Cluster, data: &Path) -> bool {
    let file = cluster.members[KEEPER].home().join("kept.db");
    let mut save = Command::new(Kind::Ours.program("etcdutl"));
    let saved = save.args(["snapshot", "save"]).arg(&file).arg("--data-dir").arg(data).output();
    assert!(saved.as_ref().unwrap().status.success(), "{saved:?}");
    let bytes = std::fs::read(&file).unwrap();
    std::fs::remove_file(file).unwrap();
    bytes.windows(6).any(|window| window == b"\x0a\x04only")
}

async fn the_keeper_stops_and_the_others_go_on(cluster: &mut Cluster) {
    is_outvoted(cluster, KEEPER, "have applied different entries");
    assert!(keeps_only(cluster, &cluster.members[KEEPER].data()));
    for member in [1, 2] {
        write(cluster, member, "after").await;
        assert!(cluster.has_key(member, "later").await && !cluster.has_key(member, "only").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_last_writes_the_others_have_forgotten_stops_and_keeps_them() {
    let mut cluster = forked(Plan::production(), 1, 1).await;
    cluster.launch(KEEPER);
    the_keeper_stops_and_the_others_go_on(&mut cluster).await;
    // Only damage is repaired without being asked for.
    exits_with(&mut cluster, KEEPER, &["--rejoin-on-damage"], "as detected at an earlier startup");

    cluster.launch_with(KEEPER, &["--auto-rejoin"]);
    logs(&cluster, KEEPER, "This member differs from a majority of the cluster");
    cluster.wait_ready(KEEPER).await;
    votes(&cluster, KEEPER).await;
    cluster.same_everywhere().await;
    assert_eq!(cluster.metric(KEEPER, "etcd_rs_differing_stores_set_aside"), Some(1.0));
    let mut kept = cluster.members[KEEPER].data().join("set-aside").read_dir().unwrap();
    assert!(keeps_only(&cluster, &kept.next().unwrap().unwrap().path()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_killed_right_after_its_response_keeps_that_write() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let old = cluster.members[1].home().join("copy");
    let id = cluster.id(KEEPER).await;
    comes_true("the keeper to lead", async || {
        move_leader(&cluster.client(cluster.leader().await), id).await.ok()
    })
    .await;
    cluster.stop(1);
    copy_dir(&cluster.members[1].data(), &old);
    cluster.restart(1).await;
    write(&cluster, KEEPER, "common").await;
    cluster.same_everywhere().await;
    cluster.kill(2);
    write(&cluster, KEEPER, "only").await;
    cluster.kill(KEEPER);
    cluster.kill(1);
    cluster.members[1].wipe();
    copy_dir(&old, &cluster.members[1].data());
    start_together(&mut cluster, &[1, 2]).await;
    write(&cluster, 1, "later").await;
    cluster.launch(KEEPER);
    the_keeper_stops_and_the_others_go_on(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_snapshot_replaces_the_store_of_a_member_that_is_far_behind_on_another_log() {
    let mut cluster = forked(Plan::of(3).flags(&SHORT_LOG), 1, 60).await;
    for _ in 0..3 {
        (1..3).for_each(|member| cluster.stop(member));
        start_together(&mut cluster, &[1, 2]).await;
    }
    cluster.launch(KEEPER);
    the_keeper_stops_and_the_others_go_on(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forked_member_with_the_newest_term_stops_nobody_and_waits_for_a_majority() {
    let mut cluster = forked(Plan::of(3), 4, 1).await;
    // An agreement counts until the next comparison has missed that member.
    let same = "etcd_rs_peers_with_same_data";
    eventually("an agreement", || cluster.metric(1, same).filter(|count| *count == 1.0));
    cluster.stop(2);
    eventually("its end", || cluster.metric(1, same).filter(|count| *count == 0.0));
    cluster.launch(KEEPER);
    for member in [KEEPER, 1] {
        logs(&cluster, member, "this member and a peer hold different data");
        assert!(try_get(&cluster.client(member), "only").await.is_err());
        assert!(!cluster.members[member].has_ended());
    }
    assert_eq!(http::request(&cluster.members[1].http_address(), "GET", "/health").status, 503);
    assert_eq!(cluster.metric(1, "etcd_rs_peers_with_different_data"), Some(1.0));

    cluster.restart(2).await;
    the_keeper_stops_and_the_others_go_on(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_from_before_the_others_were_added_stops_although_it_lists_nobody() {
    let mut cluster = Cluster::start(Plan::of(1).flags(&[NO_RECONFIG_CHECK])).await;
    let early = cluster.members[0].home().join("copy");
    cluster.stop(0);
    copy_dir(&cluster.members[0].data(), &early);
    cluster.restart(0).await;
    for _ in 0..2 {
        cluster.grow(0).await;
    }
    write(&cluster, 0, "later").await;
    cluster.stop(0);
    cluster.members[0].wipe();
    copy_dir(&early, &cluster.members[0].data());
    // The leader that has its acknowledgements would know that it has lost data.
    (1..3).for_each(|member| cluster.stop(member));
    cluster.restart(0).await;
    (1..3).for_each(|member| cluster.launch(member));
    let status = cluster.members[0].wait_end();
    let output = cluster.members[0].output().join("\n");
    assert!(status.code() == Some(1) && output.contains("differs from a majority"), "{output}");
    assert!(cluster.has_key(1, "later").await);
}

async fn a_clone_is_refused(plan: Plan, flags: &[&str]) {
    let mut cluster = Cluster::start(plan).await;
    let original = cluster.follower().await;
    let id = cluster.id(original).await;
    let clone = cluster.prepare();
    cluster.stop(original);
    copy_dir(&cluster.members[original].data(), &cluster.members[clone].data());
    cluster.restart(original).await;
    cluster.members[clone].bootstrap =
        vec![format!("--name=m{original}"), format!("--initial-cluster={}", cluster.entries(0..3))];

    exits_with(&mut cluster, clone, flags, &format!("member {id:x} runs in another process too"));
    has_not_logged(&cluster, clone, "ready to serve client requests");
    let named = eventually("a peer to name the clone", || {
        let mut lines = (0..3).flat_map(|member| cluster.members[member].output());
        lines.find(|line| line.contains("refused a second process"))
    });
    assert!(
        named.contains(&format!("{id:x}")) && named.contains("\"remote-addr\":\"127."),
        "{named}"
    );
    write(&cluster, original, "beside").await;

    // It must not take the place of the original later, since it lacks what that has acknowledged.
    cluster.kill(original);
    exits_with(
        &mut cluster,
        clone,
        flags,
        "runs in another process too, as detected at an earlier startup",
    );
    cluster.restart(original).await;
    assert_eq!(cluster.id(original).await, id);
    assert!(cluster.has_key(original, "beside").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_at_another_address_is_refused_named_and_never_starts_again() {
    a_clone_is_refused(Plan::production(), &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_with_auto_rejoin_does_not_take_the_id_from_the_original() {
    a_clone_is_refused(Plan::of(3), &["--auto-rejoin"]).await;
}
