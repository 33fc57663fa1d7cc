//! Tests of event dispatch during and after periods without watch streams.

use super::*;

#[tokio::test]
async fn the_hub_reads_no_events_while_there_are_no_streams() {
    let bench = bench(10);
    for _ in 0..20 {
        bench.store.put("a", "x");
        tokio::task::yield_now().await;
    }
    assert_eq!(bench.store.state.lock().ring_reads, 0);
    let mut stream = bench.stream();
    stream.create(&on("a", "", 0));
    assert!(next(&mut stream).await.created);
    assert_eq!(bench.store.state.lock().history_reads, 0, "nothing is left to catch up");
    bench.store.put("a", "y");
    assert_eq!(events(&next(&mut stream).await), [event("a", 22)]);
}

#[tokio::test]
async fn a_watcher_gets_past_events_from_a_period_without_streams() {
    let bench = bench(10);
    let mut stream = bench.stream();
    stream.create(&on("a", "", 0));
    assert!(next(&mut stream).await.created);
    drop(stream);
    for _ in 0..20 {
        bench.store.put("a", "x");
        tokio::task::yield_now().await;
    }
    let mut stream = bench.stream();
    stream.create(&on("a", "", 20));
    assert!(next(&mut stream).await.created);
    assert_eq!(events(&next(&mut stream).await), [event("a", 20), event("a", 21)]);
    bench.store.put("a", "y");
    assert_eq!(events(&next(&mut stream).await), [event("a", 22)]);
}
