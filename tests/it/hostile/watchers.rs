//! Floods of watch streams and watchers, and watch clients that do not read.

use bytes::{BufMut, Bytes, BytesMut};
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest};

use super::raw::Raw;
use super::{MIB, Neighbour, assert_within, framed, peak, start_large, start_within};
use crate::support::server::Kind;
use crate::support::session::{Session, WatchSession, put_request};

const WATCH: &str = "/etcdserverpb.Watch/Watch";

fn create(key: impl Into<Bytes>) -> WatchRequest {
    let request = WatchCreateRequest { key: key.into(), ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

/// Creates a watcher for each key; returns the cancel reasons of those that were refused.
async fn create_all(stream: &mut WatchSession, keys: impl Iterator<Item = Bytes>) -> Vec<String> {
    let mut refused = Vec::new();
    for key in keys {
        stream.send(create(key)).await;
        let response = stream.next().await;
        if response.canceled {
            refused.push(response.cancel_reason);
        }
    }
    refused
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_watchers_on_a_stream_and_a_thousand_streams_are_ordinary() {
    let server = start_large(&[]);
    let mut session = Session::connect(&server.url()).await;
    let mut crowd = session.watch();
    let keys = (0..10_000).map(|number| format!("crowd{number}").into());
    assert_eq!(create_all(&mut crowd, keys).await, Vec::<String>::new());
    let mut streams: Vec<_> = (0..1_000).map(|_| session.watch()).collect();
    for (number, stream) in streams.iter_mut().enumerate() {
        stream.send(create(format!("stream{number}"))).await;
        assert!(stream.next().await.created);
    }
    session.kv.put(put_request("crowd9999", "")).await.unwrap();
    assert_eq!(crowd.next().await.watch_id, 9_999);
    session.kv.put(put_request("stream999", "")).await.unwrap();
    assert_eq!(streams[999].next().await.events.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_are_refused_only_in_a_short_pool_and_the_refusal_says_what_holds_it() {
    let server = start_within(256);
    let neighbour = Neighbour::start(&server).await;
    let mut session = Session::connect(&server.url()).await;
    let mut refused = Vec::new();
    let mut streams: Vec<_> = (0..6).map(|_| session.watch()).collect();
    for stream in &mut streams {
        // 24 MiB of keys per stream.
        let keys = (0..400_u32).map(|number| {
            let mut key = BytesMut::zeroed(60 << 10);
            key.put_u32(number);
            key.freeze()
        });
        refused.extend(create_all(stream, keys).await);
    }
    assert!(!refused.is_empty(), "144 MiB of keys were taken");
    assert!(refused.len() < 1000, "only {} watchers were taken", 2400 - refused.len());
    for part in
        ["mvcc: the server is short of memory", "watchers and open calls hold", "--memory-limit"]
    {
        assert!(refused.iter().all(|reason| reason.contains(part)), "{}", refused[0]);
    }
    let held = server.metric("etcd_rs_client_memory_used_bytes{holder=\"watchers_and_calls\"}");
    assert!(held > server.metric("etcd_rs_client_memory_pool_bytes") / 2.0, "no alert would fire");
    let mut doctor = Kind::Ours.etcdctl(&server.url());
    let report = String::from_utf8(doctor.arg("doctor").output().unwrap().stdout).unwrap();
    assert!(report.contains("is nearly used up"), "{report}");
    assert_within(&server, 256);
    session.kv.put(put_request("own", &"v".repeat(MIB))).await.unwrap();
    // The connection has left a part to others.
    let mut other = Session::connect(&server.url()).await;
    let mut stream = other.watch();
    stream.send(create("mine")).await;
    assert!(!stream.next().await.canceled);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_bounded_per_connection() {
    let server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let mut raw = Raw::open(&server);
    let message = framed(&create("k"));
    let mut ids = (0..40_000_u32).map(|number| 2 * number + 1);
    const FEW: usize = 1024;
    let mut served = 0;
    for _ in 0..33 {
        ids.by_ref().take(FEW).for_each(|id| raw.call(id, WATCH, &message, false).unwrap());
        served += raw.count_messages(FEW);
    }
    assert_eq!(served, 32_768, "the others exceed the advertised limit");
    ids.for_each(|id| raw.call(id, WATCH, &message, false).unwrap());
    neighbour.served(20).await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 300 * MIB, "{} MiB", taken / MIB);
    neighbour.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_nobody_reads_are_bounded_and_hold_up_no_other_watcher() {
    let server = start_large(&[]);
    let before = peak(&server);
    let mut raw = Raw::open(&server);
    for number in 0..100_u32 {
        raw.call(2 * number + 1, WATCH, &framed(&create("k")), false).unwrap();
    }
    let mut session = Session::connect(&server.url()).await;
    let mut honest = session.watch();
    honest.send(create("k")).await;
    assert!(honest.next().await.created);
    // Without a limit each stream would buffer 200 MiB, 20 GB in total.
    let value = "v".repeat(MIB);
    for _ in 0..200 {
        session.kv.put(put_request("k", &value)).await.unwrap();
        assert_eq!(honest.next().await.events.len(), 1);
    }
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 700 * MIB, "{} MiB", taken / MIB);
}
