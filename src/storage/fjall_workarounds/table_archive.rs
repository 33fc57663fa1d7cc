//! Validates the archive structure of fjall's tables and manifests before fjall reads them.
//!
//! fjall refuses a table with a damaged section list without naming the file. This module verifies
//! the list of every live table, about 200 bytes each; fjall verifies the blocks on read.
//!
//! ```text
//! file       sections, list, trailer
//! list       "TOC!" | sections u32 | each: position u64, length u64, length of the name u16, name
//! trailer    "SFA!" | version 1 u8 | kind of checksum 0 u8 | XXH3 of the list u128 | its position u64 | its length u64
//! "tables"   of a manifest: levels u8 | each: runs u8 | each: tables u32 | each: number u64, kind of checksum u8,
//!            checksum u128, number of the newest batch u64
//! "meta"     of a table: an uncompressed block, in which each number is: its name, 8 u8, its value u64
//! ```

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_128;

use crate::error::StorageError;

const TRAILER: u64 = 38;
const TRAILER_START: &[u8] = b"SFA!\x01\0";
const LIST_START: &[u8] = b"TOC!";
/// Size limit of a section list. fjall writes about ten sections with short names.
const MAX_LIST_BYTES: u64 = 1 << 16;

/// Verifies the checksum of a table's section list.
pub(crate) fn check_table(path: &Path) -> Result<(), StorageError> {
    let damaged =
        |why: &str| StorageError::Damaged { path: path.to_path_buf(), why: why.to_owned() };
    match list(path) {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(why)) => Err(damaged(why)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(damaged("it is missing")),
        Err(error) => Err(StorageError::io("read", path)(error)),
    }
}

/// Reads the section list at the end of an archive; the inner error describes damage.
fn list(path: &Path) -> io::Result<Result<Vec<u8>, &'static str>> {
    let file = File::open(path)?;
    let Some(end) = file.metadata()?.len().checked_sub(TRAILER) else {
        return Ok(Err("it is too short"));
    };
    let mut trailer = [0; TRAILER as usize];
    file.read_exact_at(&mut trailer, end)?;
    let Some(Trailer { sum, position, length }) = Trailer::read(&trailer) else {
        return Ok(Err("the table file has no valid trailer"));
    };
    if length > MAX_LIST_BYTES || position.checked_add(length) != Some(end) {
        return Ok(Err("the list of sections is not at the offset that the trailer gives"));
    }
    let mut list = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut list, position)?;
    let is_whole = list.starts_with(LIST_START) && xxh3_128(&list) == sum;
    Ok(if is_whole {
        Ok(list)
    } else {
        Err("the table file's list of sections does not match its checksum")
    })
}

struct Trailer {
    sum: u128,
    position: u64,
    length: u64,
}

impl Trailer {
    fn read(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(TRAILER_START)?;
        let sum = u128::from_le_bytes(take(&mut rest)?);
        let position = u64::from_le_bytes(take(&mut rest)?);
        Some(Self { sum, position, length: u64::from_le_bytes(take(&mut rest)?) })
    }
}

/// The IDs of the live tables in a manifest; `None` if it cannot be parsed.
pub(crate) fn tables(manifest: &Path) -> Option<Vec<u64>> {
    numbers(&read_section(manifest, b"tables")?)
}

/// The number of items in a table, and their bytes before compression.
pub(crate) fn contents(table: &Path) -> Option<(u64, u64)> {
    let meta = read_section(table, b"meta")?;
    let number = |name: &[u8]| {
        let start = meta.windows(name.len()).position(|found| found == name)?;
        let mut value = meta.get(start + name.len()..)?.strip_prefix(b"\x08")?;
        Some(u64::from_le_bytes(take(&mut value)?))
    };
    Some((number(b"item_count")?, number(b"user_data_size")?))
}

fn read_section(archive: &Path, name: &[u8]) -> Option<Vec<u8>> {
    let list = list(archive).ok()?.ok()?;
    let (position, length) = section(&list, name)?;
    let file = File::open(archive).ok()?;
    if length > file.metadata().ok()?.len() {
        return None;
    }
    let mut bytes = vec![0; usize::try_from(length).ok()?];
    file.read_exact_at(&mut bytes, position).ok()?;
    Some(bytes)
}

fn numbers(mut rest: &[u8]) -> Option<Vec<u64>> {
    let mut numbers = Vec::new();
    let [levels] = take(&mut rest)?;
    for _ in 0..levels {
        let [runs] = take(&mut rest)?;
        for _ in 0..runs {
            for _ in 0..u32::from_le_bytes(take(&mut rest)?) {
                numbers.push(u64::from_le_bytes(take(&mut rest)?));
                take::<{ 1 + 16 + 8 }>(&mut rest)?;
            }
        }
    }
    Some(numbers)
}

/// Offset and length of the named section.
fn section(list: &[u8], name: &[u8]) -> Option<(u64, u64)> {
    let mut rest = list.strip_prefix(LIST_START)?;
    for _ in 0..u32::from_le_bytes(take(&mut rest)?) {
        let extent = (u64::from_le_bytes(take(&mut rest)?), u64::from_le_bytes(take(&mut rest)?));
        let length = u16::from_le_bytes(take(&mut rest)?);
        let (found, after) = rest.split_at_checked(length.into())?;
        if found == name {
            return Some(extent);
        }
        rest = after;
    }
    None
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, left) = rest.split_first_chunk()?;
    *rest = left;
    Some(*taken)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;
    use crate::engine::{Engine, Options, Space};

    fn database(dir: &Path) -> PathBuf {
        let engine = Engine::open(dir, &Options::default()).unwrap();
        let mut batch = engine.batch();
        batch.put(Space::Records, b"k", b"v");
        batch.commit().unwrap();
        engine.flush().unwrap();
        let tables = engine.database().unwrap().space(Space::Records).path().join("tables");
        fs::read_dir(tables).unwrap().next().unwrap().unwrap().path()
    }

    fn refusal(dir: &Path) -> String {
        match Engine::open(dir, &Options::default()) {
            Err(error) => error.to_string(),
            Ok(_) => panic!("it opens"),
        }
    }

    #[test]
    fn a_bit_flipped_anywhere_in_what_a_start_trusts_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let table = database(dir.path());
        let whole = fs::read(&table).unwrap();
        let list = whole.windows(4).rposition(|bytes| bytes == LIST_START).unwrap();
        // Damage each byte around the table file's section count, and each byte of its trailer.
        for at in (list..list + 12).chain(whole.len() - 38..whole.len()) {
            let mut harmed = whole.clone();
            harmed[at] ^= 0x80;
            fs::write(&table, harmed).unwrap();
            let refusal = refusal(dir.path());
            assert!(refusal.contains(&table.display().to_string()), "byte {at}: {refusal}");
        }
        fs::write(&table, &whole[..20]).unwrap();
        assert!(refusal(dir.path()).contains("it is too short"));
        fs::remove_file(&table).unwrap();
        assert!(refusal(dir.path()).contains("it is missing"));
        fs::write(&table, whole).unwrap();
        // A partial table that no manifest lists must be ignored.
        fs::write(table.with_file_name("4711"), "half").unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        assert_eq!(engine.get(Space::Records, b"k").unwrap().unwrap(), "v");
    }
}
