//! Turns the responses of a watch into whole revisions, encoded as records and with their digests.

use std::path::{Path, PathBuf};

use prost::Message;

use super::feed::revision_of;
use crate::ArchiveError;
use crate::names::Time;
use crate::scratch::scratch_file;
use etcd_base::types::hash::sha256;
use etcd_proto::archive::record::Kind;
use etcd_proto::archive::{self, Record, Segment};
use etcd_proto::etcdserverpb::WatchResponse;
use etcd_proto::mvccpb::Event;
use etcd_snapshot::encryption::Recipients;
use etcd_storage::scratch::ScratchFile;

/// Size from which encoded records move from memory to a scratch file.
const MAX_MEMORY_BYTES: usize = 8 << 20;

/// Encoded records. Protobuf merges concatenated messages, so they decode as one [`Segment`].
pub(super) enum Body {
    Memory(Vec<u8>),
    File(ScratchFile),
}

impl Default for Body {
    fn default() -> Self {
        Self::Memory(Vec::new())
    }
}

impl Body {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::File(file) => file.len(),
        }
    }

    fn append(&mut self, more: Vec<u8>, scratch: &Path) -> Result<(), ArchiveError> {
        let failed = |source| ArchiveError::Io { what: "write a scratch file", source };
        match self {
            Self::Memory(bytes) if bytes.is_empty() => *bytes = more,
            Self::Memory(bytes) if bytes.len() + more.len() <= MAX_MEMORY_BYTES => {
                bytes.extend(more);
            }
            Self::Memory(bytes) => {
                let file = scratch_file(scratch)?;
                file.append(bytes).and_then(|()| file.append(&more)).map_err(failed)?;
                *self = Self::File(file);
            }
            Self::File(file) => file.append(&more).map_err(failed)?,
        }
        Ok(())
    }
}

pub(super) fn encode(record: Record) -> Vec<u8> {
    Segment { records: vec![record], ..Segment::default() }.encode_to_vec()
}

/// The prefix of every digest's input. Digests appear in object names. The salt is derived from
/// something that the archive does not name, such as the recipients, so that its readers cannot test
/// guesses of a value against a digest.
#[derive(Clone)]
pub(super) struct Salt(Vec<u8>);

impl Salt {
    pub(super) fn new(recipients: &Recipients) -> Self {
        Self::of_secret(&recipients.text())
    }

    pub(super) fn of_secret(secret: &str) -> Self {
        Self(sha256(secret.as_bytes()))
    }

    /// The digest of no revisions.
    pub(super) fn empty(&self) -> u32 {
        crc32c::crc32c(&self.0)
    }
}

pub(super) struct Revision {
    pub(super) number: i64,
    pub(super) body: Body,
    time: Time,
    late: bool,
    /// A SHA-256 chained over the salt and each event, so that it does not depend on how the
    /// revision was fragmented.
    hash: Vec<u8>,
}

impl Revision {
    /// Extends the digest of the revisions before this one.
    pub(super) fn digest_after(&self, digest: u32) -> u32 {
        crc32c::crc32c_append(digest, &self.hash)
    }
}

pub(super) struct Assembler {
    salt: Salt,
    scratch: PathBuf,
    /// The revision that the next fragment may continue.
    partial: Option<Revision>,
}

impl Assembler {
    pub(super) fn new(salt: Salt, scratch: PathBuf) -> Self {
        Self { salt, scratch, partial: None }
    }

    /// Returns the revisions that `response` completes.
    pub(super) fn push(
        &mut self,
        response: WatchResponse,
        time: Time,
        late: bool,
    ) -> Result<Vec<Revision>, ArchiveError> {
        let mut complete = Vec::new();
        let mut remaining = response.events.into_iter().peekable();
        let has_events = remaining.peek().is_some();
        while let Some(number) = remaining.peek().map(revision_of) {
            complete.extend(self.partial.take_if(|partial| partial.number != number));
            let revision = self.partial.get_or_insert_with(|| Revision {
                number,
                body: Body::default(),
                time,
                late,
                hash: self.salt.0.clone(),
            });
            let next = || remaining.next_if(|event| revision_of(event) == number);
            let events: Vec<Event> = std::iter::from_fn(next).collect();
            for event in &events {
                revision.hash.extend(event.encode_to_vec());
                revision.hash = sha256(&revision.hash);
            }
            let kind = Some(Kind::Revision(archive::Revision { events }));
            let record = Record { time: revision.time.0, late: revision.late, later_than: 0, kind };
            revision.body.append(encode(record), &self.scratch)?;
        }
        if has_events && !response.fragment {
            complete.extend(self.partial.take());
        }
        Ok(complete)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use etcd_proto::mvccpb::KeyValue;

    pub(in super::super) fn salt() -> Salt {
        Salt::new(&Recipients::default())
    }

    fn response(puts: &[(i64, &str)], fragment: bool) -> WatchResponse {
        let event = |(mod_revision, value): &(i64, &str)| {
            let value = value.as_bytes().to_vec().into();
            let kv = KeyValue { mod_revision: *mod_revision, value, ..KeyValue::default() };
            Event { kv: Some(kv), ..Event::default() }
        };
        WatchResponse { events: puts.iter().map(event).collect(), fragment, ..Default::default() }
    }

    pub(in super::super) fn revisions(puts: &[(i64, &str)]) -> Vec<Revision> {
        let mut assembler = Assembler::new(salt(), std::env::temp_dir());
        assembler.push(response(puts, false), Time(1), false).unwrap()
    }

    #[test]
    fn a_revision_is_complete_only_after_its_last_fragment_and_has_the_same_digest() {
        let puts = [(2, "a"), (3, "b"), (3, "c"), (3, "d"), (4, "e")];
        let digests = |all: &[Revision]| -> Vec<_> {
            all.iter().map(|revision| (revision.number, revision.digest_after(0))).collect()
        };
        for cut in 1..puts.len() {
            let mut assembler = Assembler::new(salt(), std::env::temp_dir());
            let mut all = assembler.push(response(&puts[..cut], true), Time(1), false).unwrap();
            assert!(all.iter().all(|revision| revision.number < puts[cut - 1].0));
            all.extend(assembler.push(response(&puts[cut..], false), Time(2), false).unwrap());
            assert_eq!(digests(&all), digests(&revisions(&puts)));
        }
        assert_ne!(digests(&revisions(&[(2, "a")])), digests(&revisions(&[(2, "b")])));
    }

    #[test]
    fn a_large_revision_moves_to_a_file() {
        let scratch = tempfile::tempdir().unwrap();
        let mut assembler = Assembler::new(salt(), scratch.path().into());
        let value = "v".repeat(MAX_MEMORY_BYTES / 2 + 1);
        assert!(assembler.push(response(&[(2, &value)], true), Time(1), false).unwrap().is_empty());
        let all = assembler.push(response(&[(2, &value)], false), Time(2), false).unwrap();
        let [Revision { body: Body::File(file), .. }] = all.as_slice() else { panic!() };
        let mut bytes = vec![0; file.len() as usize];
        file.read_exact_at(&mut bytes, 0).unwrap();
        let records = Segment::decode(bytes.as_slice()).unwrap().records;
        assert_eq!(records.iter().map(|record| record.time).collect::<Vec<_>>(), [1, 1]);
    }
}
