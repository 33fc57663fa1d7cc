//! TLS between members: self-signed certificates, and members whose certificate is refused.

use std::path::Path;

use etcd::certs::Purpose;
use etcd::client::Options;
use etcd::storage::datadir::DataDir;
use etcd::storage::wal::{Wal, WalOptions};

use super::faults::others;
use crate::support::cluster::requests::{get, put, try_put};
use crate::support::cluster::{Cluster, Member, Plan, address};
use crate::support::pki::{Pki, valid};
use crate::support::puts::Puts;
use crate::support::session;
use crate::support::wait::{eventually, within};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_certificates_they_made_themselves_are_a_cluster() {
    let plan = Plan::of(3).encrypted_among_members().flags(&["--peer-auto-tls"]);
    let mut cluster = Cluster::start(plan).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    put(&cluster.members[follower].client, "through", "a follower").await;
    let pair = |member: usize| {
        let dir = cluster.members[member].data().join("fixtures/peer");
        ["cert.pem", "key.pem"].map(|name| std::fs::read(dir.join(name)).unwrap())
    };
    let before = pair(leader);
    cluster.stop(leader);
    cluster.leader().await;
    cluster.restart(leader).await;
    let dir = cluster.members[leader].data().join("fixtures/peer");
    let after = ["cert.pem", "key.pem"].map(|name| std::fs::read(dir.join(name)).unwrap());
    assert!(before == after, "the pair is kept");
    let kept = get(&cluster.members[leader].client, "through").await;
    assert_eq!(kept.as_deref(), Some("a follower"));
    cluster.same_everywhere().await;
}

/// The flags that make a member present this certificate and key to its peers.
fn pair(certificate: &Path, key: &Path) -> [String; 2] {
    [("cert", certificate), ("key", key)]
        .map(|(name, file)| format!("--peer-{name}-file={}", file.display()))
}

/// The index of the last entry in the WAL of a stopped member.
fn newest_entry(member: &Member) -> Option<u64> {
    let data = DataDir::open(&member.data(), None).unwrap();
    let (wal, recovered) = Wal::open(&data.wal(), WalOptions::default()).unwrap();
    wal.close().unwrap();
    recovered.last.map(|last| last.index)
}

/// Restarts a follower with another certificate, and checks that it gets no entries and that the
/// others log `why`. With its own certificate it rejoins.
async fn stays_outside(cluster: &mut Cluster, certificate: &Path, key: &Path, why: &str) {
    let leader = cluster.leader().await;
    let outside = cluster.follower().await;
    let term = cluster.status(leader).await.raft_term;
    cluster.kill(outside);
    let before = newest_entry(&cluster.members[outside]);
    cluster.launch_with(outside, &pair(certificate, key).each_ref().map(String::as_str));
    let rest = others(cluster, outside);
    eventually(&format!("somebody to say: {why}"), || {
        let says = |node: &usize| {
            let output = cluster.members[*node].output();
            output.iter().any(|line| line.contains(why))
        };
        rest.iter().any(says).then_some(())
    });
    for node in rest {
        put(&cluster.members[node].client, "inside", "1").await;
    }
    let refused = try_put(&cluster.members[outside].client, session::put_request("outside", "1"));
    let refused = tokio::time::timeout(cluster.election_timeout() * 2, refused).await;
    assert!(!matches!(refused, Ok(Ok(_))), "{refused:?}");
    assert_eq!(cluster.status(leader).await.raft_term, term);
    cluster.kill(outside);
    let after = newest_entry(&cluster.members[outside]);
    assert_eq!(after, before, "it was sent entries");
    cluster.restart(outside).await;
    put(&cluster.members[outside].client, "outside", "2").await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_whose_certificates_name_somebody_else_stay_outside() {
    let host = address::host().to_string();
    for flag in ["--peer-cert-allowed-cn=peer", "--peer-cert-allowed-hostname=localhost"] {
        let mut cluster =
            Cluster::start(Plan::of(3).steady().with_mutual_tls().flags(&[flag])).await;
        let pki = cluster.pki();
        pki.issue("other", Purpose::Peer, &["127.0.0.1", &host], valid());
        let certificate = pki.file("other.crt");
        let key = pki.file("other.key");
        stays_outside(&mut cluster, &certificate, &key, "not_allowed").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_certificates_of_a_stranger_stay_outside() {
    let mut cluster = Cluster::start(Plan::of(3).steady().with_mutual_tls()).await;
    let stranger = Pki::new();
    let host = address::host().to_string();
    stranger.issue("peer", Purpose::Peer, &["localhost", "127.0.0.1", &host], valid());
    let certificate = stranger.file("peer.crt");
    let key = stranger.file("peer.key");
    stays_outside(&mut cluster, &certificate, &key, "rejected connection").await;
}

/// The member's certificate names its listen address but not the source address of its connections.
/// As in etcd those are rejected, and it takes part through the tunnels that the others open to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_rejected_where_it_calls_from_another_address_and_takes_part_when_it_is_called()
{
    let rejected = |cluster: &Cluster, outside| {
        let rest = others(cluster, outside);
        let says = |line: &String| line.contains("does not match any of DNSNames");
        rest.iter().any(|node| cluster.members[*node].output().iter().any(says))
    };
    for (flags, is_rejected) in [
        (&[][..], true),
        // The flag's name in etcd 3.5.
        (&["--experimental-peer-skip-client-san-verification"][..], false),
    ] {
        let mut cluster = Cluster::start(Plan::of(3).with_mutual_tls().flags(flags)).await;
        let pki = cluster.pki();
        pki.issue("elsewhere", Purpose::Peer, &[&address::host().to_string()], valid());
        let certificate = pki.file("elsewhere.crt");
        let key = pki.file("elsewhere.key");
        let elsewhere = cluster.follower().await;
        cluster.kill(elsewhere);
        cluster.launch_with(elsewhere, &pair(&certificate, &key).each_ref().map(String::as_str));
        if is_rejected {
            eventually("a connection to be rejected", || {
                rejected(&cluster, elsewhere).then_some(())
            });
        }
        cluster.wait_ready(elsewhere).await;
        put(&cluster.members[elsewhere].client, "elsewhere", "1").await;
        cluster.same_everywhere().await;
        assert_eq!(rejected(&cluster, elsewhere), is_rejected);
    }
}

/// Only one member is given the CRL; the others fetch it from that one. Their clients notice
/// nothing, and the revoked member rejoins without a restart once its certificate is replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_certificate_is_revoked_under_load_is_shut_out_until_it_has_another() {
    let mut cluster = Cluster::start(Plan::of(3).steady().with_mutual_tls()).await;
    let leader = cluster.leader().await;
    let outside = cluster.follower().await;
    let host = address::host().to_string();
    let issue = |pki: &Pki| pki.issue("own", Purpose::Peer, &["127.0.0.1", &host], valid());
    issue(cluster.pki());
    let certificate = cluster.pki().file("own.crt");
    let key = cluster.pki().file("own.key");
    cluster.kill(outside);
    cluster.launch_with(outside, &pair(&certificate, &key).each_ref().map(String::as_str));
    cluster.wait_ready(outside).await;

    let list = cluster.pki().revoke("expired");
    let keeper = others(&cluster, outside).into_iter().find(|node| *node != leader).unwrap();
    cluster.kill(keeper);
    cluster.launch_with(keeper, &[&format!("--peer-crl-file={}", list.display())]);
    cluster.wait_ready(keeper).await;
    let term = cluster.status(leader).await.raft_term;

    let endpoints = vec![cluster.members[leader].client_url()];
    let mut load = Puts::start(&Options { endpoints, ..cluster.options() });
    load.progress(10).await;
    std::fs::write(&list, cluster.pki().list("own", 2)).unwrap();
    within("the member to be shut out", async {
        let through =
            || try_put(&cluster.members[outside].client, session::put_request("outside", "1"));
        while let Ok(Ok(_)) = tokio::time::timeout(cluster.election_timeout(), through()).await {}
    })
    .await;
    load.progress(10).await;
    issue(cluster.pki());
    within("the member to belong to them again", async {
        let through =
            || try_put(&cluster.members[outside].client, session::put_request("outside", "2"));
        while !matches!(
            tokio::time::timeout(cluster.election_timeout(), through()).await,
            Ok(Ok(_))
        ) {}
    })
    .await;
    load.progress(10).await;
    load.end().await;
    assert_eq!(cluster.status(leader).await.raft_term, term);
    cluster.same_everywhere().await;
}
