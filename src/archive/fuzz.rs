//! The fuzz targets for an archive's objects and their names.

use bytes::Bytes;
use prost::Message;

use super::decode::decode;
use super::folder::parse_index;
use super::names::{
    End, Folder, Heartbeat, MergedName, SegmentName, SnapshotName, Time, TimelineId,
};
use super::seal::unseal;
use etcd_base::types::fuzz::Seed;
use etcd_proto::archive::record::Kind;
use etcd_proto::archive::{Record, Revision, Segment};
use etcd_proto::mvccpb::{Event, KeyValue};
use etcd_snapshot::encryption::Identities;

const TIMELINE: TimelineId = TimelineId { began: Time(0), cluster: 1, nonce: 2 };
const NAME: SegmentName = SegmentName {
    folder: Folder { began: Time(0), run: 3 },
    sequence: 4,
    after: 5,
    last: 7,
    time: Time(0),
    term: 2,
    digest: 0,
    last_digest: 0,
    is_late: false,
    is_encrypted: false,
};

pub fn segment(bytes: &[u8]) {
    let _ = decode(TIMELINE, &NAME, Bytes::copy_from_slice(bytes));
    let text = String::from_utf8_lossy(bytes);
    let _ = (TimelineId::parse(&text), Folder::parse(&text), SnapshotName::parse(&text));
    let _ = (SegmentName::parse(NAME.folder, &text), MergedName::parse(&text));
    let _ = parse_index(NAME.folder, &text, 0);
}

/// Reads the input as a sealed segment, as the index of merged segments, as a heartbeat and as the
/// end of a timeline.
pub fn object(bytes: &[u8]) {
    for name in ["segment.zst", "segment.zst.age"] {
        if let Ok(plain) = unseal(name, bytes, &Identities::default()) {
            let _ = decode(TIMELINE, &NAME, plain.into());
        }
    }
    let parts = parse_index(NAME.folder, &String::from_utf8_lossy(bytes), 1).unwrap_or_default();
    assert!(parts.is_sorted_by(|(_, one), (_, next)| one.end == next.start));
    if let Ok(heartbeat) = serde_json::from_slice::<Heartbeat>(bytes) {
        let _ = TimelineId::parse(&heartbeat.timeline);
        let _ = heartbeat.time.since(heartbeat.restorable_until());
    }
    let _ = serde_json::from_slice::<End>(bytes).map(|end| end.time.to_string());
}

/// A zstd frame that stores up to 255 bytes as they are and has no checksum, so that mutations reach
/// the segment in it.
fn frame(plain: &[u8]) -> Vec<u8> {
    let [low, high, ..] = ((plain.len() << 3) | 1).to_le_bytes();
    [&[0x28, 0xb5, 0x2f, 0xfd, 0x20, plain.len() as u8, low, high, 0][..], plain].concat()
}

/// The segment [`NAME`] with a record for each of `revisions`.
fn encode(revisions: &[i64]) -> Vec<u8> {
    let records = revisions.iter().map(|&mod_revision| {
        let kv = KeyValue { key: "a".into(), mod_revision, ..KeyValue::default() };
        let events = vec![Event { kv: Some(kv), ..Event::default() }];
        Record { time: 1, kind: Some(Kind::Revision(Revision { events })), ..Record::default() }
    });
    let SegmentName { folder: Folder { run, .. }, sequence, after, last, .. } = NAME;
    let timeline = TIMELINE.to_string();
    let records = records.collect();
    Segment { timeline, run, sequence, after, last, records }.encode_to_vec()
}

pub fn seeds() -> Vec<Seed> {
    let name = b"0000000004-5-7-19700101T000000.000Z-2-00000000-00000000.zst".to_vec();
    vec![
        Seed::new("archive_segment", "changes", encode(&[6, 7, 7])),
        Seed::new("archive_object", "sealed", frame(&encode(&[6, 7, 7]))),
        Seed::new("archive_object", "index", [&name[..], b" 70\n"].concat().repeat(2)),
        Seed::new("archive_segment", "name", name),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sealed_seed_holds_its_segment() {
        let plain = encode(&[6, 7, 7]);
        assert_eq!(unseal("a.zst", &frame(&plain), &Identities::default()).unwrap(), plain);
    }

    #[test]
    fn a_segment_must_hold_exactly_the_revisions_of_its_name() {
        let read = |revisions: &[i64]| decode(TIMELINE, &NAME, encode(revisions).into());
        assert_eq!(read(&[6, 7, 7]).unwrap().len(), 3);
        for wrong in [&[][..], &[6], &[7], &[5, 6, 7], &[6, 7, 6, 7], &[6, 7, 8]] {
            assert!(read(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_segment_that_was_copied_from_another_timeline_or_run_is_refused() {
        let bytes = Bytes::from(encode(&[6, 7]));
        assert!(decode(TimelineId { nonce: 9, ..TIMELINE }, &NAME, bytes.clone()).is_err());
        let folder = Folder { run: 9, ..NAME.folder };
        assert!(decode(TIMELINE, &SegmentName { folder, ..NAME }, bytes).is_err());
    }
}
