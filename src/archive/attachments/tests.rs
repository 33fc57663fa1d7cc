//! Which version of the attachments is written, read and kept.

use super::*;
use crate::names::SnapshotName;

const FIRST: TimelineId = TimelineId { began: Time(5000), cluster: 1, nonce: 0 };
/// It follows the first, on a machine whose clock is behind.
const SECOND: TimelineId = TimelineId { began: Time(1000), ..FIRST };

async fn archive() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path().to_str().unwrap()).unwrap();
    store.create().await.unwrap();
    store.put(&first_snapshot(), "data".into()).await.unwrap();
    (dir, store)
}

fn first_snapshot() -> String {
    SnapshotName { revision: 1, time: FIRST.began, is_encrypted: false }.path(FIRST)
}

async fn write(store: &Store, timeline: TimelineId, trust: Option<&str>) -> u64 {
    let json = Attachments { trust: trust.map(str::to_owned), policy: None }.to_json();
    save(store, &Recipients::default(), timeline, timeline.began, &json).await.unwrap()
}

async fn read(store: &Store, prefix: Option<&str>) -> Result<Option<String>, ArchiveError> {
    Ok(newest(store, &Identities::default(), prefix).await?.attachments.trust)
}

async fn kept(store: &Store, cutoff: i64, discarded: Option<TimelineId>) -> Vec<u64> {
    prune(store, Time(cutoff), discarded).await.unwrap();
    list(store).await.unwrap().iter().map(|name| name.sequence).collect()
}

#[tokio::test]
async fn only_changes_are_written_and_only_the_last_is_read() {
    let (_dir, store) = archive().await;
    for (timeline, trust, sequence) in [
        (FIRST, None, 0),
        (FIRST, Some("a"), 1),
        (FIRST, Some("a"), 1),
        (FIRST, None, 2),
        (FIRST, Some("a"), 3),
        (SECOND, Some("a"), 4),
        (SECOND, Some("b"), 5),
    ] {
        assert_eq!(write(&store, timeline, trust).await, sequence);
        assert_eq!(read(&store, None).await.unwrap().as_deref(), trust);
    }
    assert_eq!(read(&store, Some(&FIRST.to_string())).await.unwrap().as_deref(), Some("a"));
    let last = list(&store).await.unwrap().pop().unwrap();
    store.put(&last.path(), "damage".into()).await.unwrap();
    assert!(matches!(read(&store, None).await, Err(ArchiveError::Damaged { .. })));
}

#[tokio::test]
async fn retention_keeps_the_newest_version_and_the_last_of_each_restorable_timeline() {
    let (_dir, store) = archive().await;
    for (timeline, trust) in [(FIRST, "a"), (FIRST, "b"), (SECOND, "c"), (SECOND, "d")] {
        write(&store, timeline, Some(trust)).await;
    }
    assert_eq!(kept(&store, 0, None).await, [1, 2, 3, 4]);
    assert_eq!(kept(&store, i64::MAX, None).await, [2, 4]);
    store.delete(&[first_snapshot()]).await.unwrap();
    assert_eq!(kept(&store, i64::MAX, None).await, [4]);
    assert_eq!(kept(&store, 0, Some(SECOND)).await.len(), 0);
}

#[test]
fn a_version_that_may_have_a_successor_comes_with_a_warning() {
    let text = "0000000002-19700101T000000.000Z-00000000000000ff.json.zst.age";
    let name = AttachmentsName::parse(FIRST, text).unwrap();
    assert_eq!(name.path(), format!("{FIRST}/attachments/{text}"));
    for (case, attachments, compared, written, warns) in [
        ("compared just now", 2, 95_000, 100_000, false),
        ("written after the heartbeat", 1, 0, 0, false),
        ("a member that does not tell", 2, 5000, 100_000, true),
        ("a heartbeat without attachments", 0, 0, 100_000, true),
        ("a deleted successor", 3, 1000, 1000, true),
    ] {
        let heartbeat = Heartbeat {
            attachments,
            attachments_time: Time(compared),
            time: Time(written),
            ..Heartbeat::default()
        };
        assert_eq!(warning(&name, &heartbeat).is_some(), warns, "{case}");
    }
}
