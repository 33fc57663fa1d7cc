//! The life of watchers on a stream: creation, events, progress, cancellation and its end.

use super::*;

#[tokio::test]
async fn a_watcher_is_created_and_then_sees_each_revision_in_one_response() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.create(&on("a", "b", 0));
    let created = next(&mut stream).await;
    assert!((created.created, created.watch_id, revision(&created)) == (true, 0, 1));
    bench.store.put("a1", "x");
    bench.store.put("z", "x");
    bench.store.commit(&[("a1", None), ("b", Some("x")), ("a2", Some("y"))]);
    let first = next(&mut stream).await;
    assert_eq!((events(&first), revision(&first)), (vec![event("a1", 2)], 2));
    let second = next(&mut stream).await;
    assert_eq!(events(&second), [event("a1", 4), event("a2", 4)]);
    assert_eq!(second.events[0].r#type, EventType::Delete as i32);
    assert_eq!(bench.metric("etcd_debugging_mvcc_events_total"), "3");
}

#[tokio::test]
async fn a_rejected_create_has_watch_id_minus_one_and_leaves_the_stream_usable() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.create(&WatchCreateRequest { watch_id: -5, ..on("a", "", 0) });
    stream.create(&WatchCreateRequest { watch_id: -5, ..on("b", "", 0) });
    stream.create(&on("b", "b", 0));
    stream.create(&on("", "", 0));
    assert_eq!(next(&mut stream).await.watch_id, -5);
    for reason in
        ["mvcc: duplicate watch ID provided on the WatchStream", "mvcc: watcher range is empty"]
    {
        let refused = next(&mut stream).await;
        assert_eq!((refused.watch_id, refused.created, refused.canceled), (-1, true, true));
        assert_eq!(refused.cancel_reason, reason);
    }
    assert_eq!(next(&mut stream).await.watch_id, 0);
    bench.store.put("a", "x");
    assert_eq!(events(&next(&mut stream).await), [event("a", 2)]);
}

#[tokio::test]
async fn a_canceled_id_is_silent_and_free_again() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.create(&on("a", "", 0));
    stream.cancel(7);
    stream.cancel(0);
    bench.store.put("a", "x");
    stream.create(&WatchCreateRequest { watch_id: 0, ..on("b", "", 0) });
    bench.store.put("b", "x");
    assert!(next(&mut stream).await.created);
    let canceled = next(&mut stream).await;
    assert!(canceled.canceled && canceled.cancel_reason.is_empty() && canceled.watch_id == 0);
    // Generated watch IDs keep counting up; only IDs chosen by the client are reused.
    let created = next(&mut stream).await;
    assert!((created.created, created.watch_id) == (true, 1));
    assert_eq!(events(&next(&mut stream).await), [event("b", 3)]);
}

#[tokio::test]
async fn the_past_is_replayed_from_history_and_joined_to_the_present() {
    let bench = bench(10);
    for _ in 0..2_500 {
        bench.store.put("a", "x");
        bench.store.put("other", "x");
    }
    let mut stream = bench.stream();
    stream.create(&on("a", "", 4));
    assert!(next(&mut stream).await.created);
    let mut seen = Vec::new();
    let mut sizes = Vec::new();
    while seen.last() != Some(&event("a", 5_000)) {
        let response = next(&mut stream).await;
        assert_eq!(revision(&response), 5_001);
        sizes.push(response.events.len());
        seen.extend(events(&response));
    }
    let expected: Vec<_> = (2..=2_500).map(|step| event("a", step * 2)).collect();
    assert_eq!(seen, expected);
    assert_eq!(sizes, [1_000, 1_000, 499]);
    bench.store.put("a", "y");
    assert_eq!(events(&next(&mut stream).await), [event("a", 5_002)]);
}

#[tokio::test]
async fn what_is_committed_when_a_watcher_is_created_comes_in_one_response() {
    let bench = bench(100);
    let mut stream = bench.stream();
    // No `await` follows these writes, so their events are not yet dispatched when the watcher is
    // created.
    for _ in 0..3 {
        bench.store.put("a", "x");
    }
    stream.create(&on("a", "", 2));
    assert!(next(&mut stream).await.created);
    let expected = [event("a", 2), event("a", 3), event("a", 4)];
    assert_eq!(events(&next(&mut stream).await), expected);
}

#[tokio::test]
async fn a_slow_stream_loses_nothing_and_holds_up_nobody() {
    let bench = bench(50);
    let mut slow = bench.stream();
    let mut quick = bench.stream();
    slow.create(&on("a", "", 0));
    quick.create(&on("a", "", 0));
    assert!(next(&mut quick).await.created);
    let total = QUEUED_RESPONSES as i64 * 3;
    for _ in 0..total {
        let revision = bench.store.put("a", "x");
        assert_eq!(events(&next(&mut quick).await), [event("a", revision)]);
    }
    assert_eq!(bench.metric("etcd_debugging_mvcc_slow_watcher_total"), "1");
    assert!(next(&mut slow).await.created);
    let mut seen = Vec::new();
    while seen.len() < total as usize {
        seen.extend(events(&next(&mut slow).await));
    }
    assert_eq!(seen, (2..2 + total).map(|revision| event("a", revision)).collect::<Vec<_>>());
    bench.store.put("a", "y");
    assert_eq!(events(&next(&mut slow).await), [event("a", total + 2)]);
    assert_eq!(bench.metric("etcd_debugging_mvcc_slow_watcher_total"), "0");
}

#[tokio::test]
async fn compaction_ends_a_watcher_that_needs_what_is_gone() {
    let bench = bench(0);
    for _ in 0..10 {
        bench.store.put("a", "x");
    }
    bench.store.compact(6);
    let mut stream = bench.stream();
    stream.create(&on("a", "", 5));
    stream.create(&on("a", "", 6));
    assert!(next(&mut stream).await.created);
    let ended = next(&mut stream).await;
    assert!(ended.canceled && ended.cancel_reason.is_empty());
    assert_eq!((ended.watch_id, ended.compact_revision, revision(&ended)), (0, 6, 0));
    assert!(next(&mut stream).await.created);
    assert_eq!(events(&next(&mut stream).await).first(), Some(&event("a", 6)));
    // The live watcher is synced; the one cancelled by compaction must not hold back progress.
    stream.request_progress();
    let progress = next(&mut stream).await;
    assert_eq!((progress.watch_id, revision(&progress)), (-1, 11));
    stream.cancel(0);
    stream.cancel(0);
    assert!(next(&mut stream).await.canceled);
    stream.request_progress();
    assert_eq!(next(&mut stream).await.watch_id, -1);
}

#[tokio::test]
async fn progress_is_sent_only_when_no_earlier_event_can_follow() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.request_progress();
    stream.create(&on("a", "", 50));
    stream.request_progress();
    stream.create(&on("a", "", 0));
    stream.cancel(0);
    bench.store.put("other", "x");
    stream.request_progress();
    assert_eq!(next(&mut stream).await.watch_id, 0);
    assert_eq!(next(&mut stream).await.watch_id, 1);
    assert!(next(&mut stream).await.canceled);
    let progress = next(&mut stream).await;
    assert_eq!((progress.watch_id, revision(&progress), progress.events.len()), (-1, 2, 0));
}

#[tokio::test]
async fn a_future_start_is_waited_for() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.create(&on("a", "", 4));
    assert!(next(&mut stream).await.created);
    for _ in 0..4 {
        bench.store.put("a", "x");
    }
    assert_eq!(events(&next(&mut stream).await), [event("a", 4)]);
    assert_eq!(events(&next(&mut stream).await), [event("a", 5)]);
}

#[tokio::test]
async fn idle_watchers_get_periodic_progress_notifications() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.create(&WatchCreateRequest { progress_notify: true, ..on("a", "", 0) });
    stream.create(&on("a", "", 0));
    assert!(next(&mut stream).await.created && next(&mut stream).await.created);
    bench.store.put("other", "x");
    for _ in 0..2 {
        let progress = next(&mut stream).await;
        assert_eq!((progress.watch_id, progress.events.len(), progress.created), (0, 0, false));
    }
}

#[tokio::test]
async fn filters_and_previous_values_are_honoured() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.create(&WatchCreateRequest { prev_kv: true, ..on("a", "", 0) });
    stream.create(&WatchCreateRequest { filters: vec![0], ..on("a", "", 0) });
    stream.create(&WatchCreateRequest { filters: vec![0, 1], ..on("a", "", 0) });
    for _ in 0..3 {
        assert!(next(&mut stream).await.created);
    }
    bench.store.put("a", "old");
    bench.store.put("a", "new");
    bench.store.commit(&[("a", None)]);
    let mut previous = Vec::new();
    let mut deletes = 0;
    while previous.len() < 3 || deletes < 1 {
        let response = next(&mut stream).await;
        match response.watch_id {
            0 => previous.push(response.events[0].prev_kv.clone().map(|kv| kv.value)),
            1 => deletes += response.events.len(),
            other => panic!("watcher {other} wants nothing"),
        }
    }
    assert_eq!(previous, [None, Some("old".into()), Some("new".into())]);
    assert_eq!(deletes, 1);
}

#[tokio::test]
async fn watchers_of_a_closed_stream_are_forgotten() {
    let bench = bench(100);
    let mut stream = bench.stream();
    for _ in 0..1_000 {
        stream.create(&on("a", "", 0));
        stream.create(&on("a", "z", 0));
    }
    assert_eq!(bench.metric("etcd_debugging_mvcc_watcher_total"), "2000");
    drop(stream);
    assert_eq!(bench.metric("etcd_debugging_mvcc_watcher_total"), "0");
    assert_eq!(bench.metric("etcd_debugging_mvcc_watch_stream_total"), "0");
    bench.store.put("a", "x");
}

#[tokio::test]
async fn streams_end_when_the_server_stops() {
    let bench = bench(100);
    let mut stream = bench.stream();
    stream.create(&on("a", "", 0));
    bench.supervisor.stop_token(Stage::Serving).stop();
    assert!(next(&mut stream).await.created);
    assert!(timeout(TIMEOUT, stream.next()).await.expect("the stream stays open").is_none());
    assert!(bench.stream().next().await.is_none());
}
