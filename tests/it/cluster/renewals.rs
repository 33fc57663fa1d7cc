//! Many leases on one keep-alive stream, between members that are far apart.

use std::time::Duration;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{
    AuthUserAddRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseRevokeRequest,
};
use futures::future::join_all;
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Response, Streaming};

use crate::support::cluster::requests::{grant, put, put_held, rpc, time_to_live};
use crate::support::cluster::{Cluster, Path, Plan};
use crate::support::http::Lines;
use crate::support::wait::{comes_true, within};
use crate::support::websocket::Socket;

pub(crate) const TTL: i64 = 10;
const LIFETIME: Duration = Duration::from_secs(TTL.unsigned_abs());
/// The interval at which the Go client renews: a third of the TTL.
const INTERVAL: Duration = Duration::from_millis(TTL.unsigned_abs() * 1_000 / 3);
/// The number of leases; with one round trip each, renewing them would take ten times their TTL.
pub(crate) const LEASES: usize = 1_000;

/// Starts a cluster with 50 ms each way between members.
pub(crate) async fn distant(plan: Plan) -> Cluster {
    let cluster = Cluster::start(plan.on_a_network().paced(100, 1_000)).await;
    cluster.network().shape(Path { delay: Duration::from_millis(50), ..Path::default() });
    cluster
}

pub(crate) async fn grant_many(client: &Client, ttl: i64) -> Vec<i64> {
    join_all((0..LEASES).map(|_| grant(client, ttl))).await
}

pub(crate) struct KeepAlive {
    requests: UnboundedSender<LeaseKeepAliveRequest>,
    pub(crate) responses: Streaming<LeaseKeepAliveResponse>,
}

impl KeepAlive {
    pub(crate) async fn open(client: &Client) -> Self {
        let (requests, receiver) = unbounded_channel();
        let stream = UnboundedReceiverStream::new(receiver);
        Self { requests, responses: rpc(client.lease().lease_keep_alive(stream)).await.unwrap() }
    }

    fn send(&self, ids: &[i64]) {
        ids.iter().for_each(|id| self.requests.send(LeaseKeepAliveRequest { id: *id }).unwrap());
    }

    async fn next(&mut self) -> (i64, i64) {
        let response = within("a renewal", self.responses.message()).await.unwrap().unwrap();
        (response.id, response.ttl)
    }

    /// Renews all leases at once. Each must be acknowledged in order, and within its TTL.
    pub(crate) async fn renew(&mut self, ids: &[i64]) {
        self.send(ids);
        let responses = async {
            for id in ids {
                assert_eq!(self.next().await, (*id, TTL));
            }
        };
        assert!(timeout(LIFETIME, responses).await.is_ok(), "renewals took longer than their TTL");
    }
}

/// A client of one member with the token of a user that is not root.
async fn application(cluster: &Cluster, member: usize) -> Client {
    let mut client = cluster.retrying_client(member).with_timeout(LIFETIME);
    client.call(|client| async { Ok(Response::new(client)) }).await.unwrap()
}

/// `ETCD_RENEWED_LEASES` sets the number of leases, and makes each stage last longer than their
/// TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_stream_keeps_many_leases_alive_at_any_member_and_across_a_leader_change() {
    let size = std::env::var("ETCD_RENEWED_LEASES").ok().map(|text| text.parse().unwrap());
    let (count, rounds) = size.map_or((2 * LEASES, 1), |count| (count, 5));
    let mut cluster = distant(Plan::production()).await;
    let leader = cluster.leader().await;
    let rest = [(leader + 1) % 3, (leader + 2) % 3];
    let client = application(&cluster, leader).await;
    let mut stream = KeepAlive::open(&client).await;
    let mut ids = Vec::new();
    let mut renewed = Instant::now();
    while ids.len() < count {
        ids.extend(grant_many(&client, TTL).await);
        if renewed.elapsed() >= INTERVAL {
            renewed = Instant::now();
            stream.renew(&ids).await;
        }
    }
    let mut stage = async |name: &str, stream: &mut KeepAlive| {
        for round in 0..rounds {
            if round > 0 {
                sleep_until(renewed + INTERVAL).await;
            }
            renewed = Instant::now();
            stream.renew(&ids).await;
            println!("{name}: {} renewals in {:?}", ids.len(), renewed.elapsed());
        }
    };
    stage("leader", &mut stream).await;
    let mut streams = Vec::new();
    for member in rest {
        let mut stream = KeepAlive::open(&application(&cluster, member).await).await;
        stage("follower", &mut stream).await;
        streams.push(stream);
    }
    // The first batch goes to a leader that never responds.
    cluster.pause(leader);
    for stream in &mut streams {
        stage("after the leader change", stream).await;
    }
    let listed = rpc(cluster.client(rest[0]).lease().lease_leases(LeaseLeasesRequest {})).await;
    assert_eq!(listed.unwrap().leases.len(), ids.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_in_json_and_over_a_websocket_are_confirmed_together() {
    const PATH: &str = "/v3/lease/keepalive";
    let cluster = distant(Plan::of(3)).await;
    let follower = cluster.follower().await;
    let address = cluster.members[follower].client_address();
    let ids = grant_many(&cluster.client(follower), TTL).await;
    let requests: Vec<String> = ids.iter().map(|id| format!("{{\"ID\":\"{id}\"}}\n")).collect();
    let all_renewed = |next: &mut dyn FnMut() -> Value| {
        for id in &ids {
            let result = &next()["result"];
            assert_eq!((&result["ID"], &result["TTL"]), (&id.to_string().into(), &"10".into()));
        }
    };
    let mut lines = Lines::post(&address, PATH, &requests.concat());
    all_renewed(&mut || lines.next());
    let mut socket = Socket::open(&address, PATH, &[]).unwrap();
    requests.iter().for_each(|request| socket.send(request.as_str()));
    all_renewed(&mut || socket.next());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_is_renewed_up_to_the_first_lease_that_its_user_may_not_renew() {
    let cluster = Cluster::start(Plan::production()).await;
    let follower = cluster.follower().await;
    let root = cluster.client(follower);
    let name = "guest".to_owned();
    let password = "guest-password".to_owned();
    let guest =
        AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    rpc(root.auth().user_add(guest)).await.unwrap();
    let empty = grant(&root, 600).await;
    let foreign = grant(&root, 500).await;
    let unknown = 7;
    put_held(&root, "foreign", foreign).await;
    let endpoints = vec![cluster.members[follower].client_url()];
    let options = Options { endpoints, user: Some((name, password)), ..cluster.options() };
    let mut stream = KeepAlive::open(&Client::connect(&options).await.unwrap()).await;
    stream.send(&[empty, unknown, empty, foreign, empty]);
    for expected in [(empty, 600), (unknown, 0), (empty, 600)] {
        assert_eq!(stream.next().await, expected);
    }
    let end = within("the end of the stream", stream.responses.message()).await;
    assert_eq!(end.unwrap_err().code(), Code::PermissionDenied);
}

/// A stream's renewals are shared with other streams only after a pause, so the rounds take both
/// paths. The last one goes to a leader that never responds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_renew_together_get_their_own_ttls() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let client = application(&cluster, leader).await;
    let mut streams = Vec::new();
    for member in [(leader + 1) % 3, (leader + 2) % 3, leader] {
        let own = application(&cluster, member).await;
        for _ in 0..4 {
            let ttl = 600 + streams.len() as i64;
            streams.push((KeepAlive::open(&own).await, grant(&client, ttl).await, ttl));
        }
    }
    let renew = async |streams: &mut [(KeepAlive, i64, i64)]| {
        let unknown = 7;
        streams.iter().for_each(|(stream, id, _)| stream.send(&[*id, unknown]));
        for (stream, id, ttl) in streams {
            assert_eq!([stream.next().await, stream.next().await], [(*id, *ttl), (unknown, 0)]);
        }
    };
    for pause in [0, 500, 0] {
        sleep(Duration::from_millis(pause)).await;
        renew(&mut streams).await;
    }
    cluster.pause(leader);
    sleep(Duration::from_millis(500)).await;
    renew(&mut streams[..8]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_leases_are_revoked_together() {
    let cluster = distant(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let client = cluster.client(leader);
    grant_many(&client, 3).await;
    let before = cluster.log_index(leader).await;
    comes_true("all leases to expire", async || {
        let listed = rpc(client.lease().lease_leases(LeaseLeasesRequest {})).await.unwrap();
        listed.leases.is_empty().then_some(())
    })
    .await;
    let entries = cluster.log_index(leader).await - before;
    assert!(entries <= 50, "{LEASES} revocations took {entries} log entries");
}

/// Revokes a lease and grants its ID again, without waiting in between.
async fn grant_anew(client: Client, id: i64, delay: Duration) {
    sleep(delay).await;
    let revoke = async { client.lease().lease_revoke(LeaseRevokeRequest { id }).await };
    let grant = async {
        sleep(Duration::from_millis(100)).await;
        comes_true("a new grant", async || {
            let granted = client.lease().lease_grant(LeaseGrantRequest { id, ttl: 600 }).await;
            // A grant that timed out may still have been applied.
            (granted.is_ok() || time_to_live(&client, id).await.granted_ttl == 600).then_some(())
        })
        .await;
    };
    // The revocation may lose against the expiry.
    let _ = tokio::join!(revoke, grant);
}

/// While nothing commits, the leases expire, and their clients replace them: some before the leader notices, some after.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_late_expiry_of_a_lease_spares_a_new_lease_with_its_id() {
    let cluster = Cluster::start(Plan::of(3).on_a_network().paced(100, 2_600)).await;
    let leader = cluster.leader().await;
    let rest = [(leader + 1) % 3, (leader + 2) % 3];
    let client = cluster.client(leader);
    let ids = join_all((0..5).map(|_| grant(&client, 4))).await;
    let abandoned = ids[4];
    let replaced = &ids[..4];
    comes_true("the last second of the leases", async || {
        (time_to_live(&client, abandoned).await.ttl <= 0).then_some(())
    })
    .await;
    sleep(Duration::from_millis(500)).await;
    rest.iter().for_each(|member| cluster.network().cut(leader, *member));
    let clients =
        replaced.iter().zip([(leader, 0), (rest[0], 0), (leader, 1_100), (rest[0], 1_100)]);
    let clients = clients.map(|(id, (member, delay))| {
        grant_anew(cluster.client(member), *id, Duration::from_millis(delay))
    });
    tokio::join!(join_all(clients), async {
        sleep(Duration::from_millis(1_300)).await;
        cluster.network().heal();
    });
    comes_true("the abandoned lease to expire", async || {
        (time_to_live(&client, abandoned).await.ttl < 0).then_some(())
    })
    .await;
    // Whatever was proposed with that expiry is in the log before this.
    put(&client, "after", "v").await;
    for id in replaced {
        assert_eq!(time_to_live(&client, *id).await.granted_ttl, 600, "the new lease has ended");
    }
}
