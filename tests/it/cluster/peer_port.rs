//! The peer port: its HTTP endpoints, and admission of Raft requests.

use bytes::Bytes;
use etcd::lifecycle::Witness;
use etcd::proto::etcdserverpb::DowngradeRequest;
use etcd::proto::peer::raft_client::RaftClient;
use etcd::proto::peer::{AppendRequest, ForwardRequest, LogId, VoteRecord, VoteRequest};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::wait::eventually;

/// The `host:port` of a member's peer URL.
fn address(cluster: &Cluster, member: usize) -> String {
    cluster.members[member].peer_url().split_once("://").unwrap().1.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_serves_members_version_and_health() {
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    let leader = cluster.leader().await;
    let learner = cluster.add(leader, true).await;
    let listed = cluster.list(leader).await;
    let cluster_id = cluster.status(leader).await.header.unwrap().cluster_id;
    let reported = listed.iter().map(|member| {
        let mut reported = json!({"id": member.id, "peerURLs": member.peer_ur_ls});
        if member.id == learner.id {
            reported["isLearner"] = json!(true);
        } else {
            reported["name"] = json!(member.name);
            reported["clientURLs"] = json!(member.client_ur_ls);
        }
        reported
    });
    let reported = Value::Array(reported.collect());
    for member in 0..3 {
        // `/members` is served from the member's own state; a linearizable list brings it up to date.
        assert_eq!(cluster.list(member).await, listed);
        let address = address(&cluster, member);
        let members = http::request(&address, "GET", "/members");
        assert_eq!(members.status, 200);
        let name = "x-etcd-cluster-id".to_owned();
        let id = format!("{cluster_id:x}");
        assert!(members.headers.contains(&(name, id)), "{:?}", members.headers);
        assert_eq!(serde_json::from_str::<Value>(&members.body).unwrap(), reported);
        let version = http::request(&address, "GET", "/version").body;
        let version: Value = serde_json::from_str(&version).unwrap();
        assert!(version["etcdserver"].is_string() && version["etcdcluster"].is_string());
        let health = http::request(&address, "GET", "/health");
        assert_eq!(health.status, 200, "{}", health.body);
        assert!(health.body.contains("\"health\":\"true\""), "{}", health.body);
        assert_eq!(http::request(&address, "POST", "/members").status, 405);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_reports_a_downgrade() {
    let cluster = Cluster::start(Plan::of(3)).await;
    cluster.leader().await;
    let mut maintenance = cluster.members[0].client.maintenance();
    for (action, reported) in [(CANCEL, "false"), (ENABLE, "true"), (CANCEL, "false")] {
        let request = DowngradeRequest { action, version: "3.6".to_owned() };
        maintenance.downgrade(request).await.unwrap();
        for member in 0..3 {
            let address = address(&cluster, member);
            let what = format!("member {member} says {reported}");
            eventually(&what, || {
                let response = http::request(&address, "GET", "/downgrade/enabled");
                (response.body == reported).then_some(())
            });
        }
    }
}

const ENABLE: i32 = 1;
const CANCEL: i32 = 2;

/// A message size above the peer protocol's limit.
const ENDLESS: usize = 145 << 20;
/// A term that no test cluster reaches by itself.
const TERM: u64 = 1_000;

async fn connected(address: &str) -> Channel {
    Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// Sends a vote request with the given identity headers, and returns the error.
async fn request_vote(address: &str, words: &[(&'static str, String)]) -> (Code, String) {
    let mut client = RaftClient::new(connected(address).await);
    let vote = Some(VoteRecord { term: TERM, candidate: 1, committed: false });
    let mut request = Request::new(VoteRequest { vote, ..VoteRequest::default() });
    for (name, value) in words {
        request.metadata_mut().insert(*name, value.parse().unwrap());
    }
    let refused = client.vote(request).await.unwrap_err();
    (refused.code(), refused.message().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_requests_of_non_members_are_refused_with_the_reason() {
    let cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let header = cluster.status(leader).await.header.unwrap();
    let to = header.member_id;
    let other = cluster.id((leader + 1) % 3).await;
    let words = |cluster: u64, to: u64, protocol: &str| {
        [
            ("x-etcd-cluster-id", format!("{cluster:x}")),
            ("x-server-from", format!("{other:x}")),
            ("x-raft-to", format!("{to:x}")),
            ("x-etcd-rs-protocol", protocol.to_owned()),
        ]
    };
    let address = address(&cluster, leader);
    for (words, reported) in [
        (words(7, to, "1"), "cluster ID mismatch: caller has 7"),
        (words(header.cluster_id, to, "2"), "incompatible version: caller speaks protocol 2"),
        (words(header.cluster_id, other, "1"), "to field mismatch"),
    ] {
        let refused = request_vote(&address, &words).await;
        assert_eq!(refused.0, Code::FailedPrecondition);
        assert!(refused.1.starts_with(reported), "{refused:?}");
    }
    let outdated = request_vote(&address, &words(header.cluster_id, to, "1")).await;
    let advice = format!(
        "incompatible version: member {other:x} is older than release 1.0.2; upgrade it to 1.0.2 \
         first"
    );
    assert_eq!(outdated, (Code::FailedPrecondition, advice));
    let silent = request_vote(&address, &[]).await;
    assert_eq!(silent.1, "incompatible version: not a member's call");
    let mut client = RaftClient::new(connected(&address).await);
    let endless = ForwardRequest { record: vec![0; ENDLESS].into(), ..ForwardRequest::default() };
    assert_eq!(client.forward(endless).await.unwrap_err().code(), Code::OutOfRange);
    put(&cluster.members[leader].client, "still", "1").await;
    assert!(cluster.term().await < TERM);
}

/// Responds to probes without a disk report, as a member of 0.20.0 does, and to nothing else.
async fn respond_as_outdated(connection: TcpStream) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(connection).await?;
    while let Some((request, mut response)) = connection.accept().await.transpose()? {
        if request.uri().path() == "/peer.Raft/Probe" {
            let mut body = response.send_response(::http::Response::new(()), false)?;
            let empty_message = Bytes::from_static(&[0; 5]);
            body.send_data(empty_message, false)?;
            let ok = ("grpc-status".parse().unwrap(), 0.into());
            body.send_trailers(::http::HeaderMap::from_iter([ok]))?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_among_outdated_ones_stops_and_says_what_to_do() {
    let mut cluster = Cluster::found(Plan::of(3));
    let mut outdated = JoinSet::new();
    for member in [1, 2] {
        let listener = TcpListener::bind(address(&cluster, member)).await.unwrap();
        outdated.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((connection, _)) = listener.accept().await {
                connections.spawn(respond_as_outdated(connection));
            }
        });
    }
    cluster.launch(0);
    assert!(!cluster.members[0].wait_end().success());
    let advice = "install 1.0.2 on this member, upgrade the other members to 1.0.2";
    eventually("the advice", || cluster.members[0].has_logged(advice).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_with_the_highest_term_or_index_changes_nothing() {
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    let leader = cluster.status(cluster.leader().await).await.header.unwrap();
    let follower = cluster.follower().await;
    let to = cluster.id(follower).await;
    let wanted = [("Host", "peer"), (Witness::LINEAGE, "wanted")];
    let listed = http::request_with(&address(&cluster, follower), "GET", "/members", &wanted);
    let (_, lineage) = listed.headers.iter().find(|(name, _)| name == Witness::LINEAGE).unwrap();
    for (process, term, index) in [(1, u64::MAX, 1), (2, leader.raft_term, u64::MAX)] {
        let append = AppendRequest {
            vote: Some(VoteRecord { term, candidate: leader.member_id, committed: true }),
            previous: Some(LogId { term: leader.raft_term, index }),
            ..AppendRequest::default()
        };
        let mut request = Request::new(futures::stream::iter([append]));
        for (name, id) in [
            ("x-etcd-cluster-id", leader.cluster_id),
            ("x-server-from", leader.member_id),
            ("x-raft-to", to),
            ("x-etcd-rs-protocol", 1),
            ("x-etcd-rs-process", process),
        ] {
            request.metadata_mut().insert(name, format!("{id:x}").parse().unwrap());
        }
        request.metadata_mut().insert(Witness::LINEAGE, lineage.parse().unwrap());
        let mut client = RaftClient::new(connected(&address(&cluster, follower)).await);
        let mut responses = client.append(request).await.unwrap().into_inner();
        assert_eq!(responses.message().await.unwrap(), None);
    }
    let refusal = "has an invalid index";
    eventually("the refusal", || {
        cluster.members[follower].output().into_iter().find(|line| line.contains(refusal))
    });
    cluster.stop(follower);
    cluster.restart(follower).await;
    put(&cluster.client(follower), "still", "1").await;
    assert!(cluster.term().await < TERM);
}
