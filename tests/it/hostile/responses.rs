//! Large responses that many clients request and few read.

use bytes::Bytes;
use etcd::proto::etcdserverpb::request_op::Request as Inner;
use etcd::proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use tokio::task::JoinSet;

use super::raw::Raw;
use super::{
    CLOSED, Connection, MIB, Neighbour, REFUSED, assert_reported, assert_within, framed, outcome,
    peak, start_within, whole,
};
use crate::support::server::Server;
use crate::support::session::{Session, fill, put_request};
use crate::support::wait::comes_true;

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
/// The memory limit in MiB, in which five ranges over all keys fit.
const LIMIT: usize = 768;
const BOUND: usize = LIMIT * MIB;
/// The number of keys, each with a value of 1 MiB.
const KEYS: usize = 100;

async fn write_megabytes(server: &Server, keys: usize) {
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(MIB);
    fill(&mut session, keys, |number| put_request(&format!("k{number:04}"), &value)).await;
}

fn everything() -> RangeRequest {
    RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        serializable: true,
        ..Default::default()
    }
}

/// Makes the same call on twenty connections, none of which reads yet.
async fn twenty(server: &Server, path: &'static str, body: Bytes) -> JoinSet<Response<Incoming>> {
    let mut requested = JoinSet::new();
    for _ in 0..20 {
        let mut connection = Connection::open(server, 4 << 20).await;
        let body = whole(body.clone());
        requested.spawn(async move { connection.call(path, body).await.unwrap() });
    }
    requested
}

/// Reads more responses than fit into memory together, and cancels the other calls.
async fn read_six(mut requested: JoinSet<Response<Incoming>>) {
    let mut reading = JoinSet::new();
    for _ in 0..6 {
        reading.spawn(outcome(requested.join_next().await.unwrap().unwrap()));
    }
    drop(requested);
    assert_eq!(reading.join_all().await, vec![(0, String::new()); 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_large_ranges_share_the_response_memory_limit() {
    let server = start_within(LIMIT);
    write_megabytes(&server, KEYS).await;
    let neighbour = Neighbour::start(&server).await;
    let requested = twenty(&server, RANGE, framed(&everything())).await;
    neighbour.served(20).await;
    read_six(requested).await;
    assert!(peak(&server) < BOUND, "{} MiB", peak(&server) / MIB);
    let mut connection = Connection::open(&server, 1 << 30).await;
    assert_eq!(connection.call_to_end(RANGE, framed(&everything())).await.0, 0);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_write_and_range_over_everything_share_it_too() {
    let server = start_within(LIMIT);
    write_megabytes(&server, KEYS).await;
    let neighbour = Neighbour::start(&server).await;
    let written = PutRequest { key: "x".into(), ..Default::default() };
    let op = |request| RequestOp { request: Some(request) };
    let success = vec![op(Inner::RequestPut(written)), op(Inner::RequestRange(everything()))];
    let txn = TxnRequest { success, ..Default::default() };
    let requested = twenty(&server, TXN, framed(&txn)).await;
    neighbour.served(20).await;
    read_six(requested).await;
    assert!(peak(&server) < BOUND, "{} MiB", peak(&server) / MIB);
    // All twenty transactions were applied, even those whose response still waited.
    let mut session = Session::connect(&server.url()).await;
    let x = session.kv.range(RangeRequest { key: "x".into(), ..Default::default() }).await.unwrap();
    assert_eq!(x.into_inner().kvs[0].version, 20);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_got_one_by_one_and_never_read_leave_room_for_others() {
    let server = start_within(256);
    write_megabytes(&server, KEYS).await;
    let neighbour = Neighbour::start(&server).await;
    let get = framed(&RangeRequest { key: "k0007".into(), ..Default::default() });
    // Use eight connections in turn: each must release its memory when it closes.
    for _ in 0..8 {
        let mut raw = Raw::open(&server);
        // Request 1 GB in total, with windows that would let the server send it all at once.
        for number in 0..1_000_u32 {
            raw.call(2 * number + 1, RANGE, &get, true).unwrap();
        }
        neighbour.served(50).await;
        let mut other = Connection::open(&server, 4 << 20).await;
        assert_eq!(other.call_to_end(RANGE, get.clone()).await.0, 0);
        // Each thread that reads can hold a value of 1 MiB, if the machine is busy at that moment.
        let threads = std::fs::read_dir(format!("/proc/{}/task", server.process.pid())).unwrap();
        assert!(threads.count() < 200, "the reads have more threads than the memory has room for");
    }
    assert_within(&server, 256);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_gives_way_only_to_calls_that_wait() {
    let mut server = start_within(256);
    write_megabytes(&server, KEYS).await;
    let all = framed(&everything());
    let mut alone = Connection::open(&server, 64 << 10).await;
    let one = framed(&RangeRequest { key: "k0007".into(), ..Default::default() });
    let harmless = alone.call(RANGE, whole(one)).await.unwrap();
    // A proxy's connection loses only the stream of its stalled client.
    let mut shared = Connection::open(&server, 64 << 10).await;
    let stalled = shared.call(RANGE, whole(all.clone())).await.unwrap();
    assert_eq!(shared.call_to_end(RANGE, all.clone()).await.0, 0);
    assert!(stalled.collect().await.is_err());
    assert_reported(&mut server, REFUSED, "slow_reader");
    assert_eq!(outcome(harmless).await.0, 0);
    // Responses of one chunk are wholly queued in h2, so only closing the connection frees them.
    let mut session = Session::connect(&server.url()).await;
    session.kv.put(put_request("s", &"v".repeat(60_000))).await.unwrap();
    let get = framed(&RangeRequest { key: "s".into(), ..Default::default() });
    // The server may stop reading from such a client after 1,024 calls. Their responses leave room
    // for a range over all keys, and those of two clients do not.
    let mut frozen = [Raw::open(&server), Raw::open(&server)];
    for client in &mut frozen {
        (0..2_000).for_each(|number| client.call(2 * number + 1, RANGE, &get, true).unwrap());
    }
    let closed = || server.metric(&format!("{CLOSED}{{reason=\"slow_reader\"}}"));
    // A range that is admitted ahead of their calls does not have to wait.
    comes_true("a frozen client's connection to be closed", async || {
        assert_eq!(shared.call_to_end(RANGE, all.clone()).await.0, 0);
        (closed() > 0.0).then_some(())
    })
    .await;
    assert!(closed() <= 2.0, "a connection whose client reads was closed");
    for connection in [&mut alone, &mut shared] {
        assert_eq!(connection.call_to_end(RANGE, get.clone()).await.0, 0);
    }
}
