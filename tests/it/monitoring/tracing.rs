//! Tests distributed tracing: against an OTLP receiver in this process, beside real etcd, and against
//! a real collector.

use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::sync::{Arc, Mutex};

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::request_op::Request as Op;
use etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use etcd::types::hex::hex;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use tokio::task::{JoinSet, block_in_place};
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

use super::metrics::value;
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::http::post;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, opening, put_request};
use crate::support::terminal::Terminal;
use crate::support::wait::{comes_true, eventually, within};

const TRACE_ID: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT_ID: &str = "b7ad6b7169203331";

/// The spans of [`workload`] as etcd 3.7.5 sends them, in the form of [`Received::describe`].
const EXPECTED: &[&str] = &[
    "etcdserverpb.KV/Compact OK > compact is_physical=true rev=2 [Send raft proposal, Receive raft result]",
    "etcdserverpb.KV/DeleteRange OK > delete_range range_begin=a range_end=b [Send raft proposal, Receive raft result]",
    "etcdserverpb.KV/Put OK > put key=k [Send raft proposal, Receive raft result]",
    "etcdserverpb.KV/Range OUT_OF_RANGE > range count_only=false keys_only=true limit=5 range_begin=k range_end=l rev=99 []",
    "etcdserverpb.KV/RangeStream OK > range_streaming count_only=false limit=5 range_begin=k range_end=l rev=0 []",
    "etcdserverpb.KV/Txn OK > txn compare_first_key=c compare_len=1 failure_len=0 read_only=false success_first_key=t success_first_lease=0 success_first_type=put success_len=1 [Send raft proposal, Receive raft result]",
    "etcdserverpb.Lease/LeaseGrant OK > lease_grant id=7 ttl=600 [Send raft proposal, Receive raft result]",
    "etcdserverpb.Lease/LeaseKeepAlive OK > lease_renew id=7 []",
    "etcdserverpb.Lease/LeaseRevoke OK > lease_revoke id=7 [Send raft proposal, Receive raft result]",
    "etcdserverpb.Watch/Watch CANCELLED > watch fragment=false key=w prev_kv=true progress_notify=false range_end= start_rev=0 []",
];

/// The spans that an OTLP receiver got, each with the attributes of its resource.
#[derive(Clone, Default)]
struct Received(Arc<Mutex<Vec<SpanWithResource>>>);

type SpanWithResource = (Span, Vec<KeyValue>);

#[tonic::async_trait]
impl TraceService for Received {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut rejected_spans = 0;
        for batch in request.into_inner().resource_spans {
            let resource = batch.resource.unwrap().attributes;
            let spans = batch.scope_spans.into_iter().flat_map(|scope| scope.spans);
            let (rejected, spans): (Vec<_>, Vec<_>) = spans.partition(is_rejected);
            rejected_spans += rejected.len() as i64;
            let spans = spans.into_iter();
            self.0.lock().unwrap().extend(spans.map(|span| (span, resource.clone())));
        }
        let error_message = if rejected_spans > 0 { "unwanted key" } else { "" }.to_owned();
        let partial_success = Some(ExportTracePartialSuccess { rejected_spans, error_message });
        Ok(Response::new(ExportTraceServiceResponse { partial_success }))
    }
}

fn is_rejected(span: &Span) -> bool {
    span.name == "put" && attribute(&span.attributes, "key") == "rejected"
}

impl Received {
    /// Starts a receiver that runs as long as the `JoinSet` exists. Returns its address, too.
    fn serve() -> (Self, String, JoinSet<()>) {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        let received = Self::default();
        let mut task = JoinSet::new();
        let service = TraceServiceServer::new(received.clone());
        let server = tonic::transport::Server::builder().serve_with_incoming(service, incoming);
        task.spawn(async { server.await.unwrap() });
        (received, address, task)
    }

    fn spans(&self) -> Vec<Span> {
        self.0.lock().unwrap().iter().map(|(span, _)| span.clone()).collect()
    }

    /// One sorted line for each operation span whose server span has arrived.
    fn describe(&self) -> Vec<String> {
        let spans = self.spans();
        let describe = |child: &Span| {
            let call = spans.iter().find(|call| call.span_id == child.parent_span_id)?;
            assert_eq!((call.kind, child.kind), (2, 1), "server and internal: {call:?}");
            assert_eq!(attribute(&call.attributes, "rpc.method"), call.name);
            assert_eq!(attribute(&call.attributes, "rpc.system.name"), "grpc");
            assert!(attribute(&call.attributes, "server.address").starts_with("127."), "{call:?}");
            assert!(attribute(&call.attributes, "server.port").parse::<u16>().is_ok(), "{call:?}");
            let code = attribute(&call.attributes, "rpc.response.status_code");
            let pair = |pair: &KeyValue| {
                format!("{}={}", pair.key, attribute(&child.attributes, &pair.key))
            };
            let mut pairs: Vec<_> = child.attributes.iter().map(pair).collect();
            pairs.sort();
            let events: Vec<_> = child.events.iter().map(|event| event.name.as_str()).collect();
            let pairs = pairs.join(" ");
            let events = events.join(", ");
            Some(format!("{} {code} > {} {pairs} [{events}]", call.name, child.name))
        };
        let mut lines: Vec<_> = spans.iter().filter_map(describe).collect();
        lines.sort();
        lines
    }

    /// Waits for the spans of [`workload`], and checks them.
    async fn assert_workload(&self) {
        let complete = async || Some(self.describe()).filter(|lines| lines.len() >= EXPECTED.len());
        assert_eq!(comes_true("all spans", complete).await, EXPECTED);
        for (span, resource) in self.0.lock().unwrap().iter() {
            assert_eq!(
                hex(&span.trace_id),
                TRACE_ID,
                "at rate 0 only the caller samples: {span:?}"
            );
            assert_eq!(span.kind == 2, hex(&span.parent_span_id) == PARENT_ID, "{span:?}");
            assert_eq!(attribute(resource, "service.name"), "traced-etcd");
            assert_eq!(attribute(resource, "service.instance.id"), "one");
            assert!(!format!("{span:?}").contains("secret"), "{span:?}");
        }
    }
}

fn attribute(attributes: &[KeyValue], name: &str) -> String {
    let found = attributes.iter().find(|pair| pair.key == name);
    match found.and_then(|pair| pair.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        Some(Value::BoolValue(flag)) => flag.to_string(),
        other => panic!("{name} is {other:?} in {attributes:?}"),
    }
}

fn flags(address: &str, sampling_rate: u32) -> [String; 5] {
    [
        "--enable-distributed-tracing".to_owned(),
        format!("--distributed-tracing-address={address}"),
        "--distributed-tracing-service-name=traced-etcd".to_owned(),
        "--distributed-tracing-instance-id=one".to_owned(),
        format!("--distributed-tracing-sampling-rate={sampling_rate}"),
    ]
}

fn server(kind: &Kind, address: &str, sampling_rate: u32) -> Server {
    let flags = flags(address, sampling_rate);
    // Real etcd would otherwise export only every five seconds.
    let environment = [("OTEL_BSP_SCHEDULE_DELAY", "100")];
    Server::start_in(kind, "http", &flags.each_ref().map(String::as_str), &environment)
}

fn client(server: &Server) -> Client {
    Client::lazy(&Options { endpoints: vec![server.url()], ..Options::default() }).unwrap()
}

/// A request from a caller that has decided to sample it.
fn sampled<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let traceparent = format!("00-{TRACE_ID}-{PARENT_ID}-01");
    request.metadata_mut().insert("traceparent", traceparent.parse().unwrap());
    request
}

/// One sampled call of each method that has an operation span, and one call that is not sampled.
async fn workload(client: &Client) {
    let mut kv = client.kv();
    let mut lease = client.lease();
    comes_true("a first put", async || kv.put(put_request("untraced", "secret")).await.ok()).await;
    kv.put(sampled(put_request("k", "secret"))).await.unwrap();
    let range =
        RangeRequest { key: "k".into(), range_end: "l".into(), limit: 5, ..Default::default() };
    let future = RangeRequest { revision: 99, keys_only: true, ..range.clone() };
    assert_eq!(kv.range(sampled(future)).await.unwrap_err().code(), Code::OutOfRange);
    let mut chunks = kv.range_stream(sampled(range)).await.unwrap().into_inner();
    while within("a chunk", chunks.message()).await.unwrap().is_some() {}
    let delete = DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: false };
    kv.delete_range(sampled(delete)).await.unwrap();
    let compare = vec![Compare { key: "c".into(), ..Default::default() }];
    let success = vec![RequestOp { request: Some(Op::RequestPut(put_request("t", "secret"))) }];
    kv.txn(sampled(TxnRequest { compare, success, failure: Vec::new() })).await.unwrap();
    kv.compact(sampled(CompactionRequest { revision: 2, physical: true })).await.unwrap();

    lease.lease_grant(sampled(LeaseGrantRequest { id: 7, ttl: 600 })).await.unwrap();
    let renewal = sampled(tokio_stream::once(LeaseKeepAliveRequest { id: 7 }));
    let mut renewals = lease.lease_keep_alive(renewal).await.unwrap().into_inner();
    while within("a renewal", renewals.message()).await.unwrap().is_some() {}
    lease.lease_revoke(sampled(LeaseRevokeRequest { id: 7 })).await.unwrap();

    let create =
        opening(WatchCreateRequest { key: "w".into(), prev_kv: true, ..Default::default() });
    let watch = client.watch().watch(sampled(tokio_stream::once(create))).await;
    let mut watch = watch.unwrap().into_inner();
    assert!(within("the watcher", watch.message()).await.unwrap().unwrap().created);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_production_follower_sends_etcds_spans_for_the_calls_that_the_caller_samples() {
    let (received, address, _receiver) = Received::serve();
    let flags = flags(&address, 0);
    let cluster =
        Cluster::start(Plan::production().flags(&flags.each_ref().map(String::as_str))).await;
    workload(&cluster.client(cluster.follower().await)).await;
    received.assert_workload().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn real_etcd_sends_the_same_spans() {
    let (received, address, _receiver) = Received::serve();
    let server = server(&Kind::Reference(reference::newest()), &address, 0);
    workload(&client(&server)).await;
    received.assert_workload().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_requests_follow_traceparent_or_else_the_sampling_rate() {
    let (received, address, _receiver) = Received::serve();
    let server = server(&Kind::Ours, &address, 1_000_000);
    let long_key = "QUFB".repeat(10_000);
    for (key, traceparent) in [
        ("YQ==", format!("00-{TRACE_ID}-{PARENT_ID}-01")),
        ("Yg==", format!("00-{TRACE_ID}-{PARENT_ID}-00")),
        ("/w==", "malformed".to_owned()),
        (&long_key, String::new()),
    ] {
        let headers = [("traceparent", &*traceparent)];
        let body = format!(r#"{{"key":"{key}"}}"#);
        assert_eq!(post(server.address(), "/v3/kv/put", &headers, &body).status, 200);
    }
    comes_true("three calls", async || (received.describe().len() >= 3).then_some(())).await;

    let puts = received.spans().into_iter().filter(|span| span.name == "put");
    let puts: Vec<_> = puts
        .map(|span| (attribute(&span.attributes, "key"), hex(&span.trace_id) == TRACE_ID))
        .collect();
    let expected =
        [("a".to_owned(), true), ("\u{fffd}".to_owned(), false), ("A".repeat(1024), false)];
    assert_eq!(puts, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_spans_of_calls_that_a_stop_ends_are_exported() {
    let (received, address, _receiver) = Received::serve();
    // The flush has a deadline of a second, which a loaded machine may miss; then try again.
    comes_true("the server span of an open watch", async || {
        let mut server = server(&Kind::Ours, &address, 1_000_000);
        let mut watch = Session::connect(&server.url()).await.watch();
        watch.send(opening(WatchCreateRequest { key: "w".into(), ..Default::default() })).await;
        assert!(watch.next().await.created);
        server.process.signal("TERM");
        block_in_place(|| server.process.wait_end());
        received.spans().iter().any(|span| span.name == "etcdserverpb.Watch/Watch").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collector_that_never_responds_costs_spans_but_no_request_and_not_the_stop() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = server(&Kind::Ours, &silent.local_addr().unwrap().to_string(), 1_000_000);
    let mut session = Session::connect(&server.url()).await;
    // Two spans each: more than the queue and one batch hold.
    for _ in 0..1400 {
        let range = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        session.kv.range(range).await.unwrap();
    }
    assert!(value(&server, r#"etcd_rs_tracing_spans_total{result="dropped"}"#) > 0.0);
    server.process.signal("TERM");
    assert_eq!(block_in_place(|| server.process.wait_end()).signal(), Some(15));
    let output = server.process.output().join("\n");
    assert!(!output.contains("tracing-export"), "the task overran its stop: {output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_absent_collector_is_logged() {
    let mut server = server(&Kind::Ours, &address::reserve().to_string(), 0);
    client(&server).kv().put(sampled(put_request("k", "v"))).await.unwrap();
    server
        .process
        .wait_line("the warning", |line| line.contains("cannot export spans").then_some(()));
    assert!(value(&server, r#"etcd_rs_tracing_spans_total{result="dropped"}"#) > 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_that_the_collector_rejects_are_counted_and_logged() {
    let (_, address, _receiver) = Received::serve();
    let mut server = server(&Kind::Ours, &address, 0);
    client(&server).kv().put(sampled(put_request("rejected", "v"))).await.unwrap();
    let counts = || {
        let series = |result| format!("etcd_rs_tracing_spans_total{{result=\"{result}\"}}");
        ["exported", "dropped"].map(|result| value(&server, &series(result)))
    };
    let both = async || Some(counts()).filter(|counts| counts[0] + counts[1] == 2.0);
    assert_eq!(comes_true("both spans", both).await, [1.0, 1.0]);
    server.process.wait_line("the reason", |line| line.contains("unwanted key").then_some(()));
}

/// otel-tui is a build of the OpenTelemetry Collector that lists the traces it has received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs otel-tui"]
async fn a_real_collector_shows_the_callers_trace() {
    let grpc = address::reserve();
    let http = address::reserve();
    let home = tempfile::tempdir().unwrap();
    // The collector takes a hangup for a request to reload, and would outlive its terminal.
    let line = format!(
        "stty rows 50 cols 220; HOME=$PWD TERM=xterm exec setpriv --pdeathsig KILL '{}' --host {} --grpc {} --http {} --disable-internal-metrics",
        reference::tool("otel-tui").display(),
        grpc.ip(),
        grpc.port(),
        http.port()
    );
    let collector = Terminal::start(&line, home.path());
    eventually("the collector to listen", || std::net::TcpStream::connect(grpc).ok());
    let server = server(&Kind::Ours, &grpc.to_string(), 0);
    client(&server).kv().put(sampled(put_request("k", "v"))).await.unwrap();
    eventually("both spans to be accepted", || {
        (value(&server, r#"etcd_rs_tracing_spans_total{result="exported"}"#) == 2.0).then_some(())
    });
    for text in ["traced-etcd", TRACE_ID, "go.etcd.io/etcd"] {
        eventually(text, || collector.output().contains(text).then_some(()));
    }
}
