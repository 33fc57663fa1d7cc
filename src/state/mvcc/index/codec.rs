//! Encoding of index entries in checkpoints: varints, and keys prefix-compressed against the
//! previous key.

use super::KeyMeta;
use super::key_entry::{Slot, Write};
use super::key_history::Record;
use super::keys::shared;
use etcd_base::types::revision::Revision;

pub(super) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a zigzag-encoded varint, so that small negative numbers stay short.
fn put_signed(out: &mut Vec<u8>, number: i64) {
    put_number(out, ((number << 1) ^ (number >> 63)).cast_unsigned());
}

/// What a checkpoint holds for one key. Its buffers are reused from key to key.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    /// The key's records, oldest first.
    pub(super) records: Vec<Record>,
    /// The key's state after the last of `records`; `None` if that is a tombstone.
    pub(super) meta: Option<KeyMeta>,
}

impl Entry {
    pub(super) fn set(&mut self, other: &Self) {
        self.key.clone_from(&other.key);
        self.records.clone_from(&other.records);
        self.meta = other.meta;
    }

    /// Takes the records of `slot` above main revision `above`.
    pub(super) fn set_from_slot(&mut self, key: &[u8], slot: &Slot, above: i64) {
        key.clone_into(&mut self.key);
        self.records.clear();
        self.records.extend(slot.newest_first().take_while(|record| record.main > above));
        self.records.reverse();
        self.meta = slot.meta();
    }

    /// Adds a later entry of the same key. Returns `false` if its records are not newer.
    pub(super) fn append(&mut self, later: &Self) -> bool {
        let revision = |record: &Record| record.revision();
        let is_newer = self.records.last().map(revision) < later.records.first().map(revision);
        self.records.extend_from_slice(&later.records);
        self.meta = later.meta;
        is_newer
    }

    /// The key's slot in the index; `None` if it has no records.
    pub(super) fn slot(&self) -> Option<Slot> {
        let (newest, past) = self.records.split_last()?;
        let write = match self.meta.zip(newest.value_len()) {
            Some((meta, value_len)) => Write::Restore(meta, value_len),
            None => Write::Delete(newest.revision()),
        };
        Some(Slot::with_past(write, past.to_vec()))
    }
}

/// Appends an entry: its key, prefix-compressed against `last`, then its records and metadata.
pub(super) fn put_entry(out: &mut Vec<u8>, last: &[u8], entry: &Entry) {
    let Entry { key, records, meta } = entry;
    let common = shared(last, key);
    put_number(out, common as u64);
    put_number(out, (key.len() - common) as u64);
    out.extend_from_slice(&key[common..]);
    put_number(out, records.len() as u64);
    let mut before = 0;
    for record in records {
        put_signed(out, record.main.wrapping_sub(before));
        put_number(out, (u64::from(record.sub) << 1) | u64::from(record.is_tombstone()));
        if let Some(value_len) = record.value_len() {
            put_number(out, u64::from(value_len));
        }
        before = record.main;
    }
    if let Some(meta) = meta {
        put_signed(out, before.wrapping_sub(meta.create));
        put_signed(out, meta.version);
        put_signed(out, meta.lease);
    }
}

/// A bounds-checked cursor over checkpoint bytes, which may be corrupt.
#[derive(Debug)]
pub(super) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(super) fn remaining(&self) -> usize {
        self.0.len()
    }

    fn bytes(&mut self, count: u64) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(usize::try_from(count).ok()?)?;
        self.0 = rest;
        Some(taken)
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            let bits = u64::from(byte & 0x7f);
            if (bits << shift) >> shift != bits {
                return None;
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn signed(&mut self) -> Option<i64> {
        let number = self.number()?;
        Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    /// Decodes what [`put_entry`] wrote into `entry`, which must hold the previous key. Returns
    /// `None` if the bytes are malformed.
    pub(super) fn entry(&mut self, entry: &mut Entry) -> Option<()> {
        let Entry { key, records, meta } = entry;
        let common = usize::try_from(self.number()?).ok().filter(|common| *common <= key.len())?;
        let length = self.number()?;
        let rest = self.bytes(length)?;
        key.truncate(common);
        key.extend_from_slice(rest);
        self.records(records)?;
        let newest = records.last()?;
        *meta = match newest.value() {
            None => None,
            Some(modified) => Some(KeyMeta {
                create: modified.main.wrapping_sub(self.signed()?),
                modified,
                version: self.signed().filter(|version| *version > 0)?,
                lease: self.signed()?,
            }),
        };
        Some(())
    }

    fn records(&mut self, records: &mut Vec<Record>) -> Option<()> {
        let count = self.number()?;
        records.clear();
        let mut last = Revision::new(0, -1);
        for _ in 0..count {
            let main = last.main.wrapping_add(self.signed()?);
            let packed = self.number()?;
            let at = Revision::new(main, i64::try_from(packed >> 1).ok()?);
            if at <= last || at.sub > i64::from(u32::MAX) {
                return None;
            }
            let is_put = packed & 1 == 0;
            let value_len = if is_put { Some(u32::try_from(self.number()?).ok()?) } else { None };
            records.push(Record::new(at, value_len));
            last = at;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_every_size_read_back() {
        let list = [0, 1, 63, 64, -1, -64, -65, i64::MAX, i64::MIN, 1 << 40];
        let mut out = Vec::new();
        list.iter().for_each(|number| put_signed(&mut out, *number));
        let mut reader = Reader::new(&out);
        list.iter().for_each(|number| assert_eq!(reader.signed(), Some(*number)));
        assert_eq!((reader.number(), Reader::new(&[0xff; 10]).number()), (None, None));
    }

    #[test]
    fn an_entry_cut_anywhere_is_refused() {
        let at = |main| Revision::new(main, 3);
        let mut slot = Slot::new(Write::Put { at: at(1 << 33), lease: -5, value_len: 70_000 });
        slot.write(Write::Delete(at(1 << 34)));
        slot.write(Write::Put { at: at(1 << 35), lease: 9, value_len: 0 });
        let mut out = Vec::new();
        let mut entry = Entry::default();
        entry.set_from_slot(b"/a/c/d", &slot, 0);
        put_entry(&mut out, b"/a/b", &entry);
        let after = |key: &[u8]| Entry { key: key.to_vec(), ..Entry::default() };
        let mut entry = after(b"/a/b");
        Reader::new(&out).entry(&mut entry).unwrap();
        let back = entry.slot().unwrap();
        assert_eq!((entry.key.as_slice(), back.meta()), (&b"/a/c/d"[..], slot.meta()));
        assert!(back.newest_first().eq(slot.newest_first()));
        for cut in 0..out.len() {
            assert!(Reader::new(&out[..cut]).entry(&mut after(b"/a/b")).is_none(), "{cut}");
        }
        // Decoding fails if the prefix shared with the previous key is longer than that key.
        assert!(Reader::new(&out).entry(&mut after(b"/")).is_none());
    }
}
