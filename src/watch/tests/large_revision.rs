//! Revisions that are too large to be held in memory.

use std::future::poll_fn;

use super::*;
use crate::limits::{LARGE_REVISION_BYTES, MAX_GROUP_WATCHERS, PAGE_BYTES, PAGE_EVENTS};
use crate::{Failure, Output};

/// The keys of the large revision: several pages under each of two prefixes.
const KEYS: usize = 3 * PAGE_EVENTS;

/// Revision 2 changes `a`, revision 3 is large, and revision 4 changes `a` and `b` again.
fn large_bench() -> Bench {
    let bench = bench(0);
    let keys: Vec<String> =
        (0..KEYS).map(|n| format!("{}{n:05}", if n < KEYS / 2 { "a" } else { "b" })).collect();
    let value = "v".repeat(LARGE_REVISION_BYTES / KEYS * 2);
    bench.store.put("a", "x");
    bench.store.commit(&keys.iter().map(|key| (&**key, Some(&*value))).collect::<Vec<_>>());
    bench.store.commit(&[("a", None), ("b", Some("x"))]);
    bench
}

fn stored(bench: &Bench, revision: usize) -> Vec<Event> {
    bench.store.state.lock().batches[revision - 2].events.clone()
}

async fn output(stream: &mut WatchStream) -> Output {
    let output = timeout(TIMEOUT, poll_fn(|context| stream.poll_output(context)));
    output.await.expect("no response came").expect("the stream ended").unwrap()
}

/// The remaining bytes of a response that has begun.
async fn continuation(stream: &mut WatchStream, rest: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while bytes.len() < rest {
        let Output::More(more) = output(stream).await else { panic!("not continued") };
        assert!(more.len() < 2 * PAGE_BYTES);
        bytes.extend_from_slice(&more);
    }
    assert_eq!(bytes.len(), rest);
    bytes
}

async fn watching(bench: &Bench, request: &WatchCreateRequest) -> WatchStream {
    let mut stream = bench.stream();
    stream.create(request);
    assert!(next(&mut stream).await.created);
    stream
}

#[tokio::test]
async fn the_chunks_of_a_large_revision_add_up_to_one_response() {
    let bench = large_bench();
    let mut stream = watching(&bench, &WatchCreateRequest { watch_id: 7, ..on("a", "c", 2) }).await;
    assert_eq!(events(&next(&mut stream).await), [event("a", 2)]);
    let Output::Encoded { response, events: first, rest } = output(&mut stream).await else {
        panic!("no start")
    };
    let mut bytes = [&response.encode_to_vec()[..], &first[..]].concat();
    bytes.extend(continuation(&mut stream, rest).await);
    assert_eq!((response.watch_id, revision(&response), response.fragment), (7, 4, false));
    assert!(bytes == WatchResponse { events: stored(&bench, 3), ..response }.encode_to_vec());
    assert_eq!(events(&next(&mut stream).await), [event("a", 4), event("b", 4)]);
    assert_eq!(bench.metric("etcd_debugging_mvcc_events_total"), (KEYS + 3).to_string());
}

#[tokio::test]
async fn a_large_revision_is_cut_into_the_same_fragments_as_in_memory() {
    let bench = large_bench();
    let request = WatchCreateRequest { fragment: true, ..on("a", "c", 3) };
    let mut stream = watching(&bench, &request).await;
    let whole = WatchResponse { events: stored(&bench, 3), ..crate::response::progress(4, 0) };
    for expected in crate::response::split(whole, 2 << 20) {
        assert!(next(&mut stream).await == expected);
    }
    assert_eq!(events(&next(&mut stream).await), [event("a", 4), event("b", 4)]);
}

#[tokio::test]
async fn each_watcher_gets_its_part_of_a_large_revision_while_another_does_not_read() {
    let bench = large_bench();
    let mut unread = bench.stream();
    let mut stream = bench.stream();
    unread.create(&on("a", "c", 3));
    let no_puts = WatchCreateRequest { filters: vec![0], ..on("a", "c", 3) };
    for request in [on("b", "c", 3), on("a00007", "", 3), on("a", "", 3), no_puts] {
        stream.create(&request);
    }
    let mut seen: [Vec<Vec<(String, i64)>>; 4] = Default::default();
    while seen.iter().map(Vec::len).sum::<usize>() < 5 {
        let response = next(&mut stream).await;
        if !response.created {
            seen[response.watch_id as usize].push(events(&response));
        }
    }
    let half: Vec<_> = (KEYS / 2..KEYS).map(|n| event(&format!("b{n:05}"), 3)).collect();
    assert!(seen[0] == [half, vec![event("b", 4)]]);
    assert_eq!(seen[1], [[event("a00007", 3)]]);
    assert_eq!(seen[2], [[event("a", 4)]]);
    assert_eq!(seen[3], [[event("a", 4)]]);
    assert!(next(&mut unread).await.created);
    assert_eq!(next(&mut unread).await.events.len(), KEYS);
}

#[tokio::test]
async fn previous_values_alone_can_make_a_revision_large() {
    let bench = bench(0);
    let keys: Vec<_> = (10..40).map(|n| format!("a{n}")).collect();
    let value = "v".repeat(200_000);
    for key in &keys {
        bench.store.put(key, &value);
    }
    let deleted = bench.store.commit(&keys.iter().map(|key| (&**key, None)).collect::<Vec<_>>());
    let request = WatchCreateRequest { prev_kv: true, ..on("a", "b", deleted) };
    let mut chunked = watching(&bench, &request).await;
    assert!(matches!(output(&mut chunked).await, Output::Encoded { rest: 1.., .. }));
    let response = next(&mut watching(&bench, &request).await).await;
    let previous = response.events.iter().map(|event| event.prev_kv.as_ref().unwrap());
    assert!(
        previous.map(|kv| (kv.mod_revision, kv.value.len())).eq((2..deleted).zip([200_000; 30]))
    );
}

#[tokio::test]
async fn a_revision_with_large_previous_values_is_read_again_only_where_they_are() {
    const OTHERS: usize = 2_000;
    let bench = bench(0);
    let value = "v".repeat(200_000);
    let mut keys: Vec<_> = (10..40).map(|n| format!("a{n}")).collect();
    for key in &keys {
        bench.store.put(key, &value);
    }
    keys.extend((0..OTHERS).map(|n| format!("b{n}")));
    let deleted = bench.store.commit(&keys.iter().map(|key| (&**key, None)).collect::<Vec<_>>());
    let after = bench.store.put("c", "x");
    let mut stream = bench.stream();
    stream.create(&WatchCreateRequest { prev_kv: true, ..on("a", "b", deleted) });
    stream.create(&on("c", "", deleted));
    let mut seen = Vec::new();
    while seen.len() < 31 {
        seen.extend(events(&next(&mut stream).await));
    }
    assert_eq!(seen.last(), Some(&event("c", after)));
    let scanned = bench.store.state.lock().scanned;
    assert!(scanned < 2 * OTHERS, "{scanned} changes were scanned");
}

#[tokio::test]
async fn all_watchers_share_one_scan_of_a_revision_that_was_never_in_memory() {
    const WATCHERS: usize = 3 * MAX_GROUP_WATCHERS;
    let bench = bench(0);
    let mut streams = Vec::new();
    for _ in 0..WATCHERS {
        streams.push(watching(&bench, &on("b", "", 0)).await);
    }
    let revision = bench.store.commit(&[("a", None), ("b", None)]);
    for stream in &mut streams {
        assert_eq!(events(&next(stream).await), [event("b", revision)]);
    }
    assert_eq!(bench.store.state.lock().history_reads, 1);
}

#[tokio::test]
async fn progress_is_reported_only_after_a_large_revision() {
    let bench = large_bench();
    let mut stream = watching(&bench, &on("a0", "a1", 3)).await;
    let Output::Encoded { rest, .. } = output(&mut stream).await else { panic!("no start") };
    stream.request_progress();
    continuation(&mut stream, rest).await;
    let last = bench.store.put("a0", "x");
    assert_eq!(events(&next(&mut stream).await), [event("a0", last)]);
    stream.request_progress();
    let progress = next(&mut stream).await;
    assert_eq!((progress.watch_id, revision(&progress)), (-1, last));
}

#[tokio::test]
async fn a_watcher_that_takes_the_slot_of_a_canceled_one_is_not_advanced_by_its_revision() {
    let bench = large_bench();
    let mut old = watching(&bench, &on("a", "c", 3)).await;
    let Output::Encoded { rest, .. } = output(&mut old).await else { panic!("no start") };
    old.cancel(0);
    let mut new = watching(&bench, &on("a", "c", 2)).await;
    continuation(&mut old, rest).await;
    assert!(next(&mut old).await.canceled);
    for count in [1, KEYS, 2] {
        assert_eq!(next(&mut new).await.events.len(), count);
    }
}

#[tokio::test]
async fn a_compaction_cancels_a_watcher_whose_large_revision_has_not_begun() {
    let bench = large_bench();
    let mut stream = bench.stream();
    stream.create(&on("a", "c", 3));
    // Catch-up serves this watcher after the first, whose revision is queued by then.
    let mut other = watching(&bench, &on("a00007", "", 3)).await;
    assert_eq!(events(&next(&mut other).await), [event("a00007", 3)]);
    bench.store.compact(4);
    assert!(next(&mut stream).await.created);
    let ended = next(&mut stream).await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, 4));
}

#[tokio::test]
async fn a_compaction_ends_a_stream_that_has_sent_a_part_of_a_revision() {
    for fragment in [false, true] {
        let bench = large_bench();
        let mut stream =
            watching(&bench, &WatchCreateRequest { fragment, ..on("a", "c", 3) }).await;
        output(&mut stream).await;
        bench.store.compact(4);
        let ended = timeout(TIMEOUT, poll_fn(|context| stream.poll_output(context))).await;
        assert_eq!(ended.unwrap().unwrap().err(), Some(Failure::Interrupted));
    }
}

#[tokio::test]
async fn a_response_whose_previous_values_are_compacted_midway_is_never_completed() {
    let bench = bench(0);
    let keys: Vec<_> = (10..40).map(|n| format!("a{n}")).collect();
    let value = "v".repeat(200_000);
    bench.store.commit(&keys.iter().map(|key| (&**key, Some(&*value))).collect::<Vec<_>>());
    bench.store.commit(&keys.iter().map(|key| (&**key, None)).collect::<Vec<_>>());
    let request = WatchCreateRequest { prev_kv: true, ..on("a", "b", 3) };
    let mut stream = watching(&bench, &request).await;
    assert!(matches!(output(&mut stream).await, Output::Encoded { rest: 1.., .. }));
    bench.store.compact(3);
    let failure = loop {
        match timeout(TIMEOUT, poll_fn(|context| stream.poll_output(context))).await.unwrap() {
            Some(Ok(output)) => assert!(matches!(output, Output::More(_))),
            ended => break ended.unwrap().unwrap_err(),
        }
    };
    assert_eq!(failure, Failure::Interrupted);
    let resumed = next(&mut watching(&bench, &request).await).await;
    assert!(resumed.events == stored(&bench, 3));
}
