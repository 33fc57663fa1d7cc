//! The public documents that a backup carries beside the data.
//!
//! In a snapshot file they follow the last page of the bbolt database. No bucket refers to them, so
//! they change no hash of the data, and no restored store passes them on.

use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use etcd_storage::bbolt::page::PAGE_BYTES;
use etcd_storage::read_at::ReadAt;

const MAGIC: [u8; 16] = *b"etcd attachments";
/// The magic, and the length of the JSON.
const HEADER_BYTES: u64 = 24;
/// Limits the memory that a file can make its reader allocate.
const MAX_JSON_BYTES: u64 = 64 << 20;

/// Never holds a private key. Documents of later releases are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachments {
    /// The CA certificates, revocations and shared names; `None` under another CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trust: Option<String>,
    /// The settings that the members share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
}

impl Attachments {
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Whole pages, because tools recognise a snapshot's checksum by the length of the file.
    pub(crate) fn to_pages(&self) -> Vec<u8> {
        if *self == Self::default() {
            return Vec::new();
        }
        let json = self.to_json();
        let mut pages = MAGIC.to_vec();
        pages.extend((json.len() as u64).to_be_bytes());
        pages.extend(json.as_bytes());
        pages.resize(pages.len().next_multiple_of(PAGE_BYTES), 0);
        pages
    }

    /// Reads the `range` of a snapshot file that lies between its database and its checksum.
    pub fn read(file: &dyn ReadAt, range: Range<u64>) -> io::Result<Self> {
        let Some(room) = range.end.checked_sub(range.start + HEADER_BYTES) else {
            return Ok(Self::default());
        };
        let mut magic = [0; MAGIC.len()];
        file.fill_at(&mut magic, range.start)?;
        if magic != MAGIC {
            return Ok(Self::default());
        }
        let mut length = [0; 8];
        file.fill_at(&mut length, range.start + MAGIC.len() as u64)?;
        let length = u64::from_be_bytes(length);
        let limit = room.min(MAX_JSON_BYTES);
        if length > limit {
            return Err(io::Error::other(format!(
                "the snapshot's attachments (CA certificates and cluster settings) are {length} \
                 bytes long, which exceeds the limit of {limit} bytes"
            )));
        }
        let mut json = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.fill_at(&mut json, range.start + HEADER_BYTES)?;
        Ok(serde_json::from_slice(&json)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn read(pages: &[u8]) -> io::Result<Attachments> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(pages).unwrap();
        Attachments::read(&file, 0..pages.len() as u64)
    }

    #[test]
    fn documents_fill_whole_pages_and_read_back() {
        for length in PAGE_BYTES - 40..PAGE_BYTES - 30 {
            let attachments = Attachments { trust: Some("t".repeat(length)), policy: None };
            let pages = attachments.to_pages();
            assert_eq!(pages.len() % PAGE_BYTES, 0);
            assert_eq!(read(&pages).unwrap(), attachments);
        }
        assert_eq!(Attachments::default().to_pages().len(), 0);
    }

    #[test]
    fn other_pages_and_unknown_documents_are_ignored_but_a_wrong_length_is_an_error() {
        assert_eq!(read(&[]).unwrap(), Attachments::default());
        assert_eq!(read(&[7; PAGE_BYTES]).unwrap(), Attachments::default());
        let json = br#"{"later":[1],"policy":"p"}"#;
        let with_length = |length: u64| read(&[&MAGIC[..], &length.to_be_bytes(), json].concat());
        let length = json.len() as u64;
        assert_eq!(with_length(length).unwrap().policy.as_deref(), Some("p"));
        for wrong in [0, length - 1, length + 1, u64::MAX] {
            assert!(with_length(wrong).is_err(), "{wrong}");
        }
    }
}
