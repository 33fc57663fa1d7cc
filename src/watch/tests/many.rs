//! Catch-up with hundreds and thousands of watchers.

use super::*;

#[tokio::test]
async fn many_watchers_that_begin_in_the_past_share_reads_of_history() {
    let bench = bench(0);
    for _ in 0..20 {
        bench.store.put("a", "x");
    }
    let mut stream = bench.stream();
    for _ in 0..400 {
        stream.create(&on("b", "", 2));
    }
    stream.create(&on("a", "", 2));
    for _ in 0..401 {
        assert!(next(&mut stream).await.created);
    }
    assert_eq!(next(&mut stream).await.events.len(), 20);
    assert!(bench.store.state.lock().history_reads < 10);
}

#[tokio::test]
async fn a_long_replay_lets_others_run_and_loses_nothing() {
    const WATCHERS: usize = 100;
    let bench = bench(10_000);
    let mut stream = bench.stream();
    let first = bench.store.put("a", "x");
    for _ in 0..500 {
        bench.store.put("a", "x");
    }
    (0..WATCHERS).for_each(|_| stream.create(&on("a", "", first)));
    for _ in 0..WATCHERS {
        assert!(next(&mut stream).await.created);
    }
    // The replay takes a dozen steps. Writes and a watcher in a reused slot come between the first.
    let mut last = 0;
    for _ in 0..3 {
        tokio::task::yield_now().await;
        last = bench.store.put("a", "x");
    }
    assert_eq!(bench.metric("etcd_debugging_mvcc_slow_watcher_total"), WATCHERS.to_string());
    stream.cancel(0);
    stream.create(&on("a", "", last));
    let mut wanted = vec![first; WATCHERS + 1];
    wanted[0] = last + 1;
    wanted[WATCHERS] = last;
    while wanted.iter().any(|revision| *revision <= last) {
        let response = next(&mut stream).await;
        for (_, revision) in events(&response) {
            assert_eq!(revision, wanted[response.watch_id as usize]);
            wanted[response.watch_id as usize] += 1;
        }
    }
}

#[tokio::test]
async fn thousands_that_fall_behind_at_once_come_back_in_few_rounds() {
    const WATCHERS: usize = 4_000;
    let bench = bench(100_000);
    let watch_each = |stream: &mut WatchStream| {
        for number in 0..WATCHERS {
            let key = format!("{number:04}").into();
            stream.create(&WatchCreateRequest { key, ..WatchCreateRequest::default() });
        }
    };
    // A closed stream's watcher table slots are reused in reverse order. Catch-up must not depend
    // on watchers being ordered by the revision they miss.
    let mut first = bench.stream();
    watch_each(&mut first);
    drop(first);
    let mut stream = bench.stream();
    watch_each(&mut stream);
    for number in 0..WATCHERS {
        bench.store.put(&format!("{number:04}"), "x");
    }
    let mut seen = HashSet::new();
    while seen.len() < WATCHERS {
        let response = next(&mut stream).await;
        for event in events(&response) {
            assert!(seen.insert(event.clone()), "{event:?} came twice");
        }
    }
    let all_live = async {
        while bench.metric("etcd_debugging_mvcc_slow_watcher_total") != "0" {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, all_live).await.expect("somebody stays behind");
    let ring_reads = bench.store.state.lock().ring_reads;
    assert!(ring_reads < 100, "{ring_reads} reads of the ring");
}

#[tokio::test]
async fn watchers_of_different_prefixes_that_begin_apart_meet_and_share_the_rest() {
    const WATCHERS: i64 = 10;
    const REVISIONS: i64 = 30_000;
    let bench = bench(0);
    for revision in 2..REVISIONS {
        bench.store.put(&format!("{}/", revision % WATCHERS), "x");
    }
    let start = |id: i64| 2 + (WATCHERS - 1 - id) * 1_500;
    let mut stream = bench.stream();
    for id in 0..WATCHERS {
        let key = format!("{id}/").into();
        let range_end = format!("{id}0").into();
        stream.create(&WatchCreateRequest { key, range_end, ..on("", "", start(id)) });
    }
    let expected = |id| (start(id)..REVISIONS).filter(move |revision| revision % WATCHERS == id);
    let mut missing: Vec<_> = (0..WATCHERS).map(|id| expected(id).peekable()).collect();
    while missing.iter_mut().any(|revisions| revisions.peek().is_some()) {
        let response = next(&mut stream).await;
        for (_, revision) in events(&response) {
            assert_eq!(missing[response.watch_id as usize].next(), Some(revision));
        }
    }
    let scanned = bench.store.state.lock().scanned;
    assert!(scanned < 3 * REVISIONS as usize, "{scanned} changes were scanned");
}

#[tokio::test]
async fn watchers_of_any_range_and_options_get_from_history_what_they_get_from_memory() {
    const WATCHERS: usize = 40;
    let mut results = Vec::new();
    for ring in [1_000, 0] {
        let bench = bench(ring);
        let mut rng = fastrand::Rng::with_seed(7);
        let values = [None, Some("x".to_owned()), Some("y".repeat(300)), Some("z".repeat(90_000))];
        for _ in 0..60 {
            let keys = ["a", "b", "c", "d", "e"].into_iter();
            let change =
                |key| rng.bool().then(|| (key, values[rng.usize(..values.len())].as_deref()));
            bench.store.commit(&keys.filter_map(change).chain([("z", None)]).collect::<Vec<_>>());
        }
        let last = bench.store.commit(&[("c", None), ("c", Some("x"))]);
        let mut stream = bench.stream();
        for _ in 0..WATCHERS {
            let (key, end) = [("c", ""), ("a", "d"), ("b", "e"), ("c", "\0")][rng.usize(..4)];
            let filters = [vec![], vec![0], vec![1]][rng.usize(..3)].clone();
            let prev_kv = rng.bool();
            let fragment = rng.bool();
            let request = on(key, end, rng.i64(2..last));
            stream.create(&WatchCreateRequest { filters, prev_kv, fragment, ..request });
        }
        let mut seen = vec![Vec::new(); WATCHERS];
        let mut ended = 0;
        while ended < WATCHERS {
            let response = next(&mut stream).await;
            let is_last = events(&response).last().is_some_and(|(_, revision)| *revision == last);
            ended += usize::from(is_last && !response.fragment);
            seen[response.watch_id as usize].extend(response.events);
        }
        results.push(seen);
    }
    assert!(results[0] == results[1]);
}

/// Watches each of so many keys on one stream, and returns how often their deletion is scanned.
async fn scans_of_a_deletion(watchers: usize, is_past: bool) -> usize {
    let bench = bench(0);
    let keys: Vec<String> = (0..watchers).map(|number| format!("k{number}")).collect();
    let deletion: Vec<_> = keys.iter().map(|key| (&**key, None)).collect();
    let start = if is_past { bench.store.commit(&deletion) } else { 0 };
    let mut stream = bench.stream();
    for key in &keys {
        stream.create(&WatchCreateRequest { key: key.clone().into(), ..on("", "", start) });
    }
    for _ in 0..watchers {
        assert!(!next(&mut stream).await.canceled);
    }
    if !is_past {
        bench.store.commit(&deletion);
    }
    let mut served = HashSet::new();
    for _ in 0..watchers {
        let response = next(&mut stream).await;
        assert_eq!(events(&response), [event(&keys[response.watch_id as usize], 2)]);
        assert!(served.insert(response.watch_id));
    }
    bench.store.state.lock().history_reads
}

#[tokio::test]
async fn a_deletion_is_scanned_once_for_any_number_of_watchers_on_one_stream() {
    assert_eq!(scans_of_a_deletion(70_000, false).await, 1);
}

#[tokio::test]
async fn watchers_that_resume_before_a_large_deletion_share_its_second_scan() {
    assert_eq!(scans_of_a_deletion(17_000, true).await, 2);
}

#[tokio::test]
async fn many_watchers_get_previous_values_that_exceed_a_round_in_a_few_rounds() {
    const KEYS: usize = 300;
    let bench = bench(0);
    let value = "v".repeat(20_000);
    let keys: Vec<String> = (0..KEYS).map(|number| format!("k{number:03}")).collect();
    bench.store.commit(&keys.iter().map(|key| (&**key, Some(&*value))).collect::<Vec<_>>());
    let mut stream = bench.stream();
    let request = WatchCreateRequest { prev_kv: true, ..on("", "", 0) };
    for key in &keys {
        stream.create(&WatchCreateRequest { key: key.clone().into(), ..request.clone() });
    }
    // The first round ends within this watcher's events.
    stream.create(&WatchCreateRequest { prev_kv: true, ..on("k080", "k120", 0) });
    bench.store.commit(&keys.iter().map(|key| (&**key, None)).collect::<Vec<_>>());
    let mut served = HashSet::new();
    while served.len() <= KEYS {
        let response = next(&mut stream).await;
        if !response.created {
            let complete = response.events.iter().filter(|event| event.prev_kv.is_some()).count();
            assert_eq!(complete, if response.watch_id == KEYS as i64 { 40 } else { 1 });
            assert!(served.insert(response.watch_id));
        }
    }
    assert!(bench.store.state.lock().history_reads < 10);
}
