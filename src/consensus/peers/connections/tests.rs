//! Tests of which address a peer is dialled at, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use etcd_base::tasks::Stage;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::ClusterId;
use etcd_proto::peer::ProbeQuestion;
use etcd_proto::peer::raft_client::RaftClient;

fn links(initial_peers: Vec<(MemberId, Vec<String>)>, supervisor: &Supervisor) -> Links {
    let identity = PeerIdentity::new(ClusterId(7), MemberId(1), None, Duration::from_secs(60));
    let identity = PeerIdentity { initial_peers, ..identity };
    Links::new(identity, None, PeerMetrics::new(&Registry::new()), supervisor.clone())
}

fn at(listener: &TcpListener) -> Peer {
    let url = format!("http://{}", listener.local_addr().unwrap());
    Peer { peer_urls: vec![url], ..Peer::default() }
}

/// Accepts a connection and reads the HTTP/2 client preface.
async fn accept_preface(listener: &TcpListener) -> TcpStream {
    let (mut connection, _) = listener.accept().await.unwrap();
    connection.read_exact(&mut [0; 24]).await.unwrap();
    connection
}

/// Probes member 2 in a background task until it responds, which it never does in these tests.
fn keep_probing(links: &Links, supervisor: &Supervisor) {
    let mut client = RaftClient::new(links.to(2).unwrap());
    supervisor.spawn("probe", Stage::Consensus, async move {
        while client.probe(ProbeQuestion {}).await.is_err() {}
    });
}

/// Connects to member 2 at one address, then changes its peer URL to another one.
async fn moved() -> (Links, Supervisor, TcpStream, TcpListener) {
    let supervisor = Supervisor::new();
    let links = links(Vec::new(), &supervisor);
    let old = TcpListener::bind("127.0.0.1:0");
    let new = TcpListener::bind("127.0.0.1:0");
    let old = old.await.unwrap();
    let new = new.await.unwrap();
    links.add(2, &at(&old));
    keep_probing(&links, &supervisor);
    let connection = accept_preface(&old).await;
    links.add(2, &at(&new));
    (links, supervisor, connection, new)
}

#[tokio::test]
async fn a_member_that_is_to_move_stays_connected_until_it_does() {
    let (links, _supervisor, connection, new) = moved().await;
    assert_eq!(links.connected(), [MemberId(2)]);
    drop(connection);
    accept_preface(&new).await;
}

#[tokio::test]
async fn contact_with_the_leader_needs_a_connection_to_it_or_to_a_quorum() {
    let before = Instant::now();
    let (links, _supervisor, _connection, _new) = moved().await;
    let after = Instant::now();
    for leader in [MemberId(1), MemberId(2)] {
        assert!(
            links.has_contact_since(leader, after) && !links.has_contact_since(leader, before),
            "{leader}"
        );
    }
}

#[tokio::test]
async fn the_new_address_is_dialled_when_another_member_has_the_old_one() {
    let (links, supervisor, _connection, new) = moved().await;
    links.skip_address(MemberId(2));
    keep_probing(&links, &supervisor);
    accept_preface(&new).await;
}

#[tokio::test]
async fn a_member_that_cannot_be_reached_is_not_tried_at_every_call_until_it_calls_itself() {
    let links = links(Vec::new(), &Supervisor::new());
    let nobody = TcpListener::bind("127.0.0.1:0").await.unwrap();
    links.add(2, &at(&nobody));
    drop(nobody);
    let connector = Arc::clone(&links.inner.links.lock().get(&2).unwrap().connector);
    let is_tried = async || {
        let failure = Arc::clone(&connector).connect_in_task().await.err().unwrap().to_string();
        !failure.contains("not tried again")
    };
    assert!(is_tried().await);
    while is_tried().await {}
    links.reset_backoff(MemberId(2));
    assert!(is_tried().await);
}

#[tokio::test]
async fn initial_peers_are_used_until_the_log_has_a_membership() {
    let urls = vec!["http://127.0.0.1:1".to_owned()];
    let initial_peers = vec![(MemberId(1), urls.clone()), (MemberId(2), urls)];
    let links = links(initial_peers, &Supervisor::new());
    links.learn(&Membership::default());
    assert!(links.to(2).is_some() && links.to(1).is_none());
    let nodes = BTreeMap::from([(1, Peer::default()), (3, Peer::default())]);
    links.learn(&Membership::new(vec![BTreeSet::from([3])], nodes).unwrap());
    assert!(links.to(3).is_some() && links.to(2).is_none());
}
