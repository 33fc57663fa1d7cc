//! States that resemble another fault, or none.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;

use etcd::certs::Purpose;

use super::{Operator, advised, assert_has, assert_lacks, finding, kinds};
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::pki::{Pki, valid};
use crate::support::server::Kind;
use crate::support::wait::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_cluster_and_a_dead_endpoint_with_the_connection_in_flags() {
    let cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    let url = cluster.members[0].client_url();
    let dead = format!("https://{}", address::reserve());
    let operator = Operator::new(&dead, &[]);
    let etcdctl = format!("etcdctl {}", cluster.client_flags().join(" "));
    let finds = |endpoints: &str, id| {
        eventually(id, || {
            let ended = operator.run(&format!("{etcdctl} --endpoints={endpoints} doctor -w json"));
            assert_lacks(&ended.stdout, "CORRUPT");
            finding(&serde_json::from_str(&ended.stdout).unwrap(), id, "")
        })
    };
    operator.succeed(&format!("{etcdctl} --endpoints={url} freeze"));
    let frozen = finds(&url, "frozen");
    assert_has(&frozen["summary"], "The cluster is frozen");
    assert_eq!(kinds(&frozen), ["disarm-alarms"]);
    operator.follow(&frozen, "disarm");
    operator.succeed(&format!("{etcdctl} --endpoints={url} put key value"));

    let down = finds(&format!("{dead},{url}"), "endpoint-down");
    assert_eq!(down["severity"], "warning");
    assert_has(&down["evidence"], &dead);
    assert_has(&operator.succeed(&advised(&down, "member list")), &url);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_that_ran_alone_before_it_got_the_settings_of_three() {
    let mut cluster = Cluster::found(Plan::of(3).flags(&["--member-file=member.json"]));
    let alone = vec![format!("--initial-cluster={}", cluster.entries([0]))];
    let together = std::mem::replace(&mut cluster.members[0].bootstrap, alone);
    cluster.restart(0).await;
    cluster.stop(0);
    cluster.members[0].bootstrap = together;
    cluster.restart(0).await;
    let operator = Operator::beside(&cluster, 0);
    operator.succeed("etcdctl put key alone");
    let found = operator.finds("other-cluster", "also names m1, m2");
    assert_lacks(&found, r#""command":""#);

    cluster.launch(1);
    cluster.restart(2).await;
    let other = Operator::beside(&cluster, 1);
    other.succeed("etcdctl put key value");
    let report = other.until("the foreign member", |report| {
        finding(report, "member-foreign", "m0 is running in another cluster").is_some()
            && report["summary"].to_string().contains("2 of 3")
    });
    assert_lacks(&report, "m0 is down");

    let found = operator.finds("other-cluster", r#""command":"etcd rejoin""#);
    assert_has(&found["evidence"], "expects this machine");
    assert_eq!(found["severity"], "critical");
    assert_eq!(kinds(&found), ["rejoin"]);
    cluster.stop(0);
    operator.succeed(&(advised(&found, "rejoin") + " --accept-loss data"));
    cluster.restart(0).await;
    assert_eq!(operator.succeed("etcdctl get key --print-value-only"), "value");
    assert_has(&operator.healthy()["summary"], "3 of 3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_another_history_does_not_count() {
    let mut cluster = Cluster::start(Plan::of(3).on_a_network()).await;
    cluster.stop(0);
    cluster.network().part(&[0], &[1, 2]);
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    let report = Operator::of(&cluster, 1).until("the other history", |report| {
        finding(report, "member-foreign", "m0 is running with data from a cluster that").is_some()
            && report["summary"].to_string().contains("2 of 3")
    });
    assert_eq!(kinds(&finding(&report, "member-foreign", "").unwrap()), ["rejoin"]);
    assert_lacks(&report, "is down");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_peer_certificate_is_named_from_both_sides() {
    let mut cluster = Cluster::start(Plan::of(3).with_mutual_tls()).await;
    cluster.stop(2);
    cluster.pki().issue("wrong", Purpose::Peer, &["127.0.0.1"], valid());
    for (flag, file) in [("cert", "wrong.crt"), ("key", "wrong.key")] {
        let flag = format!("--peer-{flag}-file={}", cluster.pki().file(file).display());
        cluster.members[2].bootstrap.push(flag);
    }
    cluster.launch(2);
    for machine in [0, 2] {
        let mut operator = Operator::beside(&cluster, machine);
        operator.set("ETCDCTL_COMMAND_TIMEOUT", "5s");
        let found = operator.finds("peer-certificate", "is only for");
        assert_has(&found["summary"], "of m2");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_process_on_the_data_of_the_service_is_named_instead_of_a_ca() {
    let mut cluster = Cluster::start(Plan::of(3).with_mutual_tls()).await;
    let mut operator = Operator::beside(&cluster, 2);
    operator.set("ETCDCTL_COMMAND_TIMEOUT", "5s");
    operator.write("state", "ActiveState=activating\nSubState=auto-restart\n");
    cluster.stop(2);
    let old = Pki::new();
    old.issue("peer", Purpose::Peer, &[&address::host().to_string()], valid());
    // Only root may inspect a hardened process.
    let flags = [old.peer_flags(), old.server_flags(), vec!["--harden-process=false".to_owned()]];
    cluster.launch_with(2, &Vec::from_iter(flags.iter().flatten().map(String::as_str)));
    let member = &cluster.members[2];
    eventually("the ports", || TcpStream::connect(member.client_address()).ok());

    let report = operator.until("the process", |report| {
        finding(report, "service", "another process holds").is_some()
    });
    let found = finding(&report, "service", "").unwrap();
    let process = member.process.as_ref().unwrap().pid();
    let program = fs::canonicalize(Kind::Ours.program("etcd")).unwrap();
    let holds =
        format!("{}, and holds the data directory {}", program.display(), member.data().display());
    assert_has(&found["evidence"], &format!("process {process} runs {holds}"));
    assert_eq!(advised(&found, "kill"), format!("kill {process}"));
    assert_eq!(finding(&report, "peer-certificate", ""), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_trusts_another_ca_is_named_instead_of_a_valid_certificate() {
    let mut cluster = Cluster::start(Plan::of(3).with_mutual_tls()).await;
    cluster.stop(2);
    let flag = format!("--peer-trusted-ca-file={}", cluster.pki().file("stranger.crt").display());
    cluster.members[2].bootstrap.push(flag);
    cluster.launch(2);
    let mut operator = Operator::beside(&cluster, 0);
    operator.set("ETCDCTL_COMMAND_TIMEOUT", "5s");
    let found = operator.finds("peer-certificate", "m2 does not trust the CA");
    assert_has(&found["remedies"], "Give m2 the same --peer-trusted-ca-file");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_changed_to_https_before_their_list_go_back_instead_of_recovering() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    cluster.etcdctl(0, &["put", "key", "value"]);
    let restart_with = |cluster: &mut Cluster, scheme, flags: &[&str]| {
        for member in 0..3 {
            cluster.kill(member);
            cluster.members[member].set_peer_scheme(scheme);
        }
        for member in 0..3 {
            let entries = format!("--initial-cluster={}", cluster.entries(0..3));
            let flags = flags.iter().map(ToString::to_string);
            cluster.members[member].bootstrap = flags.chain([entries]).collect();
            cluster.launch(member);
        }
    };
    restart_with(&mut cluster, "https", &["--peer-auto-tls"]);
    let mut operator = Operator::beside(&cluster, 0);
    operator.set("ETCDCTL_COMMAND_TIMEOUT", "5s");
    let found = operator.finds("no-quorum", "m0 runs at https:");
    assert_has(&found["remedies"], "with its listed peer URLs again");
    assert_lacks(&found["remedies"], "recover");
    let member = &cluster.members[0];
    eventually("the hint", || member.has_logged("with its listed peer URLs again").then_some(()));
    assert!(!member.has_logged("etcd recover"));

    restart_with(&mut cluster, "http", &[]);
    cluster.wait_ready(1).await;
    assert_has(&cluster.etcdctl(1, &["get", "key"]), "value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_of_another_user_than_the_service_get_their_chown() {
    let mut cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    cluster.stop(0);
    let key = cluster.pki().file("server.key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let operator = Operator::beside(&cluster, 0);
    operator.write("etcd.service.d/user.conf", "[Service]\nUser=54321\n");
    operator.write("state", "ActiveState=failed\n");
    let found = operator.finds("service", "cannot write its files");
    let data = fs::canonicalize(cluster.members[0].data()).unwrap();
    assert_eq!(advised(&found, "chown -R"), format!("chown -R 54321 {}", data.display()));
    assert_has(&advised(&found, "server.key"), " 54321 ");
    assert_eq!(kinds(&found).last(), Some(&"restart"));

    fs::copy(cluster.pki().file("client.key"), &key).unwrap();
    assert_lacks(&operator.finds("service", "cannot write its files")["remedies"], "server.key");
}
