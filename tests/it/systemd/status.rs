//! The status line, health and watchdog of members that follow, lack a quorum, or are stuck.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::http;
use crate::support::manager::Manager;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::eventually;

const PING: &str = "WATCHDOG=1";

/// Starts a cluster in which each member has its own notification socket.
async fn managed(plan: Plan) -> (Cluster, Vec<Manager>) {
    let mut cluster = Cluster::found(plan.variable("NOTIFY_SOCKET", "{home}/notify"));
    let managers: Vec<Manager> =
        cluster.members.iter().map(|member| Manager::at(member.home().join("notify"))).collect();
    for member in 0..managers.len() {
        cluster.launch(member);
    }
    for member in 0..managers.len() {
        cluster.wait_ready(member).await;
    }
    (cluster, managers)
}

fn status(manager: &Manager, begins: &str) -> String {
    let lines = manager.wait_for(&format!("STATUS={begins}"));
    lines.iter().find_map(|line| line.strip_prefix("STATUS=")).unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_distinguishes_leader_follower_and_lost_quorum() {
    let (mut cluster, managers) = managed(Plan::of(3).steady()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let third = 3 - leader - follower;
    let text = status(&managers[leader], "serving as leader in term ");
    assert!(text.contains("; revision ") && text.ends_with("; 3 members"), "{text}");
    let id = cluster.id(leader).await;
    let led = format!("serving, led by m{leader} ({id:x}) in term ");
    let text = status(&managers[follower], &led);
    assert!(text.contains("; revision ") && text.ends_with("; 3 members"), "{text}");
    for other in [leader, third] {
        cluster.kill(other);
    }
    let lost = "waiting for quorum: 1 of 3 members reachable, 2 needed; only serializable reads are served, which may be stale; \
                revision ";
    status(&managers[follower], lost);
    cluster.restart(third).await;
    status(&managers[follower], "serving");
}

/// Starts one member of a three-member cluster whose other members do not exist.
fn without_quorum(home: &Path, flag: &str) -> Process {
    let mut command = Kind::Ours.daemon(home, "http", "http://127.0.0.1:1");
    command.args([
        "--initial-cluster=default=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3",
        flag,
    ]);
    let mut process = Process::start(&mut command);
    process.wait_line("the peer port", |line| line.contains("serving peer traffic").then_some(()));
    process
}

#[test]
fn log_files_are_opened_again_before_there_is_a_quorum() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("etcd.log");
    let process = without_quorum(home.path(), "--log-outputs=stderr,etcd.log");
    std::fs::rename(&file, home.path().join("etcd.log.1")).unwrap();
    process.signal("HUP");
    eventually("the new file", || file.exists().then_some(()));
}

#[test]
fn metrics_and_health_are_served_before_there_is_a_quorum() {
    let home = tempfile::tempdir().unwrap();
    let endpoint = address::reserve().to_string();
    let _process = without_quorum(home.path(), &format!("--listen-metrics-urls=http://{endpoint}"));
    let metrics = http::request(&endpoint, "GET", "/metrics").body;
    assert!(metrics.contains("\netcd_server_has_leader 0\n"), "{metrics}");
    let health = http::request(&endpoint, "GET", "/health");
    assert_eq!(health.status, 503);
    assert!(health.body.contains("RAFT NO LEADER"), "{}", health.body);
    assert_eq!(http::request(&endpoint, "GET", "/livez").status, 200);
}

/// The member lags so far that it needs a snapshot, and a fail point stalls the installation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_receives_a_snapshot_reports_it_and_extends_its_timeout() {
    let plan = Plan::of(3)
        .steady()
        .flags(&["--snapshot-count=50", "--experimental-snapshot-catchup-entries=10"])
        .variable("FAIL_STALL", "adopt-before:1");
    let (mut cluster, managers) = managed(plan).await;
    let away = cluster.follower().await;
    cluster.kill(away);
    let leader = cluster.leader().await;
    let client = cluster.client(leader);
    for number in 0..250 {
        put(&client, &format!("{number}"), "v").await;
    }
    managers[away].wait_for("READY=1");
    cluster.launch(away);
    let text = status(&managers[away], "starting: catching up with ");
    assert!(text.contains(&format!("with m{leader} (")) && text.contains("): "), "{text}");
    for _ in 0..2 {
        let (_, before) = managers[away].wait_for_with_earlier("EXTEND_TIMEOUT_USEC=60000000");
        assert!(!before.iter().any(|line| line.starts_with("READY=")), "{before:?}");
    }
    let message = "fail point adopt-before reached";
    let output = || cluster.members[away].output();
    eventually("the fail point", || {
        output().iter().any(|line| line.starts_with(message)).then_some(())
    });
    cluster.kill(away);
}

/// One blocked loop stops the watchdog pings, while the rest of the server still responds. A WAL
/// that waits for its disk does not; `durability::faults` tests that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_loop_stops_the_watchdog_pings() {
    for point in ["log-asked", "apply-committed"] {
        let manager = Manager::new();
        let path = manager.path();
        let stall = format!("{point}:20");
        let environment = [
            ("NOTIFY_SOCKET", path.to_str().unwrap()),
            ("WATCHDOG_USEC", "1000000"),
            ("FAIL_STALL", &stall),
        ];
        let mut server = Server::start_in(&Kind::Ours, "http", &[], &environment);
        manager.wait_for(PING);
        let mut session = Session::connect(&server.url()).await;
        let mut writer = JoinSet::new();
        writer.spawn(async move { while session.kv.put(put_request("key", "v")).await.is_ok() {} });
        // A healthy server pings several times a second.
        let silent = || !manager.receives_within(Duration::from_secs(3), PING);
        assert!((0..100).any(|_| silent()), "the pulse goes on although {point} is stuck");
        let message = format!("fail point {point} reached");
        eventually("the fail point", || {
            server.process.output().iter().any(|line| line.starts_with(&message)).then_some(())
        });
        assert!(!server.process.has_ended());
        assert_eq!(http::request(server.address(), "GET", "/version").status, 200);
    }
}

/// With sequential puts, a tokio worker applies the entries, so the fail point blocks that worker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_stops_a_member_whose_applying_is_stuck() {
    let environment = [("FAIL_STALL", "apply-committed:25")];
    let mut server = Server::start_in(&Kind::Ours, "http", &[], &environment);
    let mut session = Session::connect(&server.url()).await;
    let mut writer = JoinSet::new();
    writer.spawn(async move { while session.kv.put(put_request("key", "v")).await.is_ok() {} });
    eventually("the fail point", || {
        let output = server.process.output();
        output.iter().any(|line| line.starts_with("fail point apply-committed")).then_some(())
    });
    server.process.signal("TERM");
    assert_eq!(server.process.wait_end_for(Duration::from_secs(120)).signal(), Some(15));
}
