//! Sending and receiving snapshots, including interrupted and damaged transfers.

use bytes::Bytes;

use crate::snapshot::chunk;
use crate::snapshot::chunk::{Builder, TARGET, Totals};
use crate::tests::support::{Store, log_id};
use crate::tests::transfer::{
    LARGE, check_counters, chunks, dump, fill, keep, receive, receiver, try_receive,
};
use crate::{ChunkOutcome, ReceiveError};
use etcd_base::types::revision::Revision;
use etcd_storage::engine::Space;

fn filled() -> Store {
    let mut store = Store::new();
    fill(&mut store);
    store
}

/// Installs these snapshot chunks on a new member and dumps its state.
fn taken_over(sent: Vec<Bytes>) -> Vec<String> {
    let mut member = Store::member();
    let received = try_receive(&member, sent).unwrap();
    member.machine.install_snapshot(received).unwrap();
    dump(&member)
}

#[test]
fn an_installed_snapshot_equals_the_senders_state() {
    let store = filled();
    let image = store.machine.image().unwrap();
    assert_eq!(
        (image.applied(), image.membership()),
        (store.machine.applied(), store.machine.membership())
    );
    let sent = chunks(&image);
    let larger: Vec<_> = sent.iter().filter(|chunk| chunk.len() > TARGET).collect();
    assert!(sent.len() > 3, "{} chunks", sent.len());
    assert!(matches!(larger[..], [large] if large.len() > LARGE), "one holds the large value");
    assert_eq!(taken_over(sent), dump(&store));
}

#[test]
fn a_snapshot_excludes_writes_during_its_transfer() {
    let mut store = filled();
    let image = store.machine.image().unwrap();
    let before = dump(&store);
    let mut sent = Vec::new();
    for (round, chunk) in image.chunks(0).enumerate() {
        sent.push(chunk.unwrap());
        store.put(&format!("k{round:02}"), "later");
        store.grant(100 + round as i64);
        store.delete("k2", "k3");
        store.configure(&[1, 7, 8 + round as u64]);
        store.compact(store.reader.revision());
    }
    assert_ne!(dump(&store), before);
    assert_eq!(taken_over(sent), before);
}

#[test]
fn an_image_without_a_view_has_the_same_chunks_and_delays_deletions() {
    let mut store = filled();
    // Enough leases for a chunk to end among them.
    let mut leases = store.machine.engine.batch();
    for id in 1000..1003_u64 {
        leases.put(Space::Leases, &id.to_be_bytes(), &vec![0; TARGET / 2]);
    }
    leases.commit().unwrap();
    let guard = keep(&store);
    let image = store.machine.image().unwrap();
    let expected = chunks(&store.machine.image().unwrap());
    store.put("k00", "before the view is released");
    image.release_view(guard).unwrap();
    let freed = store.reader.sizes().freed;
    for (round, chunk) in expected.iter().enumerate() {
        store.put(&format!("k{round:02}"), "later");
        store.grant(100 + round as i64);
        store.delete("k2", "k3");
        store.compact(store.reader.revision());
        assert!(image.chunks(round as u64).next().unwrap().unwrap() == *chunk, "{round}");
    }
    assert!(chunks(&image) == expected);
    assert_eq!(store.reader.sizes().freed, freed);
    drop(image);
    store.finish_maintenance();
    assert!(store.reader.sizes().freed > freed);
}

#[test]
fn the_guard_of_a_replaced_state_leaves_an_image_as_it_is() {
    let store = filled();
    let mut member = Store::member();
    let guard = keep(&member);
    let received = receive(&member, &store);
    member.machine.install_snapshot(received).unwrap();
    let image = member.machine.image().unwrap();
    image.release_view(guard).unwrap();
    assert_eq!(taken_over(chunks(&image)), dump(&store));
}

#[test]
fn the_counters_of_a_state_bound_its_records() {
    let mut store = filled();
    check_counters(&store);
    store.finish_maintenance();
    check_counters(&store);
    store.machine.tables.writer.set_large_deletion(2);
    store.delete("k", "l");
    check_counters(&store);
    let mut member = Store::member();
    let received = receive(&member, &store);
    member.machine.install_snapshot(received).unwrap();
    check_counters(&member);
    store.compact(store.reader.revision());
    check_counters(&store.reopen());
}

/// A view has an undo record while fjall takes a batch in parts.
#[test]
fn the_undo_record_of_a_batch_is_not_sent() {
    let store = filled();
    let mut member = Store::member();
    let newest = Revision::new(store.reader.revision(), 0).to_bytes();
    let mut batch = store.machine.engine.batch();
    batch.put(Space::Meta, &[b"undo/", &newest[..]].concat(), &newest);
    batch.commit().unwrap();
    let received = receive(&member, &store);
    member.machine.install_snapshot(received).unwrap();
    assert_eq!(dump(&member.reopen()), dump(&store));
}

#[test]
fn an_empty_state_has_an_image_without_content() {
    let store = Store::new();
    let image = store.machine.image().unwrap();
    let sent = chunks(&image);
    assert_eq!((sent.len(), image.applied()), (1, None));
    let member = Store::member();
    let received = try_receive(&member, sent).unwrap();
    assert_eq!((received.applied(), received.revision()), (None, 1));
}

#[test]
fn a_broken_transfer_goes_on_where_it_stopped() {
    let store = filled();
    let all = chunks(&store.machine.image().unwrap());
    for from in 0..all.len() + 2 {
        // Use a new snapshot image, which has no cached start position for this chunk.
        let image = store.machine.image().unwrap();
        for _ in 0..2 {
            let rest: Vec<_> = image.chunks(from as u64).map(Result::unwrap).collect();
            assert!(rest[..] == all[from.min(all.len())..], "from {from}");
        }
    }
    let mut member = Store::member();
    let image = store.machine.image().unwrap();
    let mut receiver = receiver(&member);
    while receiver.wanted() < all.len() as u64 {
        for chunk in image.chunks(receiver.wanted()).take(2) {
            receiver.take(chunk.unwrap()).unwrap();
        }
    }
    member.machine.install_snapshot(receiver.finish().unwrap()).unwrap();
    assert_eq!(dump(&member), dump(&store));
}

#[test]
fn bad_snapshot_chunks_are_reported_and_not_stored() {
    let store = filled();
    let member = Store::member();
    let sent = chunks(&store.machine.image().unwrap());
    let mut receiver = receiver(&member);
    let early = receiver.take(sent[1].clone()).unwrap_err();
    assert_eq!(early.to_string(), "received snapshot chunk 1, expected chunk 0");
    assert_eq!(receiver.take(sent[0].clone()).unwrap(), ChunkOutcome::Stored);
    assert_eq!(receiver.take(sent[0].clone()).unwrap(), ChunkOutcome::Known);
    let mut flipped = sent[1].to_vec();
    flipped[5000] ^= 1;
    let damaged = receiver.take(flipped.into()).unwrap_err().to_string();
    assert!(damaged.contains("snapshot chunk 1 arrived damaged"), "{damaged}");
    assert!(damaged.contains("the chunk checksum is"), "{damaged}");
    let cut = receiver.take(sent[1].slice(..10)).unwrap_err().to_string();
    assert!(cut.contains("chunk is 10 bytes long, expected at least 22"), "{cut}");
    let mut other = Store::new();
    other.put("k", "v");
    let foreign = chunks(&other.machine.image().unwrap()).remove(0);
    let foreign = receiver.take(foreign).unwrap_err();
    assert!(matches!(foreign, ReceiveError::OtherImage { .. }), "{foreign}");
    // The rejected chunks did not disturb the transfer.
    let rest = sent[1..].iter().map(|chunk| receiver.take(chunk.clone()).unwrap());
    assert_eq!(rest.last(), Some(ChunkOutcome::Last));
    let more = chunk_of(&receiver_image(&sent), sent.len() as u64, &[(b"k", b"v")]);
    let more = receiver.take(more).unwrap_err();
    assert!(matches!(more, ReceiveError::PastEnd { .. }), "{more}");
    assert_eq!(receiver.finish().unwrap().applied(), store.machine.applied());
}

/// The snapshot's ID, from the header of its first chunk.
fn receiver_image(sent: &[Bytes]) -> u64 {
    chunk::Chunk::decode(sent[0].clone()).unwrap().image
}

fn chunk_of(image: &u64, number: u64, pairs: &[(&[u8], &[u8])]) -> Bytes {
    let mut chunk = Builder::new(*image, number);
    for (key, value) in pairs {
        chunk.push(Space::Auth, key, value).unwrap();
    }
    chunk.finish()
}

#[test]
fn a_snapshot_with_wrong_totals_or_key_order_is_refused() {
    let member = Store::member();
    let early = receiver(&member).finish().map(drop).unwrap_err();
    assert_eq!(early.to_string(), "the snapshot is incomplete: chunk 0 has not arrived");
    let right = Totals { chunks: 2, pairs: 1, sum: chunk::chain(0, b"") };
    for (totals, what) in [
        (Totals { chunks: 3, ..right }, "the snapshot has 2 chunks, expected 3"),
        (Totals { pairs: 7, ..right }, "the snapshot has 1 pairs, expected 7"),
        (right, "as its checksum, expected"),
    ] {
        let sent = vec![chunk_of(&1, 0, &[(b"k", b"v")]), chunk::end(1, 1, totals)];
        let error = try_receive(&member, sent).map(drop).unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
    }
    for pairs in [[(&b"b"[..], &b""[..]), (b"a", b"")], [(b"a", b""), (b"a", b"")]] {
        let error = try_receive(&member, vec![chunk_of(&1, 0, &pairs)]).map(drop).unwrap_err();
        assert!(matches!(error, ReceiveError::Unordered { number: 0 }), "{error}");
        let apart = pairs.map(|pair| [pair]);
        let sent = (0..).zip(&apart).map(|(number, pairs)| chunk_of(&1, number, pairs)).collect();
        let error = try_receive(&member, sent).map(drop).unwrap_err();
        assert!(matches!(error, ReceiveError::Unordered { number: 1 }), "{error}");
    }
}

/// A snapshot is refused if its sender's state lacks an MVCC record, though all checksums match.
#[test]
fn a_state_that_is_not_whole_is_refused() {
    let store = filled();
    let member = Store::member();
    let mut lost = store.machine.engine.batch();
    let at = Revision::new(45, 0);
    lost.delete(Space::Records, &at.to_bytes());
    lost.commit().unwrap();
    let error = try_receive(&member, chunks(&store.machine.image().unwrap())).map(drop);
    let error = error.unwrap_err().to_string();
    assert!(error.contains("the records of revision 45 are missing"), "{error}");
    assert_eq!(state_dirs(&member), 1);
}

#[test]
fn only_compacted_revisions_may_be_missing_and_none_may_be_ahead() {
    // The records of revisions 2 to 6 exist, and revision 3 is compacted.
    for (revision, is_added, expected) in [
        (3, false, ""),
        (4, false, "the records of revision 4 are missing"),
        (6, false, "the records of revision 6 are missing"),
        (7, true, "contains revision 7"),
    ] {
        let mut store = Store::new();
        for key in ["a", "b", "c", "d", "e"] {
            store.put(key, "v");
        }
        store.compact(3);
        let mut batch = store.machine.engine.batch();
        let key = Revision::new(revision, 0).to_bytes();
        if is_added {
            batch.put(Space::Records, &key, b"");
        } else {
            batch.delete(Space::Records, &key);
        }
        batch.commit().unwrap();
        let sent = chunks(&store.machine.image().unwrap());
        let error = try_receive(&Store::member(), sent).map(drop).err();
        let error = error.map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{error}");
    }
}

#[test]
fn a_disk_that_is_getting_full_receives_nothing() {
    let store = filled();
    let member = Store::member();
    let intake = member.machine.intake().unwrap();
    let mut receiver = receiver(&member);
    let mut sent = chunks(&store.machine.image().unwrap()).into_iter();
    receiver.take(sent.next().unwrap()).unwrap();
    intake.engine.space.log_is_short(true);
    let error = receiver.take(sent.next().unwrap()).unwrap_err();
    assert!(matches!(error, ReceiveError::NoSpace { .. }), "{error}");
    assert_eq!(receiver.wanted(), 1);
    drop(receiver);
    assert_eq!(state_dirs(&member), 1);
}

fn state_dirs(member: &Store) -> usize {
    let states = member.state_dir();
    let entries = std::fs::read_dir(states.parent().unwrap()).unwrap();
    entries.filter(|entry| entry.as_ref().unwrap().path().is_dir()).count()
}

#[test]
fn a_dropped_snapshot_leaves_no_files() {
    let store = filled();
    let member = Store::member();
    let received = receive(&member, &store);
    assert_eq!((received.applied(), state_dirs(&member)), (Some(log_id(store.index)), 2));
    drop(received);
    assert_eq!(state_dirs(&member), 1);
    let mut half = receiver(&member);
    half.take(chunks(&store.machine.image().unwrap()).remove(0)).unwrap();
    assert_eq!(state_dirs(&member), 2);
    drop(half);
    assert_eq!(state_dirs(&member), 1);
}

#[test]
fn a_held_snapshot_keeps_its_files_until_released_or_installed() {
    let store = filled();
    let mut member = Store::member();
    let received = receive(&member, &store);
    let held = received.hold();
    drop(received);
    assert_eq!(state_dirs(&member), 2);
    drop(held);
    assert_eq!(state_dirs(&member), 1);
    let received = receive(&member, &store);
    let held = received.hold();
    member.machine.install_snapshot(received).unwrap();
    drop(held);
    assert_eq!(dump(&member.reopen()), dump(&store));
}
