//! A member whose listed peer URL accepts connections, and does not lead to it.

use std::convert::Infallible;

use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use super::{logs, update, write};
use crate::support::cluster::{Cluster, Plan, accepted};
use crate::support::relay::Relay;
use crate::support::wait::{comes_true, within};

async fn list_at(cluster: &Cluster, member: usize, url: &str) {
    let id = cluster.id(member).await;
    let client = cluster.client(member);
    comes_true("the update", async || accepted(update(&client, id, url).await)).await;
    write(cluster, member, url).await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_their_scheme_before_the_list_does() {
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    for scheme in ["https", "http"] {
        for member in 0..3 {
            cluster.stop(member);
            let url = cluster.members[member].set_peer_scheme(scheme);
            cluster.launch_with(member, &["--peer-auto-tls"]);
            cluster.wait_ready(member).await;
            list_at(&cluster, member, &url).await;
        }
    }
}

async fn respond_503(stream: TcpStream) {
    let unavailable = service_fn(|_| async {
        Ok::<_, Infallible>(hyper::Response::builder().status(503).body(String::new()).unwrap())
    });
    let server = http2::Builder::new(TokioExecutor::new());
    let _ended = server.serve_connection(TokioIo::new(stream), unavailable).await;
}

async fn hang(mut stream: TcpStream) {
    let _ended = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
}

async fn pass_on(mut stream: TcpStream, url: String) {
    let Ok(mut target) = TcpStream::connect(url.replace("http://", "")).await else { return };
    let _ended = tokio::io::copy_bidirectional(&mut stream, &mut target).await;
}

async fn with_a_short_log() -> Cluster {
    let flags = ["--snapshot-count=5", "--snapshot-catchup-entries=1"];
    Cluster::start(Plan::of(3).steady().flags(&flags)).await
}

/// Lists the first member at `proxy`, and restarts it so far behind that it needs a snapshot.
async fn catches_up(mut cluster: Cluster, proxy: Relay) {
    list_at(&cluster, 0, &format!("http://{}", proxy.address)).await;
    cluster.stop(0);
    let follower = cluster.follower().await;
    for _ in 0..60 {
        write(&cluster, 1, "missed").await;
    }
    // An append in flight may have kept the leader from purging its log, but not the follower.
    cluster.make_leader(follower).await;
    cluster.restart(0).await;
    logs(&cluster, 0, "receiving database snapshot");
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_behind_a_broken_proxy_gets_a_snapshot() {
    let closing = Relay::start(|stream| async { drop(stream) }).await;
    for proxy in [Relay::start(respond_503).await, closing, Relay::start(hang).await] {
        catches_up(with_a_short_log().await, proxy).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_url_leads_to_another_member_or_cluster_gets_a_snapshot() {
    let foreign = Cluster::start(Plan::of(1).token("foreign")).await;
    for url in [None, Some(foreign.members[0].peer_url())] {
        let cluster = with_a_short_log().await;
        let url = url.unwrap_or_else(|| cluster.members[1].peer_url());
        catches_up(cluster, Relay::start(move |stream| pass_on(stream, url.clone())).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_stay_in_the_tunnel_while_the_peer_url_is_useless() {
    let mut cluster = Cluster::start(Plan::of(2).steady()).await;
    let (dialled, mut dials) = tokio::sync::watch::channel(0);
    let proxy = Relay::start(move |stream| {
        dialled.send_modify(|count| *count += 1);
        respond_503(stream)
    })
    .await;
    list_at(&cluster, 0, &format!("http://{}", proxy.address)).await;
    cluster.stop(0);
    cluster.restart(0).await;
    write(&cluster, 1, "k").await;
    let entered = "through the peer's incoming connection";
    logs(&cluster, 1, entered);
    let entries = || cluster.members[1].output().iter().filter(|it| it.contains(entered)).count();
    let before = entries();
    let enough = *dials.borrow() + 2;
    within("two checks of the URL", dials.wait_for(|count| *count >= enough)).await.unwrap();
    write(&cluster, 1, "k").await;
    assert_eq!(entries(), before);
}
