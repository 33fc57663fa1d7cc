//! Objects that are missing, cut off or damaged. A restore gives the right data or none.

use std::fs;
use std::path::Path;

use super::harness::state::History;
use super::harness::{Archive, assert_mentions, endpoints, file_name, single, write};

/// Archives three groups of revisions, each in change objects of its own, and returns the history
/// after each.
async fn three_groups(archive: &Archive, flags: &[&str]) -> [History; 3] {
    let cluster = single().await;
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), flags);
    let mut group = async |label| {
        agent.wait_revision(write(&client, label, 3).await);
        History::of(&client).await
    };
    let histories = [group("first").await, group("second").await, group("third").await];
    agent.stop();
    histories
}

pub(super) fn cut_off(object: &Path) {
    let bytes = fs::read(object).unwrap();
    fs::write(object, &bytes[..bytes.len() - 2]).unwrap();
}

fn empty(object: &Path) {
    fs::write(object, "").unwrap();
}

/// Flips a bit near the end, which is past the header of an encrypted object.
pub(super) fn flip_bit(object: &Path) {
    let mut bytes = fs::read(object).unwrap();
    let at = bytes.len() - 3;
    bytes[at] ^= 4;
    fs::write(object, bytes).unwrap();
}

fn to_revision(history: &History) -> String {
    format!("--to-revision={}", history.revision)
}

async fn damaged_objects_are_named(archive: &Archive, agent_flags: &[&str], flags: &[&str]) {
    let [first, second, third] = three_groups(archive, agent_flags).await;
    let verify = [&["verify"], flags].concat();
    archive.succeeds(&verify);
    for object in [archive.segment_of(second.revision), archive.objects("/snapshots/").remove(0)] {
        let intact = fs::read(&object).unwrap();
        for damage in [cut_off, empty, flip_bit] {
            damage(&object);
            let named = [file_name(&object), "damaged"];
            assert_mentions(
                &archive.refuses_restore(&[&[&*to_revision(&third)], flags].concat()),
                &named,
            );
            assert_mentions(&archive.fails(&verify), &named);
            fs::write(&object, &intact).unwrap();
        }
    }
    flip_bit(&archive.segment_of(third.revision));
    archive.refuses_restore(flags);
    archive.assert_restores(&first, flags).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_object_is_named_and_never_restored() {
    damaged_objects_are_named(&Archive::new(), &[], &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_encrypted_object_is_named_and_never_restored() {
    let archive = Archive::new();
    let key = archive.keygen("archive.key");
    damaged_objects_are_named(&archive, &["--encrypt-to", &key], &["--identity=archive.key"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_object_is_a_gap_that_every_command_shows() {
    let intact = Archive::new();
    let [first, second, third] = three_groups(&intact, &[]).await;

    let archive = intact.copy();
    fs::remove_file(archive.segment_of(first.revision + 1)).unwrap();
    assert_eq!(archive.spans(), [(1, first.revision)]);
    assert_mentions(&archive.succeeds(&["list"]), &["missing"]);
    assert_mentions(&archive.fails(&["verify"]), &["missing"]);
    assert_mentions(&archive.refuses_restore(&[&to_revision(&second)]), &["missing"]);
    assert_mentions(&archive.refuses_restore(&[]), &["missing"]);
    archive.assert_restores(&first, &[]).await;

    // Only the heartbeat shows that the newest objects are gone.
    let archive = intact.copy();
    let from = archive.segment_of(second.revision + 1);
    let newest = archive.objects("/changes/").into_iter().filter(|object| *object >= from);
    newest.for_each(|object| fs::remove_file(object).unwrap());
    assert_mentions(&archive.succeeds(&["list"]), &["missing"]);
    assert_mentions(&archive.fails(&["verify"]), &["missing"]);
    assert_mentions(&archive.refuses_restore(&[]), &["missing", &third.revision.to_string()]);
    archive.assert_restores(&second, &[]).await;

    let archive = intact.copy();
    fs::remove_file(archive.objects("/snapshots/").remove(0)).unwrap();
    assert_eq!(archive.spans(), []);
    assert_mentions(&archive.refuses_restore(&[]), &["snapshot"]);
    archive.fails(&["verify"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_intact_object_under_another_name_is_noticed() {
    let archive = Archive::new();
    let other = Archive::new();
    let [first, second, _] = three_groups(&archive, &[]).await;
    let cluster = single().await;
    let swapped = archive.copy();
    fs::copy(swapped.segment_of(first.revision), swapped.segment_of(second.revision)).unwrap();
    assert_mentions(&swapped.refuses_restore(&[]), &["damaged"]);

    // Two snapshots at one revision with other values differ only in the recorded hashes.
    let replaced = Archive::new();
    let another = single().await;
    for (archive, cluster, label) in [(&replaced, &cluster, "one"), (&other, &another, "two")] {
        write(&cluster.client(0), label, 3).await;
        archive.agent(&endpoints(cluster), &[]).stop();
    }
    replaced.succeeds(&["verify"]);
    fs::copy(&other.objects("/snapshots/")[0], &replaced.objects("/snapshots/")[0]).unwrap();
    assert_mentions(&replaced.fails(&["verify"]), &["hash"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_snapshot_stands_in_for_a_damaged_one() {
    let cluster = single().await;
    let archive = Archive::new();
    let agent = archive.agent(&endpoints(&cluster), &["--snapshot-interval=1s"]);
    write(&cluster.client(0), "before", 3).await;
    archive.wait_snapshots(2);
    write(&cluster.client(0), "after", 3).await;
    agent.stop();
    let snapshots = archive.objects("/snapshots/");
    snapshots[1..].iter().for_each(|snapshot| flip_bit(snapshot));

    let restored = archive.restore(&[]).await;
    assert_eq!(History::of(&restored.client).await, History::of(&cluster.client(0)).await);
    assert_mentions(&restored.printed, &[file_name(&snapshots[1]), "damaged"]);
    assert_mentions(&archive.fails(&["verify"]), &[file_name(&snapshots[1])]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_format_is_neither_read_nor_written() {
    let cluster = single().await;
    let archive = Archive::new();
    assert_mentions(&archive.fails(&["list"]), &["is not an archive"]);
    archive.agent(&endpoints(&cluster), &[]).stop();
    assert_eq!(fs::read_to_string(archive.root.join("format")).unwrap(), "etcd archive 2\n");
    fs::write(archive.root.join("format"), "etcd archive 3\n").unwrap();
    let objects = archive.objects("");
    let endpoints = endpoints(&cluster).remove(0);
    for words in [&["list"][..], &["verify"], &["prune"], &["restore"], &["run", &endpoints]] {
        assert_mentions(&archive.fails(words), &["\"etcd archive 3\""]);
    }
    assert_eq!(archive.objects(""), objects);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_segment_that_expands_to_gigabytes_is_damaged() {
    let archive = Archive::new();
    let [first, second, _] = three_groups(&archive, &[]).await;
    let object = archive.segment_of(second.revision);
    let frame = zstd::bulk::compress(&vec![0; 4 << 20], 1).unwrap();
    fs::write(&object, frame.repeat(1024)).unwrap();
    let named = [file_name(&object), "is damaged", "expand to more than 256 MiB"];
    assert_mentions(&archive.refuses_restore(&[]), &named);
    assert_mentions(&archive.fails(&["history", "key"]), &named);
    archive.assert_restores(&first, &[]).await;
}
