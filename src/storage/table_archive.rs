//! Tables and manifests of the state database as archives, read before fjall does.
//!
//! fjall reserves memory for as many sections as a table's list says, before it compares the list with its checksum:
//! for a flipped bit it asks for a hundred gigabytes, and the process ends without a word about the file. The list of
//! each valid table is compared here. That reads two hundred bytes of each; the rest is compared when it is read.
//!
//! ```text
//! file       sections, list, trailer
//! list       "TOC!" | sections u32 | each: position u64, length u64, length of the name u16, name
//! trailer    "SFA!" | version 1 u8 | kind of checksum 0 u8 | XXH3 of the list u128 | its position u64 | its length u64
//! "tables"   of a manifest: levels u8 | each: runs u8 | each: tables u32 | each: number u64, kind of checksum u8,
//!            checksum u128, number of the newest batch u64
//! ```

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_128;

use super::error::StorageError;

const TRAILER: u64 = 38;
const TRAILER_START: &[u8] = b"SFA!\x01\0";
const LIST_START: &[u8] = b"TOC!";
/// No list is longer: its sections are named by the library, and there are ten.
const LONGEST_LIST: u64 = 1 << 16;

/// Compares the list of sections of a table with its checksum.
///
/// # Errors
/// It is not as it was written, or not there.
pub(super) fn check_table(path: &Path) -> Result<(), StorageError> {
    let damaged =
        |why: &str| StorageError::Damaged { path: path.to_path_buf(), why: why.to_owned() };
    match list(path) {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(why)) => Err(damaged(why)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(damaged("it is missing")),
        Err(error) => Err(StorageError::io("read", path)(error)),
    }
}

/// The list of sections at the end of an archive, or what is wrong with it.
fn list(path: &Path) -> io::Result<Result<Vec<u8>, &'static str>> {
    let file = File::open(path)?;
    let Some(end) = file.metadata()?.len().checked_sub(TRAILER) else {
        return Ok(Err("it is too short"));
    };
    let mut trailer = [0; TRAILER as usize];
    file.read_exact_at(&mut trailer, end)?;
    let Some(Trailer { sum, position, length }) = Trailer::read(&trailer) else {
        return Ok(Err("it does not end as a table does"));
    };
    if length > LONGEST_LIST || position.checked_add(length) != Some(end) {
        return Ok(Err("its list of sections is not where its end says"));
    }
    let mut list = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut list, position)?;
    let is_whole = list.starts_with(LIST_START) && xxh3_128(&list) == sum;
    Ok(if is_whole { Ok(list) } else { Err("its list of sections does not match its checksum") })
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

/// The numbers of the tables that a manifest says are valid; nothing if it cannot be read.
pub(super) fn tables(manifest: &Path) -> Option<Vec<u64>> {
    let list = list(manifest).ok()?.ok()?;
    let (position, length) = section(&list, b"tables")?;
    let file = File::open(manifest).ok()?;
    if length > file.metadata().ok()?.len() {
        return None;
    }
    let mut bytes = vec![0; usize::try_from(length).ok()?];
    file.read_exact_at(&mut bytes, position).ok()?;
    numbers(&bytes)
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

/// Where a section lies, and how long it is.
fn section(list: &[u8], name: &[u8]) -> Option<(u64, u64)> {
    let mut rest = list.strip_prefix(LIST_START)?;
    for _ in 0..u32::from_le_bytes(take(&mut rest)?) {
        let place = (u64::from_le_bytes(take(&mut rest)?), u64::from_le_bytes(take(&mut rest)?));
        let length = u16::from_le_bytes(take(&mut rest)?);
        let (found, after) = rest.split_at_checked(length.into())?;
        if found == name {
            return Some(place);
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
    use crate::storage::engine::{Engine, Options, Space};

    /// A database with a table, and the table.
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
        // Among them the count of sections and the place of the list.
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
        // The remains of a table that was never valid do not matter.
        fs::write(table.with_file_name("4711"), "half").unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        assert_eq!(engine.get(Space::Records, b"k").unwrap().unwrap(), "v");
    }
}
