//! Compares `/metrics` with etcd's after the same workload. Every metric of etcd must exist with
//! the same type and labels, and with the same value where it counts client requests, unless it is
//! listed with a reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use etcd::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, DefragmentRequest, DeleteRangeRequest, HashKvRequest, HashRequest,
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, request_op, watch_request,
};
use etcd::types::version::Level;

use crate::support::cluster::requests::op;
use crate::support::http::request;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, WatchSession, put_request};
use crate::support::wait::{LIMIT, eventually, within};

/// The name prefixes of etcd's metrics that ours lacks, each with its reason.
const ABSENT: &[(&str, &str)] = &[
    ("etcd_debugging_disk_backend_commit_", "phases of a commit in etcd's database file"),
    ("etcd_debugging_snap_save_marshalling_", "a snapshot of the log is a mark, not a document"),
    ("etcd_grpc_proxy_", "of the gRPC proxy, not of a member"),
    ("etcd_mvcc_db_open_read_transactions", "a read opens no transaction in the store"),
    ("etcd_server_go_version", "there is no Go in it"),
    ("go_", "about Go's runtime; no stock dashboard or alert of etcd uses them"),
];

/// Every metric that the reference lacks must be documented here.
const MANUAL: &str = include_str!("../../../docs/reference/metrics.md");

/// The name prefixes of the series whose values must equal etcd's.
const EQUAL: &[&str] = &[
    "etcd_cluster_version",
    "etcd_debugging_lease_",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_db_compaction_keys_total",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_range_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_watch",
    "etcd_debugging_server_lease_expired_total",
    "etcd_disk_backend_defrag_duration_seconds_count",
    "etcd_disk_backend_snapshot_duration_seconds_count",
    "etcd_disk_defrag_inflight",
    "etcd_mvcc_delete_total",
    "etcd_mvcc_hash_duration_seconds_count",
    "etcd_mvcc_hash_rev_duration_seconds_count",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_server_apply_duration_seconds_count",
    "etcd_server_client_requests_total",
    "etcd_server_has_leader",
    "etcd_server_health",
    "etcd_server_is_",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "etcd_snap_db_",
    "etcd_snap_fsync_duration_seconds_count",
    "grpc_server_",
    "promhttp_",
];

/// Whether a series' value depends on timing or on etcd's internals.
fn is_exempt(series: &str) -> bool {
    // etcd publishes member attributes and the cluster version as v2 requests.
    series.contains("version=\"v2\"")
        // A stream is counted as cancelled some time after its client has gone.
        || series.contains("grpc_server_handled_total") && series.contains("stream")
        || reference::level() == Level::V3_7 && is_exempt_at_3_7(series)
}

fn is_exempt_at_3_7(series: &str) -> bool {
    // `Health/List` comes with etcd 3.7's grpc-go. It is no part of etcd's API, and ours lacks it.
    series.contains("grpc_method=\"List\"")
        // 3.7's interceptor also counts a stream's end and an error as messages. Ours counts only
        // messages, as 3.5 does.
        || series.starts_with("grpc_server_msg_")
            && ["LeaseKeepAlive", "Watch", "LeaseRevoke", "Range"]
                .iter()
                .any(|method| series.contains(&format!("grpc_method=\"{method}\"")))
}

fn range(key: &str, revision: i64) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), revision, ..RangeRequest::default() }
}

/// Runs the workload, and returns a watch that must stay open during the scrape.
async fn work(session: &mut Session) -> WatchSession {
    for value in ["1", "2", "3"] {
        session.kv.put(put_request("k", value)).await.unwrap();
    }
    session.kv.put(put_request("gone", "soon")).await.unwrap();
    let delete = DeleteRangeRequest { key: "gone".into(), ..DeleteRangeRequest::default() };
    session.kv.delete_range(delete).await.unwrap();
    let op = RequestOp { request: Some(request_op::Request::RequestPut(put_request("t", "1"))) };
    let txn = TxnRequest { success: vec![op], ..TxnRequest::default() };
    session.kv.txn(txn).await.unwrap();
    work_of_an_api_server(session).await;
    more_lookups(session).await;
    session.kv.range(range("k", 0)).await.unwrap();
    session.kv.range(range("k", 1000)).await.unwrap_err();
    session.kv.compact(CompactionRequest { revision: 4, physical: true }).await.unwrap();
    session.maintenance.defragment(DefragmentRequest {}).await.unwrap();
    session.maintenance.hash_kv(HashKvRequest { revision: 0 }).await.unwrap();
    assert_ne!(session.maintenance.hash(HashRequest {}).await.unwrap().into_inner().hash, 0);
    for id in [7, 8] {
        session.lease.lease_grant(LeaseGrantRequest { ttl: 1000, id }).await.unwrap();
    }
    let renewal = tokio_stream::once(LeaseKeepAliveRequest { id: 7 });
    let mut renewals = session.lease.lease_keep_alive(renewal).await.unwrap().into_inner();
    while within("a renewal", renewals.message()).await.unwrap().is_some() {}
    session.lease.lease_revoke(LeaseRevokeRequest { id: 8 }).await.unwrap();
    session.lease.lease_revoke(LeaseRevokeRequest { id: 9 }).await.unwrap_err();
    let mut watch = session.watch();
    let create = WatchCreateRequest { key: "w".into(), ..WatchCreateRequest::default() };
    let create = watch_request::RequestUnion::CreateRequest(create);
    watch.send(WatchRequest { request_union: Some(create) }).await;
    assert!(watch.next().await.created);
    session.kv.put(put_request("w", "1")).await.unwrap();
    assert_eq!(watch.next().await.events.len(), 1);
    watch
}

/// The key range of Kubernetes, and one of its objects.
const REGISTRY: (&str, &str) = ("/registry/", "/registry0");
const POD: &str = "/registry/pods/a";

fn get() -> RequestOp {
    op(request_op::Request::RequestRange(range(POD, 0)))
}

fn write() -> RequestOp {
    op(request_op::Request::RequestPut(put_request(POD, "1")))
}

fn unchanged_since(revision: i64) -> Compare {
    Compare {
        target: CompareTarget::Mod as i32,
        key: POD.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    }
}

/// kube-apiserver's typical requests: conditional writes that read on conflict, lists, counts, and
/// watches with `prev_kv`. etcd counts a range for each.
async fn work_of_an_api_server(session: &mut Session) {
    let mut watch = session.watch();
    let create = WatchCreateRequest {
        key: REGISTRY.0.into(),
        range_end: REGISTRY.1.into(),
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let create = watch_request::RequestUnion::CreateRequest(create);
    watch.send(WatchRequest { request_union: Some(create) }).await;
    assert!(watch.next().await.created);
    let delete = DeleteRangeRequest { key: POD.into(), ..DeleteRangeRequest::default() };
    let delete = op(request_op::Request::RequestDeleteRange(delete));
    let mut revision = 0;
    // The third transaction expects a stale revision.
    for (seen, operation) in [(0, write()), (1, write()), (0, write()), (1, delete)] {
        let txn = TxnRequest {
            compare: vec![unchanged_since(revision * seen)],
            success: vec![operation],
            failure: vec![get()],
        };
        let result = session.kv.txn(txn).await.unwrap().into_inner();
        if result.succeeded {
            revision = result.header.unwrap().revision;
            assert_eq!(watch.next().await.events.len(), 1);
        }
    }
    let list = RangeRequest { range_end: REGISTRY.1.into(), limit: 500, ..range(REGISTRY.0, 0) };
    session.kv.range(list.clone()).await.unwrap();
    session.kv.range(RangeRequest { count_only: true, ..list }).await.unwrap();
}

/// The other requests that read before they write, and nested transactions.
async fn more_lookups(session: &mut Session) {
    session.kv.put(PutRequest { prev_kv: true, ..put_request("k", "4") }).await.unwrap();
    session.kv.put(PutRequest { ignore_value: true, ..put_request("k", "") }).await.unwrap();
    let compare = vec![unchanged_since(0), unchanged_since(7)];
    let success = vec![get()];
    let failure = vec![get(), get()];
    session.kv.txn(TxnRequest { compare, success, failure }).await.unwrap();
    let kept = PutRequest { ignore_lease: true, prev_kv: true, ..put_request("k", "5") };
    let inner = TxnRequest {
        compare: vec![unchanged_since(0)],
        success: vec![write(), get(), op(request_op::Request::RequestPut(kept))],
        failure: Vec::new(),
    };
    let inner = op(request_op::Request::RequestTxn(inner));
    session.kv.txn(TxnRequest { success: vec![inner], ..TxnRequest::default() }).await.unwrap();
    let key = REGISTRY.0.into();
    let range_end = REGISTRY.1.into();
    let everything = DeleteRangeRequest { key, range_end, prev_kv: true };
    session.kv.delete_range(everything).await.unwrap();
}

/// Runs the work and the health checks, and returns what must stay open during the scrape.
async fn exercise(server: &Server) -> (Session, WatchSession) {
    let mut session = Session::connect(&server.url()).await;
    let open = work(&mut session).await;
    for path in ["/health", "/health", "/readyz", "/livez"] {
        assert_eq!(request(server.address(), "GET", path).status, 200, "{path}");
    }
    (session, open)
}

fn scrape(server: &Server) -> String {
    request(server.address(), "GET", "/metrics").body
}

/// The type of each metric, by name.
fn types(text: &str) -> BTreeMap<&str, &str> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    lines.collect()
}

/// The value of each series, by name and labels.
fn series(text: &str) -> BTreeMap<&str, &str> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.rsplit_once(' ')).collect()
}

/// The label names of each metric.
fn labels(text: &str) -> BTreeMap<&str, BTreeSet<Vec<&str>>> {
    let mut found: BTreeMap<&str, BTreeSet<Vec<&str>>> = BTreeMap::new();
    for series in series(text).into_keys() {
        let (name, rest) = series.split_once('{').unwrap_or((series, ""));
        let names = rest.split("=\"").map(|part| part.rsplit(['"', ',']).next().unwrap_or(part));
        found.entry(name).or_default().insert(names.filter(|name| *name != "}").collect());
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn metrics_are_etcds_in_name_type_labels_and_what_they_count() {
    let real = Server::start(&Kind::Reference(reference::folder()));
    let ours = Server::start(&Kind::Ours);
    let _open = [exercise(&real).await, exercise(&ours).await];
    // Some metrics, such as those of a closed watch, change after the client has moved on. Scrapes
    // are counted too, so both servers get the same number of them.
    let start = Instant::now();
    let errors = eventually("the metrics to settle", || {
        let errors = differences(&scrape(&real), &scrape(&ours));
        (errors.is_empty() || start.elapsed() > LIMIT / 2).then_some(errors)
    });
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

/// Describes each unintended difference between two texts of `/metrics`.
fn differences(theirs: &str, ours: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let known = types(theirs);
    let got = types(ours);
    for (name, kind) in &known {
        let absent = ABSENT.iter().any(|(beginning, _)| name.starts_with(beginning));
        match got.get(name) {
            None if absent => {}
            None => errors.push(format!("{name} is missing")),
            Some(_) if absent => errors.push(format!("{name} is there: no need to excuse it")),
            Some(ours) if ours != kind => errors.push(format!("{name} is a {ours}, not a {kind}")),
            Some(_) => {}
        }
    }
    for (beginning, _) in ABSENT {
        if !known.keys().any(|name| name.starts_with(beginning)) {
            errors.push(format!("{beginning} is listed as absent, but the reference lacks it too"));
        }
    }
    for name in got.keys().filter(|name| !known.contains_key(*name)) {
        if !MANUAL.contains(&format!("`{name}`")) {
            errors.push(format!(
                "{name} is not in the reference, and not in docs/reference/metrics.md"
            ));
        }
    }
    let known = labels(theirs);
    let got = labels(ours);
    for (name, labels) in got.iter().filter(|(name, _)| known.contains_key(*name)) {
        if known[name] != *labels {
            errors.push(format!("{name} has labels {labels:?}, not {:?}", known[name]));
        }
    }
    let got = series(ours);
    for (series, value) in series(theirs) {
        let compared = EQUAL.iter().any(|beginning| series.starts_with(beginning));
        if compared && !is_exempt(series) && got.get(series) != Some(&value) {
            errors.push(format!("{series} is {:?}, not {value}", got.get(series)));
        }
    }
    errors
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_of_later_releases_are_there() {
    let server = Server::start(&Kind::Ours);
    let _open = exercise(&server).await;
    let ours = scrape(&server);
    for name in [
        "etcd_server_range_duration_seconds_count",
        "etcd_server_request_duration_seconds_count",
        "etcd_server_feature_enabled",
    ] {
        assert!(ours.lines().any(|line| line.starts_with(name) && !line.ends_with(" 0")), "{name}");
    }
}
