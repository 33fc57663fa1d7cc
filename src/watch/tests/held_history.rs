//! Compactions of a real state machine while watchers have history left to read.

use super::install_snapshot::{Member, follow};
use super::*;
use crate::limits::MISSED_REVISIONS;
use etcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use etcd_proto::internal::request::Op;
use etcd_state::Maintenance;

impl Member {
    fn put(&mut self, key: String, bytes: usize) {
        let key = key.into();
        let value = vec![7; bytes].into();
        self.apply(Op::Put(PutRequest { key, value, ..PutRequest::default() }));
    }

    async fn open(&self, request: &WatchCreateRequest) -> WatchStream {
        let options = StreamOptions { fragment_bytes: 1 << 20, progress_interval: TIMEOUT };
        let mut stream = self.hub.stream(options);
        stream.create(request);
        assert!(next(&mut stream).await.created);
        stream
    }

    /// Lets the hub advance its hold, and the compaction run as far as it may.
    async fn maintain(&mut self) {
        tokio::time::sleep(Duration::from_millis(5)).await;
        while self.machine.maintain().unwrap() == Maintenance::More {}
    }

    async fn finish_compaction(&mut self) {
        let finished = async {
            while self.reader.is_compacting() {
                self.maintain().await;
            }
        };
        timeout(TIMEOUT, finished).await.expect("the compaction still waits");
    }
}

#[tokio::test]
async fn skipped_watchers_outlive_a_compaction_and_get_the_progress_they_requested() {
    let mut member = Member::start(0);
    let mut idle = member.open(&on("x", "", 0)).await;
    let mut affected = member.watch(0).await;
    member.write_to(10);
    member.compact(10);
    idle.request_progress();
    assert_eq!(next(&mut member.watch(9).await).await.compact_revision, 10);
    member.finish_compaction().await;
    follow(&mut affected, 2, 10).await;
    let progress = next(&mut idle).await;
    assert_eq!((progress.watch_id, revision(&progress)), (-1, 10));
}

#[tokio::test]
async fn a_large_revision_keeps_its_previous_values_while_it_is_sent() {
    const KEYS: usize = 12;
    for recent_bytes in [0, 16 << 20] {
        let mut member = Member::start(recent_bytes);
        (0..KEYS).for_each(|number| member.put(format!("k{number}"), 400_000));
        let request = WatchCreateRequest { prev_kv: true, fragment: true, ..on("k", "l", 0) };
        let mut stream = member.open(&request).await;
        let all = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
        member.apply(Op::DeleteRange(all));
        let start_revision = member.reader.revision();
        member.compact(start_revision);
        let mut late = member.open(&WatchCreateRequest { start_revision, ..request }).await;
        let bare = next(&mut late).await.events;
        assert!(bare.len() == KEYS && bare.iter().all(|event| event.prev_kv.is_none()));
        let mut seen = Vec::new();
        while seen.len() < KEYS {
            member.maintain().await;
            seen.extend(next(&mut stream).await.events);
        }
        assert!(seen.iter().all(|event| event.prev_kv.is_some()));
        assert!(futures::poll!(std::pin::pin!(stream.next())).is_pending());
        member.finish_compaction().await;
    }
}

#[tokio::test]
async fn a_compaction_waits_for_a_full_stream_only_as_long_as_etcd_would_buffer() {
    for (missed, is_kept) in [(MISSED_REVISIONS, true), (MISSED_REVISIONS + 9, false)] {
        let mut member = Member::start(16 << 20);
        let mut stream = member.watch(0).await;
        member.put("k2".into(), 5 << 20);
        let last = 2 + missed as i64;
        member.write_to(last);
        member.compact(last);
        member.maintain().await;
        if is_kept {
            follow(&mut stream, 2, last).await;
        }
        member.finish_compaction().await;
        if !is_kept {
            follow(&mut stream, 2, 2).await;
            assert_eq!(next(&mut stream).await.compact_revision, last);
        }
    }
}
