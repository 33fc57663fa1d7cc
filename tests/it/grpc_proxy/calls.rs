//! Unary and streaming calls through the proxy, its cache and its deadlines.

use etcd::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, MemberListRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest,
};
use etcd::proto::v3electionpb::{CampaignRequest, LeaderRequest};
use etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use tonic::Code;

use crate::support::proxy::{Proxy, client};
use crate::support::server::{Kind, Server};
use crate::support::session::put_request;
use crate::support::wait::{comes_true, within};

fn get(key: &str, serializable: bool) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), serializable, ..RangeRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_return_the_response_of_the_cluster() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        let client = proxy.client().await;
        let written = client.kv().put(put_request("a", "1")).await.unwrap().into_inner();
        let read = client.kv().range(get("a", false)).await.unwrap().into_inner();
        assert_eq!((read.kvs[0].value.as_ref(), read.header), (&b"1"[..], written.header));
        let txn = client.kv().txn(TxnRequest::default()).await.unwrap().into_inner();
        assert!(txn.succeeded);
        let compact = CompactionRequest { revision: 99, physical: false };
        let refused = client.kv().compact(compact).await.unwrap_err();
        assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
        let status = client.maintenance().status(StatusRequest {}).await.unwrap().into_inner();
        assert_eq!(status.leader, read.header.unwrap().member_id);
        let members = client.cluster().member_list(MemberListRequest::default()).await.unwrap();
        assert_eq!(members.into_inner().members[0].client_ur_ls, ["127.0.0.1:23790"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_locks_and_elections_work_through_it() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        let client = proxy.client().await;
        let granted = client.lease().lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await;
        let id = granted.unwrap().into_inner().id;
        let renewals = tokio_stream::iter([LeaseKeepAliveRequest { id }; 3]);
        let mut renewed = client.lease().lease_keep_alive(renewals).await.unwrap().into_inner();
        for _ in 0..3 {
            let response = within("a renewal", renewed.message()).await.unwrap().unwrap();
            assert_eq!((response.id, response.ttl), (id, 60));
        }
        let lock = |name: &str| LockRequest { name: name.to_owned().into(), lease: id };
        let key = client.lock().lock(lock("l")).await.unwrap().into_inner().key;
        assert!(key.starts_with(b"l/"));
        client.lock().unlock(UnlockRequest { key }).await.unwrap();
        let campaign = CampaignRequest { name: "e".into(), lease: id, value: "me".into() };
        client.election().campaign(campaign).await.unwrap();
        let observed = client.election().observe(LeaderRequest { name: "e".into() }).await;
        let mut observed = observed.unwrap().into_inner();
        let leader = within("a leader", observed.message()).await.unwrap().unwrap();
        assert_eq!(leader.kv.unwrap().value, "me");
        client.lease().lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
        let gone = client.election().leader(LeaderRequest { name: "e".into() }).await;
        assert!(gone.unwrap_err().message().contains("no leader"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_sees_what_it_wrote_and_others_see_it_soon() {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    let near = proxy.client().await;
    let far = client(server.address()).await;
    for number in 0..50 {
        let value = number.to_string();
        near.kv().put(put_request("k", &value)).await.unwrap();
        for _ in 0..2 {
            let read = near.kv().range(get("k", true)).await.unwrap().into_inner();
            assert_eq!(read.kvs[0].value, value);
        }
    }
    let deleted = DeleteRangeRequest { key: "k".into(), ..DeleteRangeRequest::default() };
    near.kv().delete_range(deleted).await.unwrap();
    assert_eq!(near.kv().range(get("k", true)).await.unwrap().into_inner().count, 0);
    far.kv().put(put_request("k", "from elsewhere")).await.unwrap();
    comes_true("a write of somebody else", async || {
        let read = near.kv().range(get("k", true)).await.unwrap().into_inner();
        (read.count == 1).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_cluster_gives_unavailable_except_for_cached_ranges() {
    let mut server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    let client = proxy.client().await;
    client.kv().put(put_request("k", "v")).await.unwrap();
    client.kv().range(get("k", true)).await.unwrap();
    server.process.kill();
    for _ in 0..2 {
        let read = within("an answer", client.kv().range(get("k", true))).await.unwrap();
        assert_eq!(read.into_inner().kvs[0].value, "v");
    }
    // The first put may get another error, if it was in flight when the connection broke.
    comes_true("a refusal that names the member", async || {
        let refused = client.kv().put(put_request("k", "w")).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable);
        refused.message().contains(server.address()).then_some(())
    })
    .await;
    let unread = within("an answer", client.kv().range(get("other", true))).await.unwrap_err();
    assert_eq!(unread.code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deadline_ends_a_request_without_an_end_and_one_to_a_cluster_that_hangs() {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    proxy.client().await.kv().put(put_request("k", "v")).await.unwrap();
    server.process.signal("STOP");
    // A raw h2 client, which does not enforce the deadline itself.
    let socket = tokio::net::TcpStream::connect(&proxy.address).await.unwrap();
    let (mut sender, mut connection) = h2::client::handshake(socket).await.unwrap();
    for ends in [false, true] {
        let request = http::Request::post("http://proxy/etcdserverpb.Maintenance/Status")
            .header("content-type", "application/grpc")
            .header("grpc-timeout", "100m");
        sender = sender.ready().await.unwrap();
        let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        body.send_data(vec![0; 5].into(), ends).unwrap();
        let response = tokio::select! {
            response = within("an answer", response) => response.unwrap(),
            end = &mut connection => panic!("the connection has ended: {end:?}"),
        };
        let status = tonic::Status::from_header_map(response.headers()).unwrap();
        assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_ordering_a_member_that_is_behind_is_not_believed() {
    // Two independent servers, so the one without the put stays behind.
    let mut servers = [(); 2].map(|()| Server::start(&Kind::Ours));
    let endpoints = format!("{},{}", servers[0].address(), servers[1].address());
    let proxy = Proxy::start(&endpoints, &["--experimental-serializable-ordering"]);
    let proxied = proxy.client().await;
    proxied.kv().put(put_request("k", "v")).await.unwrap();
    let first = client(servers[0].address()).await.kv().range(get("k", true)).await.unwrap();
    servers[usize::from(first.into_inner().count == 0)].process.kill();
    comes_true("a refusal that names the revision", async || {
        let refused = proxied.kv().range(get("k", true)).await.unwrap_err();
        refused.message().contains("no cluster members have a revision higher").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_would_fill_its_memory_is_not_decoded() {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::start(&server.url(), &["--memory-limit=256MiB"]);
    let txn = TxnRequest { success: vec![RequestOp::default(); 750_000], ..TxnRequest::default() };
    let refused = proxy.client().await.kv().txn(txn).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
}
