//! `--force-new-cluster` that stays set after a recovery does not throw out a serving majority, and
//! a copy that has the flag does not join that majority.

use std::process::Command;

use super::{NO_RECONFIG_CHECK, exits_with, has_not_logged, logs, write};
use crate::support::cluster::requests::delete;
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::files::copy_dir;
use crate::support::server::Kind;

const FORCE: &str = "--force-new-cluster";
const IGNORING: &str = "ignoring --force-new-cluster";

async fn recovered_member_reboots_with_the_flag(plan: Plan) {
    let mut cluster = Cluster::start(plan.members(1).flags(&[NO_RECONFIG_CHECK])).await;
    cluster.stop(0);
    cluster.launch_with(0, &[FORCE]);
    cluster.wait_ready(0).await;
    has_not_logged(&cluster, 0, IGNORING);
    for _ in 0..2 {
        cluster.grow(0).await;
    }
    write(&cluster, 0, "older").await;
    cluster.same_everywhere().await;
    let id = cluster.id(0).await;
    cluster.kill(0);
    write(&cluster, 1, "newer").await;

    cluster.launch_with(0, &[FORCE]);
    cluster.wait_ready(0).await;
    assert!(cluster.has_key(0, "newer").await);
    logs(&cluster, 0, IGNORING);
    assert_eq!(cluster.id(0).await, id);
    assert_eq!(cluster.list(0).await.len(), 3);
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_does_not_force_while_a_majority_serves_without_it() {
    recovered_member_reboots_with_the_flag(Plan::of(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_does_not_force_while_a_majority_serves_without_it_in_production() {
    recovered_member_reboots_with_the_flag(Plan::production()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_at_other_peer_urls_forces_and_serves_alone_while_the_others_run() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    write(&cluster, 0, "copied").await;
    cluster.stop(0);
    write(&cluster, 1, "newer").await;
    let copy = cluster.prepare();
    copy_dir(&cluster.members[0].data(), &cluster.members[copy].data());

    cluster.launch_with(copy, &[FORCE]);
    cluster.wait_ready(copy).await;
    has_not_logged(&cluster, copy, IGNORING);
    assert_eq!(cluster.list(copy).await.len(), 1);
    assert!(cluster.has_key(copy, "copied").await);
    assert!(!cluster.has_key(copy, "newer").await);
    write(&cluster, copy, "alone").await;
    assert_eq!(cluster.list(1).await.len(), 3);
    assert!(!cluster.has_key(1, "alone").await);
}

/// Stops the member 0, and copies its data directory by `copy`. Returns the flag that names the copy.
async fn copy_of_a_stopped_member(cluster: &mut Cluster, copy: fn(&mut Cluster)) -> String {
    write(cluster, 0, "copied").await;
    cluster.stop(0);
    write(cluster, 1, "newer").await;
    copy(cluster);
    format!("--data-dir={}", cluster.members[0].home().join("copy").display())
}

fn by_cp(cluster: &mut Cluster) {
    let home = cluster.members[0].home();
    assert!(
        Command::new("cp")
            .args(["-a", "data", "copy"])
            .current_dir(home)
            .status()
            .unwrap()
            .success()
    );
}

fn by_etcdutl(cluster: &mut Cluster) {
    let mut backup = Kind::Ours.command("etcdutl");
    backup.args(["backup", "--data-dir=data", "--backup-dir=copy"]);
    let output = backup.current_dir(cluster.members[0].home()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn other_peer_port(cluster: &Cluster) -> (String, String) {
    let own = cluster.members[0].peer_url();
    let scheme = own.split_once(':').unwrap().0;
    let url = format!("{scheme}://{}", address::reserve());
    (format!("--listen-peer-urls={url}"), url)
}

/// The member 0 is a cluster of its own, and afterwards the original finds its cluster unharmed.
async fn drill_leaves_production_alone(cluster: &mut Cluster, flags: &[&str]) {
    cluster.launch_with(0, flags);
    cluster.wait_ready(0).await;
    assert_eq!(cluster.list(0).await.len(), 1, "{flags:?}");
    assert!(cluster.has_key(0, "copied").await && !cluster.has_key(0, "newer").await);
    write(cluster, 0, "drill").await;
    assert!(delete(&cluster.client(0), "copied").await);
    cluster.stop(0);
    cluster.launch_with(0, &[FORCE]);
    cluster.wait_ready(0).await;
    logs(cluster, 0, IGNORING);
    assert!(cluster.has_key(0, "newer").await && !cluster.has_key(0, "drill").await);
    assert!(cluster.has_key(0, "copied").await);
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_only_listens_elsewhere_is_forced_and_never_joins() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let copy = copy_of_a_stopped_member(&mut cluster, by_cp).await;
    let (listen, _) = other_peer_port(&cluster);
    drill_leaves_production_alone(&mut cluster, &[FORCE, &copy, &listen]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_with_the_default_name_and_advertised_url_is_forced_and_never_joins() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let copy = copy_of_a_stopped_member(&mut cluster, by_etcdutl).await;
    let (listen, _) = other_peer_port(&cluster);
    let defaults = ["--name=default", "--initial-advertise-peer-urls=http://localhost:2380"];
    let flags = [&[FORCE, &copy, &listen][..], &defaults].concat();
    drill_leaves_production_alone(&mut cluster, &flags).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_start_that_may_be_a_copy_or_the_original_is_refused_and_its_advice_works() {
    let mut cluster = Cluster::start(Plan::of(3).paced(100, 1_000)).await;
    let copy = copy_of_a_stopped_member(&mut cluster, by_cp).await;
    let (listen, url) = other_peer_port(&cluster);
    exits_with(&mut cluster, 0, &[FORCE, &copy], "the data directory was copied or moved");
    // As on the clone of a whole machine, the directory has its old path and inode.
    exits_with(&mut cluster, 0, &[FORCE, &listen], "the other members do not reach this process");
    let advertise = format!("--initial-advertise-peer-urls={url}");
    drill_leaves_production_alone(&mut cluster, &[FORCE, &copy, &listen, &advertise]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_were_down_during_a_forced_start_keep_their_stores_and_say_why() {
    // A standing says that there is a quorum only if a read succeeds within the election timeout.
    let mut cluster = Cluster::start(Plan::of(3).paced(100, 3_000)).await;
    (0..3).for_each(|member| logs(&cluster, member, "recorded the ID that distinguishes"));
    (0..3).for_each(|member| cluster.stop(member));
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    for (member, flags) in [(1, &[][..]), (2, &["--auto-rejoin"])] {
        cluster.launch_with(member, flags);
        assert_eq!(cluster.members[member].wait_end().code(), Some(0), "{flags:?}");
        logs(&cluster, member, "may have writes that the peer lacks");
        logs(&cluster, member, "even if the log says that the directory must be removed");
        assert!(!cluster.members[member].data().join("set-aside").exists());
    }
}
