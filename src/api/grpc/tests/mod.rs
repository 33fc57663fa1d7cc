//! Tests the gRPC services of a real member through tonic's clients, without a socket.

mod responses;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::Request;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Code, Status};
use tower::util::BoxCloneSyncService;

use super::{Body, CallBody, Deadline, Grpc, check_head};
use crate::{Backend, Health};
use etcd_base::types::ids::{ClusterId, MemberId, RequestIds};
use etcd_cluster::maintenance::{
    CorruptionChecker, CorruptionCheckerParts, CrlExchange, CrlExchangeParts, DefragmentParts,
    Defragmenter, DiskParts, DiskWatch,
};
use etcd_config::CorruptionChecks;
use etcd_consensus::Settings;
use etcd_consensus::lessor::{Lessor, LessorParts};
use etcd_consensus::testing::Running;
use etcd_proto::etcdserverpb::cluster_client::ClusterClient;
use etcd_proto::etcdserverpb::kv_client::KvClient;
use etcd_proto::etcdserverpb::lease_client::LeaseClient;
use etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use etcd_proto::etcdserverpb::watch_client::WatchClient;
use etcd_proto::etcdserverpb::watch_request::RequestUnion;
use etcd_proto::etcdserverpb::{
    AlarmRequest, CompactionRequest, DefragmentRequest, DeleteRangeRequest, HashKvRequest,
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest, MemberAddRequest,
    MemberListRequest, MemberRemoveRequest, PutRequest, RangeRequest, RangeResponse, StatusRequest,
    TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use etcd_proto::health::HealthCheckRequest;
use etcd_proto::health::health_client::HealthClient;
use etcd_snapshot::attachment_source::AttachmentSource;
use etcd_state::logins::{Passwords, Provider};
use etcd_storage::disk_space::Space;
use etcd_watch::Hub;

const LONG: Duration = Duration::from_secs(20);

type Direct = BoxCloneSyncService<Request<tonic::body::Body>, http::Response<Body>, Infallible>;

struct Member {
    running: Running,
    grpc: Grpc,
    _health: watch::Sender<Health>,
    _dir: TempDir,
}

fn local<B>(request: Request<B>) -> Request<CallBody>
where
    B: hyper::body::Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + 'static,
{
    request.map(|body| CallBody::Local(axum::body::Body::new(body)))
}

impl Member {
    async fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let settings = Settings::default();
        let running = Running::start(dir.path(), settings).await;
        let (health, health_receiver) = watch::channel(Health::Serving);
        let backend = backend(&running, health_receiver);
        let grpc = Grpc::start(Arc::new(backend), &running.supervisor);
        Self { running, grpc, _health: health, _dir: dir }
    }

    fn client(&self) -> Direct {
        let grpc = self.grpc.clone();
        let call = move |request| {
            let reply: BoxFuture<'static, _> = grpc.call(local(request), Deadline::after(None));
            async move { Ok(reply.await) }
        };
        BoxCloneSyncService::new(tower::service_fn(call))
    }

    fn kv(&self) -> KvClient<Direct> {
        KvClient::new(self.client()).max_decoding_message_size(usize::MAX)
    }

    async fn put(&self, key: &str, value: &str) -> i64 {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        self.kv().put(request).await.unwrap().into_inner().header.unwrap().revision
    }

    /// Calls a method with a raw body, and returns the status code and message.
    async fn raw(&self, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> (i32, String) {
        let mut request = Request::post(path).header("content-type", "application/grpc");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = self
            .grpc
            .call(local(request.body(Full::new(Bytes::from(body))).unwrap()), Deadline::after(None))
            .await;
        let (head, body) = response.into_parts();
        let trailers = body.collect().await.unwrap().trailers().cloned();
        let status = Status::from_header_map(&head.headers)
            .or_else(|| Status::from_header_map(&trailers?))
            .unwrap();
        (status.code() as i32, status.message().to_owned())
    }
}

fn defragmenter(running: &Running) -> Defragmenter {
    Defragmenter::start(DefragmentParts {
        reader: running.reader.clone(),
        space: Space::unlimited(),
        supervisor: running.supervisor.clone(),
        registry: running.registry.clone(),
    })
}

fn crl_exchange(running: &Running) -> CrlExchange {
    CrlExchange::start(CrlExchangeParts {
        node: running.node.clone(),
        credentials: Vec::new(),
        supervisor: running.supervisor.clone(),
        registry: running.registry.clone(),
    })
}

fn backend(running: &Running, health: watch::Receiver<Health>) -> Backend {
    let node = running.node.clone();
    let reader = running.reader.clone();
    let lessor = Lessor::start(LessorParts {
        reader: reader.clone(),
        proposer: node.proposer(),
        linear: node.linear(),
        node: node.clone(),
        election: Duration::from_secs(1),
        checkpoint: false,
        audit: None,
        supervisor: running.supervisor.clone(),
        registry: running.registry.clone(),
    });
    let disk = DiskWatch::start(DiskParts {
        node: node.clone(),
        space: Space::unlimited(),
        wal: running.wal.clone(),
        election: Duration::from_secs(1),
        supervisor: running.supervisor.clone(),
        registry: running.registry.clone(),
    });
    let corruption_checker = CorruptionChecker::start(CorruptionCheckerParts {
        node: node.clone(),
        reader: reader.clone(),
        proposer: node.proposer(),
        checks: CorruptionChecks::default(),
        supervisor: running.supervisor.clone(),
    });
    Backend {
        pod_urls: None,
        listed_urls: crate::listed_urls::ListedUrls::default(),
        cluster: ClusterId(0xc1),
        member: MemberId(0x8e9e_05c5_2164_694d),
        proposer: node.proposer(),
        linear: node.linear(),
        hub: Hub::start(reader.clone(), &running.supervisor, &running.registry),
        node,
        reader,
        lessor,
        defragmenter: defragmenter(running),
        corruption_checker,
        crl_exchange: crl_exchange(running),
        provider: Provider::Simple(running.reader.tokens()),
        passwords: Passwords::new(4),
        own_machine: None,
        certificates_name_users: false,
        verifies_certificates: false,
        compacts_automatically: false,
        near_quota: None,
        ids: RequestIds::new(MemberId(1), 1),
        settings: etcd_config::Member::default(),
        master_key_id: None,
        backup_key: None,
        attachments: AttachmentSource::default(),
        tracer: None,
        audit: None,
        health,
        disk,
        registry: running.registry.clone(),
        rates: crate::RateLimits::new(running.reader.clone(), &running.registry),
        activity: Arc::default(),
        hashes: Arc::new(tokio::sync::Semaphore::new(Backend::HASHES)),
        snapshots: Arc::new(tokio::sync::Semaphore::new(Backend::SNAPSHOTS)),
        measures_snapshots: false.into(),
    }
}

fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
}

fn create(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

fn code_and_message<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_put_is_read_with_a_full_header() {
    let member = Member::start().await;
    let mut kv = member.kv();
    assert_eq!(member.put("a", "1").await, 2);
    let response = kv.range(range("a", "")).await.unwrap().into_inner();
    let header = response.header.unwrap();
    assert_eq!((header.cluster_id, header.member_id), (0xc1, 0x8e9e_05c5_2164_694d));
    assert_eq!((header.revision, header.raft_term > 0, response.count), (2, true, 1));
    assert_eq!(response.kvs[0].value, "1");
    let deleted = kv
        .delete_range(DeleteRangeRequest { key: "a".into(), ..Default::default() })
        .await
        .unwrap()
        .into_inner();
    assert_eq!((deleted.deleted, deleted.header.unwrap().revision), (1, 3));
    let empty = kv.txn(TxnRequest::default()).await.unwrap().into_inner();
    assert!(empty.succeeded && empty.header.unwrap().revision == 3);
    let compacted = kv.compact(CompactionRequest { revision: 3, physical: true });
    assert_eq!(compacted.await.unwrap().into_inner().header.unwrap().revision, 3);
    let old = kv.range(RangeRequest { revision: 2, ..range("a", "") }).await;
    assert_eq!(code_and_message(old).1, "etcdserver: mvcc: required revision has been compacted");
    assert_eq!(
        code_and_message(kv.range(range("", "")).await).1,
        "etcdserver: key is not provided"
    );
    member.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_calls_get_grpc_go_errors() {
    let member = Member::start().await;
    let put = "/etcdserverpb.KV/Put";
    let large = [&[0][..], &2_097_153_u32.to_be_bytes(), &[0; 100]].concat();
    type Case<'a> = (&'a str, &'a [(&'a str, &'a str)], Vec<u8>, i32, &'a str);
    let cases: [Case<'_>; 8] = [
        ("/foo.Bar/Baz", &[], vec![], 12, "unknown service foo.Bar"),
        ("/etcdserverpb.KV/Get", &[], vec![], 12, "unknown method Get for service etcdserverpb.KV"),
        ("/nothing", &[], vec![], 12, "malformed method name: \"/nothing\""),
        (
            put,
            &[("grpc-encoding", "zstd")],
            vec![],
            12,
            "grpc: Decompressor is not installed for grpc-encoding \"zstd\"",
        ),
        (put, &[], large, 8, "grpc: received message larger than max (2097153 vs. 2097152)"),
        (put, &[("hasleader", "true")], vec![0; 5], 3, "etcdserver: key is not provided"),
        (
            "/etcdserverpb.Auth/Authenticate",
            &[],
            vec![0; 5],
            9,
            "etcdserver: authentication is not enabled",
        ),
        (
            "/etcdserverpb.Maintenance/Downgrade",
            &[],
            vec![0; 5],
            3,
            "etcdserver: wrong downgrade target version format",
        ),
    ];
    for (path, headers, body, code, text) in cases {
        assert_eq!(member.raw(path, headers, body).await, (code, text.to_owned()));
    }
    let silent = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Infallible>>());
    let late = Request::post(put).header("grpc-timeout", "1m").body(silent).unwrap();
    let deadline = check_head(&late, |_| {}).ok().unwrap();
    let late = member.grpc.call(local(late), deadline).await;
    assert_eq!(late.headers()["grpc-status"], "4");
    member.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_list_status_alarms_and_health_describe_the_member() {
    let member = Member::start().await;
    let mut cluster = ClusterClient::new(member.client());
    let listed = cluster.member_list(MemberListRequest { linearizable: true }).await.unwrap();
    let listed = listed.into_inner();
    assert_eq!(listed.members[0].peer_ur_ls, ["http://localhost:2380"]);
    assert_eq!(listed.header.unwrap().revision, 0);
    let added = cluster.member_add(MemberAddRequest::default()).await;
    assert_eq!(code_and_message(added).1, "etcdserver: given member URLs are invalid");
    let unknown = cluster.member_remove(MemberRemoveRequest { id: 9 }).await;
    assert_eq!(code_and_message(unknown).1, "etcdserver: member not found");

    let mut maintenance = MaintenanceClient::new(member.client());
    let raise = AlarmRequest { action: 1, member_id: 5, alarm: 1 };
    assert_eq!(maintenance.alarm(raise).await.unwrap().into_inner().alarms.len(), 1);
    let status = maintenance.status(StatusRequest {}).await.unwrap().into_inner();
    assert_eq!((status.version.as_str(), status.leader), ("3.7.5", 0x8e9e_05c5_2164_694d));
    assert_eq!(status.errors, ["memberID:5 alarm:NOSPACE "]);
    assert!(status.raft_index >= status.raft_applied_index && status.raft_term > 0);
    let put = PutRequest { key: "k".into(), ..Default::default() };
    assert_eq!(code_and_message(member.kv().put(put).await).0, Code::ResourceExhausted);
    let clear = AlarmRequest { action: 2, ..raise };
    assert_eq!(maintenance.alarm(clear).await.unwrap().into_inner().alarms.len(), 1);
    let left = maintenance.alarm(AlarmRequest::default()).await.unwrap().into_inner();
    assert_eq!(left.alarms, []);
    let odd = maintenance.alarm(AlarmRequest { action: 9, ..raise }).await;
    assert_eq!(code_and_message(odd).0, Code::InvalidArgument);
    assert_eq!(
        maintenance.defragment(DefragmentRequest {}).await.unwrap().into_inner().header,
        None
    );
    member.put("k", "v").await;
    let hashed = maintenance.hash_kv(HashKvRequest { revision: 0 }).await.unwrap().into_inner();
    assert_eq!((hashed.compact_revision, hashed.header.unwrap().revision), (-1, 2));

    let mut health = HealthClient::new(member.client());
    let check = |service: &str| HealthCheckRequest { service: service.to_owned() };
    assert_eq!(health.check(check("")).await.unwrap().into_inner().status, 1);
    assert_eq!(
        code_and_message(health.check(check("x")).await),
        (Code::NotFound, "unknown service".into())
    );
    member.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn range_stream_returns_the_same_keys_as_range() {
    let member = Member::start().await;
    let value = "v".repeat(20_000);
    for number in 0..200 {
        member.put(&format!("k{number:03}"), &value).await;
    }
    let whole = member.kv().range(range("k", "l")).await.unwrap().into_inner();
    assert_eq!((whole.kvs.len(), whole.count, whole.more), (200, 200, false));
    let mut chunks = member.kv().range_stream(range("k", "l")).await.unwrap().into_inner();
    let mut merged = RangeResponse::default();
    let mut count = 0;
    while let Some(chunk) = chunks.message().await.unwrap() {
        let chunk = chunk.range_response.unwrap();
        merged.kvs.extend(chunk.kvs);
        merged.header = chunk.header;
        merged.count = chunk.count;
        count += 1;
    }
    assert_eq!(merged, whole);
    assert!(count > 2, "{count} chunks");
    member.put("k005", "last").await;
    let by_revision = RangeRequest { sort_target: 3, ..range("k", "l") };
    let mut chunks = member.kv().range_stream(by_revision).await.unwrap().into_inner();
    let sorted = chunks.message().await.unwrap().unwrap().range_response.unwrap();
    assert_eq!((sorted.kvs.len(), &*sorted.kvs[199].key), (200, &b"k005"[..]));
    assert!(chunks.message().await.unwrap().is_none());
    let sorted = RangeRequest { sort_order: 2, ..range("k", "l") };
    let refused = member.kv().range_stream(sorted).await;
    assert_eq!(refused.unwrap_err().message(), "RangeStream does not support custom sort orders");
    member.running.stop().await;
}

async fn message(stream: &mut tonic::Streaming<WatchResponse>) -> WatchResponse {
    timeout(LONG, stream.message()).await.expect("no response").unwrap().expect("stream ended")
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_see_the_past_and_the_present_after_half_close() {
    let member = Member::start().await;
    for number in 0..10 {
        member.put("a", &number.to_string()).await;
    }
    let mut client = WatchClient::new(member.client());
    let request = WatchCreateRequest {
        key: "a".into(),
        start_revision: 3,
        prev_kv: true,
        ..Default::default()
    };
    let requests = futures::stream::iter([create(request)]);
    let mut stream = client.watch(requests).await.unwrap().into_inner();
    let created = message(&mut stream).await;
    assert!(created.created && created.header.unwrap().member_id != 0);
    let mut seen = Vec::new();
    while seen.len() < 9 {
        seen.extend(message(&mut stream).await.events);
    }
    let revisions: Vec<i64> =
        seen.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect();
    assert_eq!(revisions, (3..12).collect::<Vec<_>>());
    let previous = seen.iter().map(|event| event.prev_kv.as_ref().unwrap().value.clone());
    assert_eq!(previous.collect::<Vec<_>>(), (0..9).map(|n| n.to_string()).collect::<Vec<_>>());
    member.put("a", "x").await;
    let live = message(&mut stream).await;
    assert_eq!(live.events[0].prev_kv.as_ref().unwrap().value, "9");
    member.running.stop().await;
    assert_eq!(code_and_message(stream.message().await).1, "etcdserver: server stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_granted_renewed_and_queried() {
    let member = Member::start().await;
    let mut client = LeaseClient::new(member.client());
    let granted = client.lease_grant(LeaseGrantRequest { ttl: 0, id: 0 }).await.unwrap();
    let granted = granted.into_inner();
    assert_eq!((granted.ttl, granted.id > 0), (2, true));
    let request = LeaseGrantRequest { ttl: 100, id: 7 };
    client.lease_grant(request).await.unwrap();
    assert_eq!(code_and_message(client.lease_grant(request).await).0, Code::FailedPrecondition);
    let renewals = [7, 8].map(|id| LeaseKeepAliveRequest { id });
    let mut stream =
        client.lease_keep_alive(futures::stream::iter(renewals)).await.unwrap().into_inner();
    let mut renewed = Vec::new();
    while let Some(response) = timeout(LONG, stream.message()).await.unwrap().unwrap() {
        renewed.push((response.id, response.ttl));
    }
    assert_eq!(renewed, [(7, 100), (8, 0)]);
    let ttl_request = |id| LeaseTimeToLiveRequest { id, keys: true };
    let known = client.lease_time_to_live(ttl_request(7)).await.unwrap().into_inner();
    assert!(known.granted_ttl == 100 && (98..=100).contains(&known.ttl));
    let unknown = client.lease_time_to_live(ttl_request(9)).await.unwrap().into_inner();
    assert_eq!((unknown.ttl, unknown.granted_ttl), (-1, 0));
    member.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_member_serves_no_data() {
    let member = Member::start().await;
    member.put("k", "v").await;
    let mut stream = WatchClient::new(member.client())
        .watch(futures::stream::iter([create(WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        })]))
        .await
        .unwrap()
        .into_inner();
    assert!(message(&mut stream).await.created);
    let mut maintenance = MaintenanceClient::new(member.client());
    let of = |member_id| AlarmRequest { action: 1, member_id, alarm: 2 };
    let corrupt = (Code::DataLoss, "etcdserver: corrupt cluster".to_owned());
    let put = || PutRequest { key: "k".into(), ..Default::default() };

    // Reads are served as long as the CORRUPT alarm does not name this member.
    for other in [0, 5] {
        maintenance.alarm(of(other)).await.unwrap();
        assert_eq!(code_and_message(member.kv().put(put()).await), corrupt);
        let read = member.kv().range(range("k", "")).await.unwrap().into_inner();
        assert_eq!(read.kvs[0].value, "v");
    }
    let own = 0x8e9e_05c5_2164_694d;
    maintenance.alarm(of(own)).await.unwrap();
    let stale = RangeRequest { serializable: true, ..range("k", "") };
    for read in [range("k", ""), stale] {
        assert_eq!(code_and_message(member.kv().range(read).await), corrupt);
    }
    assert_eq!(code_and_message(member.kv().txn(TxnRequest::default()).await), corrupt);
    let ttl_request = LeaseTimeToLiveRequest { id: 7, keys: true };
    let mut lease = LeaseClient::new(member.client());
    assert_eq!(code_and_message(lease.lease_time_to_live(ttl_request).await), corrupt);
    assert_eq!(code_and_message(timeout(LONG, stream.message()).await.unwrap()), corrupt);
    // Status and HashKV are served during a CORRUPT alarm, so that operators can diagnose it.
    assert!(maintenance.status(StatusRequest {}).await.unwrap().into_inner().errors.len() == 3);
    assert!(maintenance.hash_kv(HashKvRequest { revision: 0 }).await.is_ok());
    for cleared in [0, 5, own] {
        maintenance.alarm(AlarmRequest { action: 2, ..of(cleared) }).await.unwrap();
    }
    member.kv().put(put()).await.unwrap();
    assert_eq!(member.kv().range(range("k", "")).await.unwrap().into_inner().kvs[0].value, "");
    member.running.stop().await;
}
