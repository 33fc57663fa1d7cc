//! More honest load than fits into memory at once: it waits, and nothing is refused.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use etcd::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd::proto::etcdserverpb::{AuthenticateRequest, PutRequest, RangeRequest, TxnRequest};
use futures::future::join_all;

use super::raw::Raw;
use super::{
    Connection, MIB, assert_no_refusal, framed, outcome, peak, start_large, start_within, whole,
};
use crate::support::cluster::production::APPLICATION;
use crate::support::cluster::requests::{one, prefix, put_op, rpc};
use crate::support::cluster::{Cluster, Plan};
use crate::support::server::{ALONE, Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::LIMIT;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";

/// A large put that fails when it is validated, and so does not wait for the disk.
fn put_without_key() -> PutRequest {
    put_request("", &"v".repeat(MIB))
}

#[tokio::test(flavor = "multi_thread")]
async fn large_puts_on_one_connection_wait_in_bounded_memory() {
    let server = start_large(&["--election-timeout=10000"]);
    let connection = Connection::open(&server, 64 << 10).await;
    let at_once = async |count, request| {
        let body = framed(&request);
        let call = async |_| connection.clone().call_to_end(PUT, body.clone()).await;
        join_all((0..count).map(call)).await
    };
    let before = peak(&server);
    for (_, reason) in at_once(600, put_without_key()).await {
        assert_eq!(reason, "etcdserver: key is not provided");
    }
    let taken = peak(&server).saturating_sub(before) / MIB;
    assert!(taken < 192, "{taken} MiB");
    assert_eq!(
        at_once(150, put_request("k", &"v".repeat(MIB))).await,
        vec![(0, String::new()); 150]
    );
    assert_no_refusal(server.address());
}

#[tokio::test(flavor = "multi_thread")]
async fn bursts_of_logins_requests_and_reads_are_served_in_production() {
    let cluster = Cluster::start(Plan::production().paced(100, 5_000)).await;
    let member = cluster.follower().await;
    let client = cluster.client(member);
    let login = AuthenticateRequest {
        name: APPLICATION.name.into(),
        password: APPLICATION.password.into(),
    };
    let log_in = async |_| client.auth().authenticate(login.clone()).await.unwrap();
    join_all((0..300).map(log_in)).await;
    for number in 0..6 {
        rpc(client.kv().put(put_request(&format!("k/{number}"), &"v".repeat(MIB)))).await.unwrap();
    }
    let invalid = put_without_key();
    let write = async |_| {
        let refusal = client.kv().put(invalid.clone()).await.unwrap_err();
        assert_eq!(refusal.message(), "etcdserver: key is not provided");
    };
    let read = async |request| client.kv().range(request).await.unwrap().into_inner().kvs.len();
    let (_, lists, gets) = tokio::join!(
        join_all((0..150).map(write)),
        join_all((0..120).map(|_| read(prefix("k/")))),
        join_all((0..150).map(|_| read(one("k/0")))),
    );
    assert_eq!((lists, gets), (vec![6; 120], vec![1; 150]));
    assert_no_refusal(&cluster.members[member].http_address());
}

#[tokio::test(flavor = "multi_thread")]
async fn small_reads_do_not_queue_behind_large_ones() {
    let server = start_within(256);
    let mut session = Session::connect(&server.url()).await;
    let value = "v".repeat(10_000);
    for batch in 0..100 {
        let success =
            (0..100).map(|key| put_op(&format!("k/{batch:02}/{key:02}"), &value)).collect();
        session.kv.txn(TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    let mut slow = Connection::open(&server, 64 << 10).await;
    let unread = slow.call(RANGE, whole(framed(&prefix("k/")))).await.unwrap();
    let mut same = slow.clone();
    let queued = tokio::spawn(async move { same.call_to_end(RANGE, framed(&prefix("k/"))).await });
    let newest = RangeRequest {
        sort_target: SortTarget::Mod.into(),
        sort_order: SortOrder::Descend.into(),
        limit: 1,
        ..prefix("k/")
    };
    let keys = RangeRequest { keys_only: true, ..prefix("k/") };
    for request in [&newest, &keys, &prefix("k/07/")] {
        assert_eq!(slow.call_to_end(RANGE, framed(request)).await.0, 0);
    }
    let found = session.kv.range(newest).await.unwrap().into_inner();
    assert_eq!((&*found.kvs[0].key, found.count, found.more), (&b"k/99/00"[..], 10_000, true));
    assert!(!queued.is_finished(), "two such lists do not fit in memory");
    assert_eq!((outcome(unread).await.0, queued.await.unwrap().0), (0, 0));
    assert_no_refusal(server.address());
}

#[test]
fn listeners_share_the_open_files_and_metrics_keep_a_reserve() {
    let home = tempfile::tempdir().unwrap();
    let daemon = Kind::Ours.daemon(home.path(), "http", ALONE);
    let mut command = Command::new("sh");
    command.current_dir(home.path()).env_clear().args([
        "-c",
        r#"ulimit -n 512 && exec "$@""#,
        "sh",
    ]);
    command.arg(daemon.get_program()).args(daemon.get_args()).args([
        "--listen-client-urls=http://127.0.0.1:0,http://127.0.0.2:0",
        "--listen-metrics-urls=unix://metrics:0",
    ]);
    let mut server = Server::launch(home, "http", command);
    let served = |_| {
        let mut client = Raw::open(&server);
        client.call(1, RANGE, &framed(&one("k")), true).unwrap();
        assert_eq!(client.count_messages(1), 1);
        client
    };
    let _open: Vec<Raw> = (0..348).map(served).collect();
    let extra = TcpStream::connect(server.address()).unwrap();
    let client = extra.local_addr().unwrap().to_string();
    server.process.wait_line("the client, the limit and the remedy", |line| {
        [&client, "the limit is 348", "LimitNOFILE"]
            .iter()
            .all(|it| line.contains(it))
            .then_some(())
    });
    let mut metrics = UnixStream::connect(server.home().join("metrics:0")).unwrap();
    metrics.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let text = std::io::read_to_string(metrics).unwrap();
    assert!(text.contains("connections_closed_total{reason=\"connections\"} 1\n"), "{text}");
}

#[test]
fn a_json_put_waits_for_memory_and_is_dropped_if_its_client_leaves() {
    let server = start_large(&[]);
    let announce_large_puts = |_| {
        let mut raw = Raw::open(&server);
        for stream in (1..64).step_by(2) {
            raw.call(stream, PUT, &[0, 0, 0x10, 0, 0], false).unwrap();
        }
        raw.call(65, RANGE, &framed(&one("k")), true).unwrap();
        assert_eq!(raw.count_messages(1), 1);
        raw
    };
    let all_memory: Vec<Raw> = (0..8).map(announce_large_puts).collect();
    let body = format!(r#"{{"key":"aw==","value":"{}"}}"#, "A".repeat(270_000));
    let head = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    let [mut gone, mut staying] = [(); 2].map(|()| TcpStream::connect(server.address()).unwrap());
    for client in [&mut gone, &mut staying] {
        client.write_all(format!("{head}{body}").as_bytes()).unwrap();
    }
    gone.shutdown(Shutdown::Write).unwrap();
    staying.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert!(staying.peek(&mut [0]).is_err(), "it has not waited");
    staying.set_read_timeout(Some(LIMIT)).unwrap();
    drop(all_memory);
    assert_eq!(std::io::read_to_string(gone).unwrap_or_default(), "");
    assert!(std::io::read_to_string(staying).unwrap().contains(r#""revision":"2""#));
}
