//! Tests of deletions of users that race with events and with new watchers.

use super::*;

#[tokio::test]
async fn a_write_after_a_deletion_reaches_only_watchers_without_a_user() {
    // With no ring, the events come from stored history.
    for ring in [0, 10] {
        let bench = bench(ring);
        let mut named = bench.stream();
        let mut anonymous = bench.stream();
        named.set_user("alice".into());
        for stream in [&mut named, &mut anonymous] {
            stream.create(&on("a", "", 0));
            assert!(next(stream).await.created);
        }
        bench.store.delete_users();
        bench.store.put("a", "x");
        // This dispatches the write before the hub's task has seen the deletion.
        named.request_progress();
        let last = next(&mut named).await;
        assert!(last.canceled && last.events.is_empty(), "{last:?}");
        assert_eq!(events(&next(&mut anonymous).await), [event("a", 2)]);
    }
}

#[tokio::test]
async fn a_watcher_that_was_admitted_before_a_deletion_is_not_created_after_it() {
    let bench = bench(10);
    let mut stream = bench.stream();
    stream.set_user("alice".into());
    bench.store.delete_users();
    stream.create(&on("a", "", 0));
    let response = next(&mut stream).await;
    assert!(response.created && response.canceled, "{response:?}");
}
