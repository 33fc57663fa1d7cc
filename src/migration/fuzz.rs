//! Fuzz targets for the decoders of the Go etcd's files.

use bytes::Bytes;
use prost::Message;

use crate::go::entry::{alarm_change, freezes, plain_password, request};
use crate::go::log::{CRC, ENTRY, Entry, GoLog, METADATA, Metadata, Record};
use crate::go::members::{Change, GoMembers, StoredMembers, members_in};
use crate::go::snapshot::{self, Checked, Written};
use crate::go::v2::V2Content;
use crate::v2_pending::V2Pending;
use etcd_base::types::fuzz::{Seed, in_temp_dir};
use etcd_proto::etcdserverpb::PutRequest;

/// Fuzzes the reader of a Go etcd WAL segment, and the decoders of its entries.
pub fn log(bytes: &[u8]) {
    in_temp_dir(|folder| {
        if std::fs::write(folder.join("0-0.wal"), bytes).is_err() {
            return;
        }
        if let Ok(log) = GoLog::read(folder, 0) {
            // A snapshot of a later term may lie below entries that were never committed.
            let ends_in_snapshot = log.marks.contains(&log.last);
            for entry in log.entries.values() {
                assert!(
                    ends_in_snapshot || entry.index <= log.last.1,
                    "{entry:?} is beyond the newest one"
                );
                let _ =
                    (request(entry), alarm_change(entry), freezes(entry), plain_password(entry));
            }
            let members =
                GoMembers::replay(None, &log, StoredMembers::default()).unwrap_or_default();
            let _ = V2Content::of(None, &log, &members).map(|content| content.to_string());
        }
    });
}

fn written_down(bytes: &[u8]) -> Result<GoMembers, String> {
    members_in(&snapshot::decode(bytes)?)
}

/// Fuzzes the decoder of a `.snap` file, which holds the membership.
pub fn members(bytes: &[u8]) {
    let _ = written_down(bytes);
    // Decode the input again under a valid CRC: the CRC check rejects nearly every fuzz input.
    let whole = Checked { crc: crc32c::crc32c(bytes), data: Bytes::copy_from_slice(bytes) };
    let _ = written_down(&whole.encode_to_vec());
}

/// Decodes the keys of API version 2 that await their import, without the file's checksum.
pub fn v2_pending(bytes: &[u8]) {
    if let Ok(pending) = V2Pending::decode(bytes) {
        assert_eq!(V2Pending::decode(pending.encode_to_vec().as_slice()).ok(), Some(pending));
    }
}

pub fn seeds() -> Vec<Seed> {
    // A put of the key `a`, as field 4 of `InternalRaftRequest`.
    let put = PutRequest { key: "a".into(), value: "b".into(), ..PutRequest::default() };
    let put = put.encode_to_vec();
    let put = [&[0x22, put.len() as u8][..], &put].concat();
    let context = br#"{"id":7,"peerURLs":["http://a:1"],"name":"a"}"#;
    let change = Change { kind: 0, node: 7, context: context.as_slice().into() }.encode_to_vec();
    let entry = |kind, index, data: &[u8]| {
        Entry { kind, term: 1, index, data: Bytes::copy_from_slice(data) }.encode_to_vec()
    };
    let metadata = Metadata { node: 7, cluster: 8 }.encode_to_vec();
    let records = [
        (CRC, Vec::new()),
        (METADATA, metadata),
        (ENTRY, entry(1, 1, &change)),
        (ENTRY, entry(0, 2, &put)),
    ];
    let mut log = Vec::new();
    let mut crc = 0;
    for (kind, data) in records {
        crc = crc32c::crc32c_append(crc, &data);
        let mut record = Record { kind, crc, data: Some(data.into()) }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let flag = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
        log.extend((record.len() as u64 | flag).to_le_bytes());
        record.resize(record.len() + padding, 0);
        log.extend(record);
    }
    log.extend([0; 16]);
    let tree = br#"{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"7":{"Children":{
        "raftAttributes":{"Value":"{\"peerURLs\":[\"http://a:1\"]}"},"attributes":{"Value":"{\"name\":\"a\"}"}}}}},
        "removed_members":{"Children":{"9":{}}}}}}}}"#;
    let members = Written { data: tree.as_slice().into() }.encode_to_vec();
    vec![Seed::new("go_log", "segment", log), Seed::new("go_members", "tree", members)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_read_up_to_an_unfinished_write_and_not_past_damage() {
        let segment = seeds().remove(0).bytes;
        let read = |bytes: &[u8]| {
            in_temp_dir(|folder| {
                std::fs::write(folder.join("0-0.wal"), bytes).unwrap();
                GoLog::read(folder, 1).map(|log| (log.member.0, log.cluster.0, log.entries.len()))
            })
        };
        assert_eq!(read(&segment).unwrap(), (7, 8, 2));
        assert_eq!(read(&segment[..segment.len() - 24]).unwrap(), (7, 8, 1), "cut off");
        let mut damaged = segment;
        let offset = damaged.len() / 2;
        damaged[offset] ^= 1;
        assert!(read(&damaged).unwrap_err().to_string().contains("is damaged at byte "));
    }

    #[test]
    fn a_last_record_that_is_zero_from_a_sector_of_the_file_on_is_an_unfinished_write() {
        let mut segment = seeds().remove(0).bytes;
        segment.truncate(segment.len() - 16);
        let data = Entry { kind: 0, term: 1, index: 3, data: vec![7; 440].into() }.encode_to_vec();
        let record = Record { kind: ENTRY, crc: 1, data: Some(data.into()) }.encode_to_vec();
        segment.extend((record.len() as u64).to_le_bytes());
        let start = segment.len();
        segment.extend(record);
        assert!(start < 512 && segment.len() > 512 && segment.len() - start < 512);
        let last = |bytes: &[u8]| {
            in_temp_dir(|folder| {
                std::fs::write(folder.join("0-0.wal"), bytes).unwrap();
                GoLog::read(folder, 0).map(|log| log.last.1).ok()
            })
        };
        assert_eq!(last(&segment), None, "its checksum is wrong");
        segment[512..].fill(0);
        assert_eq!(last(&segment), Some(2));
    }

    #[test]
    fn members_are_read_from_the_tree() {
        let tree = seeds().remove(1).bytes;
        let whole = Checked { crc: crc32c::crc32c(&tree), data: tree.into() };
        let members = written_down(&whole.encode_to_vec()).unwrap();
        let found: Vec<_> =
            members.present().into_iter().map(|one| (one.name, one.peer_urls)).collect();
        assert_eq!(found, [("a".to_owned(), vec!["http://a:1".to_owned()])]);
        assert_eq!(members.removed().len(), 1);
    }
}
