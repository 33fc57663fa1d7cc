//! Many leases on one keep-alive stream, between members that are far apart.

use std::time::Duration;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{
    AuthUserAddRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use futures::future::join_all;
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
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

/// The shortest TTL that members grant with the election timeout of [`Replacement`]'s cluster.
const BRIEF: i64 = 4;

/// A client revokes a lease and grants its ID again, while the lease expires and nothing commits.
#[derive(Clone, Copy, Debug)]
struct Replacement {
    is_at_leader: bool,
    /// Whether the leader notices the expiry before the client acts.
    is_noticed: bool,
}

impl Replacement {
    /// Returns the new lease once the old one's expiry is over; `None` if the race was missed.
    async fn play(self, cluster: &Cluster) -> Option<i64> {
        let leader = cluster.leader().await;
        let term = cluster.term().await;
        let client = cluster.client(leader);
        let earliest_expiry = Instant::now() + Duration::from_secs(BRIEF.unsigned_abs());
        let id = grant(&client, BRIEF).await;
        let abandoned = grant(&client, BRIEF).await;
        wait_for_ttl_below(&client, id, 1).await;
        (1..3).for_each(|next| cluster.network().cut(leader, (leader + next) % 3));
        let calls = self.stage(cluster, leader, id, earliest_expiry).await;
        cluster.network().heal();
        let is_granted = match calls {
            Some(calls) => within("the replacement", calls.join_all()).await.contains(&true),
            None => false,
        };
        // This lease expires with the replaced one, or after it.
        wait_for_ttl_below(&client, abandoned, 0).await;
        (is_granted && cluster.term().await == term).then_some(id)
    }

    /// Makes the expiry, the revocation and the grant wait for a commit, in the wanted order. Each
    /// of the returned calls tells whether it has granted the lease.
    async fn stage(
        self,
        cluster: &Cluster,
        leader: usize,
        id: i64,
        earliest_expiry: Instant,
    ) -> Option<JoinSet<bool>> {
        let member = if self.is_at_leader { leader } else { (leader + 1) % 3 };
        let is_in_time = || (Instant::now() < earliest_expiry).then_some(());
        let mut proposed = [0.0; 3];
        let mut next_proposal = async |at: usize| {
            proposed[at] += 1.0;
            proposals_are_pending(cluster, leader, at, proposed[at]).await.then_some(())
        };
        if self.is_noticed {
            is_in_time()?;
            next_proposal(leader).await?;
        }
        let mut calls = JoinSet::new();
        let mut leases = cluster.client(member).lease();
        calls.spawn(async move {
            // The revocation may lose against the expiry.
            let _ = leases.lease_revoke(LeaseRevokeRequest { id }).await;
            false
        });
        next_proposal(member).await?;
        let mut leases = cluster.client(member).lease();
        let request = LeaseGrantRequest { id, ttl: 600 };
        calls.spawn(async move { leases.lease_grant(request).await.is_ok() });
        next_proposal(member).await?;
        if !self.is_noticed {
            is_in_time()?;
            next_proposal(leader).await?;
        }
        Some(calls)
    }
}

/// Waits until `count` proposals of `member` are pending; `false` if the leader steps down first.
async fn proposals_are_pending(
    cluster: &Cluster,
    leader: usize,
    member: usize,
    count: f64,
) -> bool {
    let leader_id = cluster.id(leader).await;
    comes_true("a proposal, or the leader to step down", async || {
        if cluster.metric(member, "etcd_server_proposals_pending").unwrap() >= count {
            return Some(true);
        }
        (cluster.status(leader).await.leader != leader_id).then_some(false)
    })
    .await
}

/// Waits until a lease has less than `seconds` left. One that has ended has -1.
async fn wait_for_ttl_below(client: &Client, id: i64, seconds: i64) {
    comes_true("a lease to run down", async || {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let left = rpc(client.lease().lease_time_to_live(request)).await.ok()?;
        (left.ttl < seconds).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_late_expiry_of_a_lease_spares_a_new_lease_with_its_id() {
    let cluster = Cluster::start(Plan::of(3).on_a_network().paced(100, 2_600)).await;
    for is_at_leader in [true, false] {
        for is_noticed in [false, true] {
            let replacement = Replacement { is_at_leader, is_noticed };
            let what = format!("a round that hits the race of {replacement:?}");
            let id = comes_true(&what, async || replacement.play(&cluster).await).await;
            let client = cluster.client(cluster.leader().await);
            // Whatever was proposed for the expiry is in the log before this.
            put(&client, "after", "v").await;
            let granted = time_to_live(&client, id).await.granted_ttl;
            assert_eq!(granted, 600, "the new lease has ended: {replacement:?}");
        }
    }
}
