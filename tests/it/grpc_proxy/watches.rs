//! Watch coalescing in the proxy.

use etcd::client::Client;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    CompactionRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
};

use crate::support::cluster::address;
use crate::support::cluster::requests::try_get;
use crate::support::http;
use crate::support::proxy::{Proxy, client};
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::comes_true;

fn all(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

async fn watching(client: &Client, request: WatchCreateRequest) -> WatchSession {
    let mut watch = WatchSession::over(client);
    watch.send(opening(request)).await;
    let created = watch.next().await;
    assert!(created.created && !created.canceled, "{created:?}");
    watch
}

/// The values of the next `count` events.
async fn values(watch: &mut WatchSession, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    while values.len() < count {
        for event in watch.next().await.events {
            let value = event.kv.unwrap().value;
            values.push(String::from_utf8(value.to_vec()).unwrap());
        }
    }
    values
}

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

async fn write(client: &Client, range: std::ops::Range<usize>) -> i64 {
    let mut revision = 0;
    for value in numbers(range) {
        let written = client.kv().put(put_request("k/x", &value)).await.unwrap().into_inner();
        revision = written.header.unwrap().revision;
    }
    revision
}

fn watchers(server: &Server) -> Option<f64> {
    let metrics = http::request(server.address(), "GET", "/metrics").body;
    let line = metrics.lines().find_map(|it| it.strip_prefix("etcd_debugging_mvcc_watcher_total "));
    line?.trim().parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_watchers_cost_the_cluster_one() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        let client = proxy.client().await;
        let mut watches = Vec::new();
        for _ in 0..100 {
            let mut watch = WatchSession::over(&client);
            for watch_ids in [1..=50, 51..=100] {
                for watch_id in watch_ids.clone() {
                    watch.send(opening(WatchCreateRequest { watch_id, ..all(0) })).await;
                }
                for watch_id in watch_ids {
                    let created = watch.next().await;
                    assert!(created.created && created.watch_id == watch_id, "{created:?}");
                }
            }
            watches.push(watch);
        }
        comes_true("one watcher", async || (watchers(&server) == Some(1.0)).then_some(())).await;
        write(&client, 0..3).await;
        for watch in &mut watches {
            let mut versions_by_id = vec![Vec::new(); 100];
            while versions_by_id.iter().any(|versions_by_id| versions_by_id.len() < 3) {
                let response = watch.next().await;
                let revisions =
                    response.events.iter().map(|event| event.kv.as_ref().unwrap().version);
                versions_by_id[usize::try_from(response.watch_id).unwrap() - 1].extend(revisions);
            }
            assert!(
                versions_by_id.iter().all(|versions_by_id| *versions_by_id == [1, 2, 3]),
                "{versions_by_id:?}"
            );
        }
        drop(watches);
        comes_true("no watcher", async || (watchers(&server) == Some(0.0)).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_watchers_get_every_event_exactly_once() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        let client = proxy.client().await;
        let first = write(&client, 0..100).await - 99;
        let mut early = watching(&client, all(0)).await;
        let mut late = Vec::new();
        for start in 0..100 {
            let request = all(first + start);
            late.push((usize::try_from(start).unwrap(), watching(&client, request).await));
        }
        write(&client, 100..110).await;
        assert_eq!(values(&mut early, 10).await, numbers(100..110));
        for (start, watch) in &mut late {
            assert_eq!(values(watch, 110 - *start).await, numbers(*start..110));
        }
        comes_true("one watcher", async || (watchers(&server) == Some(1.0)).then_some(())).await;
        write(&client, 110..111).await;
        for (_, watch) in &mut late {
            assert_eq!(values(watch, 1).await, ["110"]);
        }
        // A watch that starts at a future revision.
        let next = write(&client, 0..1).await;
        let mut later = watching(&client, all(next + 3)).await;
        write(&client, 1..5).await;
        assert_eq!(values(&mut later, 2).await, ["3", "4"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_late_watchers_than_catch_up_slots_all_get_their_events() {
    const LATE: usize = 1_500;
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        let client = proxy.client().await;
        let first = write(&client, 0..2).await - 1;
        let mut watch = watching(&client, all(0)).await;
        for watch_id in 1..=LATE as i64 {
            watch.send(opening(WatchCreateRequest { watch_id, ..all(first) })).await;
        }
        let mut versions_by_id = vec![Vec::new(); LATE];
        while versions_by_id.iter().any(|versions_by_id| versions_by_id.len() < 2) {
            let response = watch.next().await;
            let versions = response.events.iter().map(|event| event.kv.as_ref().unwrap().version);
            versions_by_id[usize::try_from(response.watch_id).unwrap() - 1].extend(versions);
        }
        assert!(
            versions_by_id.iter().all(|versions_by_id| *versions_by_id == [1, 2]),
            "{versions_by_id:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_watcher_loses_no_event_and_delays_no_other() {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::before(&server);
    let writer = client(server.address()).await;
    let slow = proxy.client().await;
    let mut fast = watching(&proxy.client().await, all(0)).await;
    let mut silent = Vec::new();
    for _ in 0..5 {
        silent.push(watching(&slow, all(0)).await);
    }
    let large = "x".repeat(100 << 10);
    for number in 0..600 {
        let value = format!("{number} {large}");
        writer.kv().put(put_request("k/x", &value)).await.unwrap();
        assert!(values(&mut fast, 1).await[0].starts_with(&format!("{number} ")));
    }
    // One response may hold several events.
    for watch in &mut silent {
        let response = values(watch, 600).await;
        assert_eq!(response.len(), 600);
        for (number, value) in response.iter().enumerate() {
            assert!(value.starts_with(&format!("{number} ")), "{number}: {}", &value[..10]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_outlives_its_member() {
    let own = format!("--listen-client-urls=http://{}", address::reserve());
    let mut server = Server::start_with(&Kind::Ours, "http", &[&own]);
    let proxy = Proxy::before(&server);
    let client = proxy.client().await;
    let mut watch = watching(&client, all(0)).await;
    write(&client, 0..2).await;
    assert_eq!(values(&mut watch, 2).await, ["0", "1"]);
    server.restart();
    // The proxy repeats no write that meets the old connection.
    comes_true("a new connection", async || try_get(&client, "k/x").await.ok()).await;
    write(&client, 2..4).await;
    assert_eq!(values(&mut watch, 2).await, ["2", "3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancellations_compactions_and_progress_reach_the_client() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        let client = proxy.client().await;
        let revision = write(&client, 0..5).await;
        let compact = CompactionRequest { revision, physical: true };
        client.kv().compact(compact).await.unwrap();
        let mut watch = watching(&client, all(2)).await;
        let response = watch.next().await;
        assert!(response.canceled && response.compact_revision == revision, "{response:?}");
        let wrap = |union| WatchRequest { request_union: Some(union) };
        watch.send(opening(WatchCreateRequest { watch_id: 7, ..all(0) })).await;
        assert!(watch.next().await.created);
        let revision = write(&client, 5..6).await;
        watch.send(wrap(RequestUnion::ProgressRequest(WatchProgressRequest {}))).await;
        assert_eq!(values(&mut watch, 1).await, ["5"]);
        let response = watch.next().await;
        assert_eq!(
            (response.watch_id, response.header.unwrap().revision),
            (-1, revision),
            "{response:?}"
        );
        watch.send(wrap(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 7 }))).await;
        let response = watch.next().await;
        assert!(response.canceled && response.watch_id == 7 && !response.created, "{response:?}");
        for (request, reason) in [(
            WatchCreateRequest { range_end: "a".into(), ..all(0) },
            "mvcc: watcher range is empty",
        )] {
            watch.send(opening(request)).await;
            let response = watch.next().await;
            assert!(
                response.created && response.canceled && response.cancel_reason == reason,
                "{response:?}"
            );
        }
    }
}
