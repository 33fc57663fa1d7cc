//! Fuzz targets for the WAL's decoders.

use bytes::Bytes;

use super::extent::Extent;
use super::frame::{self, Content, Head, Kind, Stamp};
use super::header::{BLOCK, Header, Marks};
use super::types::{Frame, MIN_SEGMENT};
use super::{Wal, WalOptions, recover};
use etcd_base::types::fuzz::{Seed, in_temp_dir};

/// Fuzzes the segment header, with and without a corrected checksum. Whatever decodes must survive
/// a round trip.
pub fn header(bytes: &[u8]) {
    let block = bytes.get(..BLOCK).unwrap_or(bytes);
    let mut sealed = block.to_vec();
    Header::seal(&mut sealed);
    let unfinished = Header::is_unfinished(block);
    if let Ok(header) = Header::decode(block) {
        assert!(sealed == block, "a wrong checksum is accepted");
        // libFuzzer also finds checksums for blocks with another fill, which the decoder ignores.
        assert!(!unfinished || header.encode() != block);
    }
    if let Ok(header) = Header::decode(&sealed) {
        assert_eq!(Header::decode(&header.encode()).as_ref(), Ok(&header));
    }
}

/// Fuzzes the frame decoder, with and without corrected checksums.
pub fn frame(bytes: &[u8]) {
    let mut sealed = bytes.to_vec();
    frame::seal(&mut sealed);
    for bytes in [bytes, &sealed] {
        let Some(head) = Head::decode(bytes) else { continue };
        assert!(head.size() >= head.body_len as u64 && head.id_len <= head.body_len);
        let _ = (head.body(bytes), head.belongs_to(1));
    }
}

/// Fuzzes recovery of a one-segment WAL, with and without corrected checksums.
pub fn segment(bytes: &[u8]) {
    open(bytes);
    let mut sealed = bytes.to_vec();
    let (block, mut frames) = sealed.split_at_mut(bytes.len().min(BLOCK));
    if let Some(block) = block.get_mut(..BLOCK) {
        Header::seal(block);
    }
    while let Some(size) = frame::seal(frames) {
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        frames = frames.split_at_mut_checked(size).map_or(&mut [], |(_, rest)| rest);
    }
    open(&sealed);
}

/// Opens the bytes as a WAL. If that succeeds, reading and appending must not panic.
fn open(bytes: &[u8]) {
    in_temp_dir(|folder| {
        if std::fs::write(folder.join(recover::segment_name(1)), bytes).is_err() {
            return;
        }
        let options = WalOptions {
            segment_bytes: MIN_SEGMENT,
            fsync: false,
            confirm_after: None,
            ..WalOptions::default()
        };
        if let Ok((wal, recovered)) = Wal::open(folder, options) {
            let next = recovered.last.map_or(recovered.first, |last| last.index + 1);
            let _ = wal.read(recovered.first..next);
            let frame = Frame { index: next, id: Bytes::new(), payload: Bytes::new() };
            let _ = (wal.append(vec![frame], |_| ()), wal.close());
        }
    });
}

/// Seed inputs: a header, frames, and a segment made of both.
pub fn seeds() -> Vec<Seed> {
    let extent = Extent::default();
    let vote = Some(Bytes::from_static(&[7; 17]));
    let marks = Marks { extent, vote, committed: None };
    let size = MIN_SEGMENT;
    let header = Header { id: 1, size, unzeroed: false, first_seq: 1, marks, key: None }.encode();
    let mut frames = Vec::new();
    for (number, kind) in
        [Kind::Entry, Kind::Entry, Kind::Vote, Kind::Truncate].into_iter().enumerate()
    {
        let seq = number as u64 + 1;
        let offset = (BLOCK + frames.len()) as u64;
        let content = Content { kind, index: seq, id: &[1; 16], payload: b"payload" };
        frame::encode(&mut frames, offset, Stamp { seq, durable: seq - 1, segment: 1 }, content);
    }
    let mut segment = [header.clone(), frames.clone()].concat();
    segment.resize(size as usize, 0);
    vec![
        Seed::new("wal_header", "vote", header),
        Seed::new("wal_frame", "entry", frames),
        Seed::new("wal_segment", "four_frames", segment),
    ]
}
