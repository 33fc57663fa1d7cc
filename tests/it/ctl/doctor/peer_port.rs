//! A peer port with TLS that does not verify certificates, and one that is all that doctor can read.

use super::{Operator, advised, assert_has, finding};
use crate::support::cluster::{Cluster, Plan};
use crate::support::pki::Pki;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

#[test]
fn log_and_doctor_name_a_peer_port_without_a_ca() {
    let pki = Pki::new();
    let ca = format!("--peer-trusted-ca-file={}", pki.file("ca.crt").display());
    for (more, is_named) in [("--name=default", true), (ca.as_str(), false)] {
        let flags = [
            "--peer-auto-tls",
            "--listen-peer-urls=https://127.0.0.1:0",
            "--initial-advertise-peer-urls=https://127.0.0.1:0",
            "--initial-cluster=default=https://127.0.0.1:0",
            more,
        ];
        let server = Server::start_with(&Kind::Ours, "http", &flags);
        let report = Operator::new(&server.url(), &[]).loses(&[]);
        let found = finding(&report, "peers-unverified", "default demands no certificate");
        assert_eq!(found.is_some(), is_named, "{report}");
        assert_eq!(
            server.process.output().concat().contains("does not verify certificates"),
            is_named
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_member_whose_client_certificate_doctor_lacks_is_only_not_checked() {
    let cluster = Cluster::start(Plan::of(1).with_mutual_tls().steady()).await;
    let mut operator = Operator::beside(&cluster, 0);
    let files = ["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"];
    operator.variables.retain(|(name, _)| !files.contains(&name.as_str()));
    let report = operator.until("the peer port's word", |it| it["members_may_fail"].is_u64());
    assert_eq!(report["status"], "unknown", "{report}");
    assert_has(&report["not_checked"], "--cert=CERT --key=KEY");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_peer_auto_tls_is_repaired_after_the_loss_of_its_disk() {
    let flags = ["--peer-auto-tls", "--member-file=member.json"];
    let mut cluster = Cluster::start(Plan::of(3).encrypted_among_members().flags(&flags)).await;
    cluster.etcdctl(0, &["put", "key", "value"]);
    cluster.stop(2);
    std::fs::remove_dir_all(cluster.members[2].data()).unwrap();
    let operator = Operator::beside(&cluster, 2);
    operator.write("state", "ActiveState=failed\n");
    let found = operator.finds("service", "etcd rejoin");
    operator.succeed(&advised(&found, "rejoin"));
    cluster.restart(2).await;
    let read = || operator.run("etcdctl get key --print-value-only").stdout;
    eventually("the promoted member's data", || (read().trim() == "value").then_some(()));
}
