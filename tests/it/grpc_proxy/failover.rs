//! Failover of the proxy from members that are partitioned or paused.

use std::time::Duration;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::response_op::Response;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, LeaseKeepAliveRequest,
    RangeRequest, RangeResponse, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
};
use etcd::proto::load::{ListRequest, UsageRequest};
use futures::future::join_all;
use futures::{Stream, StreamExt, stream};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::cluster::renewals::{KeepAlive, TTL, distant, grant_many};
use crate::support::cluster::requests::{grant, local, one, prefix, rpc, value};
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::process::Process;
use crate::support::proxy::{Proxy, client};
use crate::support::server::Kind;
use crate::support::session;
use crate::support::wait::{comes_true, within};
use crate::support::writer::{PREFIX, Writer, assert_no_put_was_repeated};

/// Far longer than a failover takes, and far shorter than the keepalive timeout of a connection.
const FAILOVER: Duration = Duration::from_secs(15);

fn proxy_of(cluster: &Cluster, members: &[usize]) -> Proxy {
    let urls: Vec<String> = members.iter().map(|at| cluster.members[*at].client_url()).collect();
    Proxy::start(&urls.join(","), &[])
}

async fn member_ids(cluster: &Cluster) -> Vec<u64> {
    join_all((0..3).map(|member| cluster.id(member))).await
}

fn others(member: usize) -> [usize; 2] {
    [(member + 1) % 3, (member + 2) % 3]
}

/// A stream of requests that stays open after its first.
fn held_open<T: Send + 'static>(first: T) -> impl Stream<Item = T> + Send + 'static {
    stream::iter([first]).chain(stream::pending())
}

/// Writes through the proxy, and learns which member is behind it.
struct ProxyClient {
    client: Client,
    member_ids: Vec<u64>,
    writer: Writer,
}

impl ProxyClient {
    fn new(client: Client, member_ids: Vec<u64>) -> Self {
        Self { client, member_ids, writer: Writer::default() }
    }

    /// Returns the key that was acknowledged, and the member that did so.
    async fn put_next(&mut self) -> (String, usize) {
        let put = comes_true("a put", async || {
            let (key, id) = self.writer.try_put(&self.client).await?;
            Some((key, self.member(id)))
        });
        timeout(FAILOVER, put)
            .await
            .unwrap_or_else(|_| panic!("the proxy stays with a member that cannot serve"))
    }

    fn member(&self, id: u64) -> usize {
        self.member_ids.iter().position(|one| *one == id).unwrap()
    }
}

/// Enables authentication, which the proxy's probes have to do without, and logs in through the proxy.
async fn root_through(proxy: &Proxy) -> Client {
    let mut auth = proxy.client().await.auth();
    let name = "root".to_owned();
    let password = "secret".to_owned();
    let user =
        AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    rpc(auth.user_add(user)).await.unwrap();
    let role = AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    rpc(auth.user_grant_role(role)).await.unwrap();
    rpc(auth.auth_enable(AuthEnableRequest {})).await.unwrap();
    let endpoints = vec![proxy.address.clone()];
    let user = Some((name, password));
    Client::connect(&Options { endpoints, user, ..Options::default() }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn puts_leave_a_member_that_is_cut_off_or_stands_still_and_none_is_repeated() {
    let mut cluster = Cluster::start(Plan::of(3).on_a_network().flags(&["--bcrypt-cost=4"])).await;
    let member_ids = member_ids(&cluster).await;
    let proxy = proxy_of(&cluster, &[0, 1, 2]);
    let mut writer = ProxyClient::new(root_through(&proxy).await, member_ids);
    let (_, first) = writer.put_next().await;
    cluster.network().part(&[first], &others(first));
    let (key, second) = writer.put_next().await;
    assert!(value(&local(&writer.client, one(&key)).await).is_some());
    cluster.network().heal();
    cluster.pause(second);
    let (key, _) = writer.put_next().await;
    assert!(value(&local(&writer.client, one(&key)).await).is_some());
    cluster.resume(second);
    writer.put_next().await;
    assert_no_put_was_repeated(&writer.client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_in_proxy_mode_leaves_a_member_that_stands_still() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let home = tempfile::tempdir().unwrap();
    let url = format!("http://{}", address::reserve());
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(home.path()).args([
        "--proxy=on".to_owned(),
        format!("--listen-client-urls={url}"),
        format!("--initial-cluster={}", cluster.entries(0..3)),
    ]);
    let mut proxy = Process::start(&mut command);
    proxy.wait_line("the proxy to serve", |line| line.contains("ready to serve").then_some(()));
    let member_ids = member_ids(&cluster).await;
    let mut writer = ProxyClient::new(client(&url).await, member_ids);
    let (_, member) = writer.put_next().await;
    cluster.pause(member);
    writer.put_next().await;
    cluster.resume(member);
    writer.put_next().await;
    assert_no_put_was_repeated(&writer.client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_move_and_keep_alive_streams_end_when_their_member_is_cut_off() {
    let cluster = Cluster::start(Plan::of(3).on_a_network()).await;
    let proxy = proxy_of(&cluster, &[0, 1, 2]);
    let client = proxy.client().await;
    let member_ids = member_ids(&cluster).await;
    let mut writer = ProxyClient::new(client.clone(), member_ids);
    let renewal = LeaseKeepAliveRequest { id: grant(&client, 600).await };
    let mut renewals = rpc(client.lease().lease_keep_alive(held_open(renewal))).await.unwrap();
    let RangeRequest { key, range_end, .. } = prefix(PREFIX);
    let create = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watch = rpc(client.watch().watch(held_open(create))).await.unwrap();
    // Both streams share a connection to the cluster.
    let member =
        writer.member(renewals.message().await.unwrap().unwrap().header.unwrap().member_id);
    assert!(watch.message().await.unwrap().unwrap().created);
    cluster.network().part(&[member], &others(member));
    let end = timeout(FAILOVER, renewals.message()).await.expect("the stream stays open");
    assert_eq!(end.unwrap_err().code(), Code::Unavailable);
    let (key, _) = writer.put_next().await;
    loop {
        let events = within("an event", watch.message()).await.unwrap().unwrap().events;
        if events.iter().any(|event| event.kv.as_ref().unwrap().key == key) {
            break;
        }
    }
    let mut renewals = rpc(client.lease().lease_keep_alive(held_open(renewal))).await.unwrap();
    assert_eq!(within("a renewal", renewals.message()).await.unwrap().unwrap().ttl, 600);
}

#[derive(Clone, Copy, Debug)]
enum Read {
    Range,
    Txn,
    Stream,
}

async fn read_serializable(client: &Client, read: Read) -> Result<RangeResponse, Status> {
    let request = RangeRequest { serializable: true, ..one("key") };
    match read {
        Read::Range => rpc(client.kv().range(request)).await,
        Read::Txn => {
            let success = vec![RequestOp { request: Some(Request::RequestRange(request)) }];
            let mut txn =
                rpc(client.kv().txn(TxnRequest { success, ..Default::default() })).await?;
            let Some(Response::ResponseRange(range)) = txn.responses.remove(0).response else {
                panic!("no range in the response");
            };
            Ok(range)
        }
        Read::Stream => {
            let first = rpc(client.kv().range_stream(request)).await?.message().await?;
            Ok(first.unwrap().range_response.unwrap())
        }
    }
}

/// The member that took the write dies, and the proxy's only other endpoint has not heard of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_serializable_read_is_older_than_a_write_that_the_proxy_acknowledged() {
    let mut cluster = Cluster::start(Plan::of(3).on_a_network()).await;
    let ids = member_ids(&cluster).await;
    let proxy = proxy_of(&cluster, &[0, 1]);
    let client = proxy.client().await;
    let put = async |value| {
        let put = async || rpc(client.kv().put(session::put_request("key", value))).await.ok();
        comes_true("a put", put).await.header.unwrap()
    };
    let used = usize::from(put("old").await.member_id == ids[1]);
    cluster.same_everywhere().await;
    cluster.network().part(&[1 - used], &[used, 2]);
    cluster.leader_of(&[used, 2]).await;
    let written = put("new").await.revision;
    cluster.kill(used);
    let served = |method: &str| {
        let name = format!(r#"grpc_server_handled_total{{grpc_code="OK",grpc_method="{method}""#);
        cluster.metric(1 - used, &name).unwrap()
    };
    // The proxy sends a Range ahead of a stream. Its probes are linearizable, and so fail.
    let ranges = served("Range") + 2.0;
    let stale = [("Range", ranges), ("Txn", 1.0), ("Usage", 1.0), ("List", 1.0)];
    let reads = [Read::Range, Read::Txn, Read::Stream].map(async |read| {
        let response = comes_true("a read", async || read_serializable(&client, read).await.ok());
        assert_eq!(value(&response.await).as_deref(), Some("new"), "{read:?}");
    });
    let usage = async {
        let request = UsageRequest { serializable: true, ..UsageRequest::default() };
        let usage = async || rpc(client.load().usage(request.clone())).await.ok();
        assert!(comes_true("the usage", usage).await.header.unwrap().revision >= written);
    };
    let list = async {
        let request = ListRequest { serializable: true, ..ListRequest::default() };
        let list = async || rpc(client.load().list(request.clone())).await.ok();
        assert!(comes_true("a list", list).await.header.unwrap().revision >= written);
    };
    tokio::join!(join_all(reads), usage, list, async {
        for (method, count) in stale {
            let what = format!("the member that is behind to serve {method}");
            comes_true(&what, async || (served(method) >= count).then_some(())).await;
        }
        cluster.network().heal();
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_through_the_proxy_and_a_follower_are_confirmed_together() {
    let cluster = distant(Plan::of(3)).await;
    let proxy = proxy_of(&cluster, &others(cluster.leader().await));
    let client = proxy.client().await;
    let ids = grant_many(&client, TTL).await;
    KeepAlive::open(&client).await.renew(&ids).await;
}
