//! Tests of revocations that race with events and with new watchers.

use super::*;
use crate::is_forbidden;

#[tokio::test]
async fn a_write_after_a_revocation_reaches_only_the_other_watchers() {
    // With no ring, the events come from stored history.
    for ring in [0, 10] {
        let bench = bench(ring);
        let [mut alice, mut bob, mut unlimited] = [(); 3].map(|()| bench.stream());
        alice.set_user(Some("alice".into()));
        bob.set_user(Some("bob".into()));
        for stream in [&mut alice, &mut bob, &mut unlimited] {
            stream.create(&on("a", "", 0));
            assert!(next(stream).await.created);
        }
        bench.store.deny("alice");
        bench.store.put("a", "x");
        // This dispatches the write before the hub's task has seen the revocation.
        alice.request_progress();
        let last = next(&mut alice).await;
        assert!(is_forbidden(&last) && last.events.is_empty(), "{last:?}");
        for stream in [&mut bob, &mut unlimited] {
            assert_eq!(events(&next(stream).await), [event("a", 2)]);
        }
    }
}

#[tokio::test]
async fn a_watcher_that_was_admitted_before_a_revocation_is_not_created_after_it() {
    let bench = bench(10);
    let mut stream = bench.stream();
    stream.set_user(Some("alice".into()));
    bench.store.deny("alice");
    stream.create(&on("a", "", 0));
    let response = next(&mut stream).await;
    assert!(response.created && is_forbidden(&response), "{response:?}");
}
