//! Catch-up of unsynced watchers.

use std::collections::HashSet;

use super::{bench, event, events, next, on};
use crate::limits::REPLAYED_BYTES;
use etcd_proto::etcdserverpb::WatchCreateRequest;

#[tokio::test]
async fn many_watchers_of_a_stream_that_nobody_reads_hold_up_no_other() {
    let bench = bench(100);
    let mut unread = bench.stream();
    for _ in 0..10_000 {
        unread.create(&on("a", "", 0));
    }
    bench.store.put("a", "x");
    let mut stream = bench.stream();
    stream.create(&on("a", "", 2));
    assert!(next(&mut stream).await.created);
    assert_eq!(events(&next(&mut stream).await), [event("a", 2)]);
}

#[tokio::test]
async fn what_is_being_published_when_the_first_stream_opens_is_not_missed() {
    let bench = bench(100);
    bench.store.put("a", "x");
    let revision = bench.store.commit_unpublished(&[("a", Some("y"))]);
    let mut stream = bench.stream();
    stream.create(&on("a", "", 2));
    assert!(next(&mut stream).await.created);
    assert_eq!(events(&next(&mut stream).await), [event("a", 2)]);
    bench.store.publish(revision);
    assert_eq!(events(&next(&mut stream).await), [event("a", revision)]);
}

#[tokio::test]
async fn large_previous_values_come_in_several_responses() {
    const KEYS: usize = 40;
    let value = "v".repeat(200_000);
    for ring in [100, 0] {
        let bench = bench(ring);
        let keys: Vec<String> = (10..10 + KEYS).map(|number| format!("a{number}")).collect();
        for key in &keys {
            bench.store.put(key, &value);
        }
        for key in &keys {
            bench.store.commit(&[(key.as_str(), None)]);
        }
        let mut stream = bench.stream();
        let first = 2 + KEYS as i64;
        stream.create(&WatchCreateRequest { prev_kv: true, ..on("a", "b", first) });
        assert!(next(&mut stream).await.created);
        let mut seen = Vec::new();
        while seen.len() < KEYS {
            let response = next(&mut stream).await;
            let previous = response.events.iter().map(|event| event.prev_kv.as_ref().unwrap());
            let bytes: usize = previous.map(|kv| kv.value.len()).sum();
            assert!(bytes < REPLAYED_BYTES + 2 * value.len(), "{bytes} bytes at once");
            seen.extend(events(&response));
        }
        let expected = keys.iter().zip(first..).map(|(key, revision)| event(key, revision));
        assert_eq!(seen, expected.collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn progress_notifications_reach_more_watchers_than_the_queue_holds() {
    const WATCHERS: usize = 1_100;
    let bench = bench(100);
    let mut stream = bench.stream();
    for _ in 0..WATCHERS {
        stream.create(&WatchCreateRequest { progress_notify: true, ..on("a", "", 0) });
    }
    let mut notified = HashSet::new();
    for _ in 0..10 * WATCHERS {
        let response = next(&mut stream).await;
        if !response.created && notified.insert(response.watch_id) && notified.len() == WATCHERS {
            return;
        }
    }
    panic!("only {} of {WATCHERS} were notified", notified.len());
}
