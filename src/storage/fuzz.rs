//! Fuzz targets for the data directory's files, fjall's journal and bbolt.

use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use super::applied_mark::AppliedMark;
use super::datadir::MEMBER;
use super::fjall_workarounds::{journal, verify};
use super::format::{self, Phase};
use super::{bbolt, contact_mark, generations, history_file};
use etcd_base::types::fuzz::{Seed, in_temp_dir};

/// Fuzzes the parsers of `format`, `CURRENT` and fjall's `current`. Whatever parses must survive a
/// round trip.
pub fn format(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(header) = format::decode(Path::new("header"), &text) {
        assert_eq!(
            format::decode(Path::new("header"), &format::encode(&header)).ok(),
            Some(header)
        );
    }
    let _ = history_file::decode(bytes);
    if let Some(number) = generations::read_current(&text) {
        assert_eq!(generations::current_text(number), text);
    }
    // Verification must fail, because the fjall manifest that the input names does not exist.
    assert!(verify::manifest(Path::new("/nowhere"), "current".into(), bytes).is_err());
}

/// Reads the input as `member/applied`, as `member/contact`, and under a valid checksum as
/// `member/history`.
pub fn marks(bytes: &[u8]) {
    let json = String::from_utf8_lossy(bytes);
    let _ =
        history_file::decode(format!("{json}\nchecksum: {}", format::checksum(&json)).as_bytes());
    in_temp_dir(|dir| {
        let member = dir.join(MEMBER);
        let write = |name| std::fs::write(member.join(name), bytes).is_ok();
        if std::fs::create_dir(&member).is_ok() && write("applied") && write("contact") {
            let _ = (AppliedMark::of(dir).read(), contact_mark::read(dir));
        }
    });
}

/// Fuzzes journal repair. As the newest journal the input must be intact after one repair; as an
/// older journal it must be accepted only if it is intact.
pub fn journal(bytes: &[u8]) {
    in_temp_dir(|folder| {
        let older = folder.join("1.jnl");
        if std::fs::write(&older, bytes).is_err() {
            return;
        }
        let note = String::from_utf8_lossy(bytes);
        if let Some(cut) = journal::Cut::read(folder, &note) {
            assert_eq!(journal::Cut::read(folder, &cut.note()), Some(cut));
        }
        let mended = journal::repair(folder).is_ok();
        if mended {
            assert!(matches!(journal::repair(folder), Ok(None)), "mended twice");
        }
        let newest = std::fs::write(folder.join("2.jnl"), []);
        assert!(
            newest.is_err() || journal::repair(folder).is_ok_and(|cut| cut.is_none()) == mended
        );
    });
}

/// Fuzzes the bbolt reader. The meta pages are replaced with valid ones, because their checksum
/// would reject nearly every input.
pub fn bolt(bytes: &[u8]) {
    let mut bytes = bytes.to_vec();
    let sample = bbolt::sample::file();
    let meta = ..2 * bbolt::sample::PAGE;
    if let (Some(target), Some(whole)) = (bytes.get_mut(meta), sample.get(meta)) {
        target.copy_from_slice(whole);
    }
    in_temp_dir(|folder| {
        let path = folder.join("db");
        let written = std::fs::write(&path, &bytes).and_then(|()| std::fs::File::open(&path));
        let Ok(file) = written else { return };
        let Ok(bolt) = bbolt::read::Bolt::open(file, bytes.len() as u64, &path) else { return };
        let whole = bolt.check_pages().is_empty();
        let mut pairs =
            bolt.buckets().map(|bucket| bucket.map(|(_, pairs)| pairs.map(|pair| pair.is_ok())));
        let read = pairs.all(|pairs| pairs.is_ok_and(|mut pairs| pairs.all(|pair| pair)));
        assert!(read || !whole, "a file without a fault is not read");
    });
}

pub fn seeds() -> Vec<Seed> {
    let header = |phase: Phase| format::encode(&phase.into()).into_bytes();
    let pointer = [&7_u64.to_le_bytes()[..], &[1; 16], &[0]].concat();
    let mut torn = [batch(3, &[item()]), batch(4, &[item(), clear()])].concat();
    let whole = [torn.clone(), vec![0; 64]].concat();
    torn.truncate(torn.len() - 30);
    vec![
        Seed::new("data_dir", "starting", header(Phase::Starting)),
        Seed::new("data_dir", "started", header(Phase::Started(b"member=1 cluster=2".to_vec()))),
        Seed::new("data_dir", "current", generations::current_text(12).into_bytes()),
        Seed::new("data_dir", "pointer", pointer),
        Seed::new("bolt", "sample", bbolt::sample::file()),
        Seed::new("journal", "two_batches", whole),
        Seed::new("journal", "torn", torn),
    ]
}

/// Encodes a batch in fjall's journal format.
fn batch(number: u64, items: &[Vec<u8>]) -> Vec<u8> {
    let count = u32::try_from(items.len()).unwrap_or_default();
    let items = items.concat();
    let sum = xxh3_64(&items).to_le_bytes();
    let start = [&[1][..], &count.to_le_bytes(), &number.to_le_bytes()].concat();
    [&start[..], &items, &[3], &sum, b"FJL\x03"].concat()
}

fn item() -> Vec<u8> {
    let head = [&[2, 0, 0][..], &1_u64.to_le_bytes(), &3_u16.to_le_bytes()].concat();
    [&head[..], &5_u32.to_le_bytes(), &5_u32.to_le_bytes(), b"keyvalue"].concat()
}

fn clear() -> Vec<u8> {
    [&[4][..], &1_u64.to_le_bytes()].concat()
}
