//! Tests of the bbolt reader on intact and damaged files.

use std::fs::{self, File};
use std::path::Path;

use tempfile::NamedTempFile;

use super::page::{HEADER_BYTES, Meta};
use super::read::{Bolt, BoltError};
use super::sample::{self, PAGE};
use super::tree::PageError;

fn open(bytes: &[u8]) -> Result<Bolt, BoltError> {
    let file = NamedTempFile::new().unwrap();
    fs::write(file.path(), bytes).unwrap();
    Bolt::open(File::open(file.path()).unwrap(), bytes.len() as u64, Path::new("s.db"))
}

fn with(change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = sample::file();
    change(&mut bytes);
    bytes
}

type Pair = (Vec<u8>, Vec<u8>);

fn read(bolt: &Bolt, bucket: &str) -> Result<Vec<Pair>, BoltError> {
    let pair = |pair: Result<(bytes::Bytes, bytes::Bytes), BoltError>| {
        pair.map(|(key, value)| (key.to_vec(), value.to_vec()))
    };
    bolt.bucket(bucket.as_bytes())?.map(pair).collect()
}

#[test]
fn every_pair_is_read_in_order() {
    let bolt = open(&sample::file()).unwrap();
    let names: Vec<_> = bolt.buckets().map(|bucket| bucket.unwrap().0).collect();
    assert_eq!(names, ["inline", "key"]);
    assert_eq!(read(&bolt, "key").unwrap(), sample::pairs());
    assert_eq!(read(&bolt, "inline").unwrap(), [(b"a".to_vec(), b"b".to_vec())]);
    assert!(read(&bolt, "missing").unwrap().is_empty());
    assert_eq!(bolt.bytes(), 7 * PAGE as u64);
    assert!(bolt.check_pages().is_empty(), "{:?}", bolt.check_pages());
}

#[test]
fn one_damaged_meta_page_is_made_up_for_by_the_other() {
    for page in [0, 1] {
        let bytes = with(|bytes| bytes[page * PAGE + 40] ^= 1);
        assert_eq!(read(&open(&bytes).unwrap(), "key").unwrap(), sample::pairs());
    }
    let both = with(|bytes| bytes[..2 * PAGE].fill(0));
    assert!(matches!(open(&both), Err(BoltError::Foreign { .. })));
    assert!(matches!(open(b"hello"), Err(BoltError::Foreign { .. })));
    let cut = with(|bytes| bytes.truncate(5 * PAGE));
    assert!(matches!(open(&cut), Err(BoltError::CutOff { expected: 3584, got: 2560, .. })));
}

#[test]
fn damaged_pages_are_named() {
    let element = |page: usize, index: usize| page * PAGE + HEADER_BYTES + 16 * index;
    for (bytes, page, expected) in [
        (with(|bytes| bytes[4 * PAGE..5 * PAGE].fill(0)), 4, PageError::Kind),
        (with(|bytes| bytes[5 * PAGE] = 9), 5, PageError::Id { got: 9 }),
        (with(|bytes| bytes[5 * PAGE + 12] = 200), 5, PageError::Overflow { got: 200 }),
        (with(|bytes| bytes[4 * PAGE + 12] = 1), 4, PageError::Overflow { got: 1 }),
        (with(|bytes| bytes[element(4, 2) + 9] = 200), 4, PageError::Element { number: 2 }),
        (with(|bytes| bytes[element(4, 1) + 4] += 1), 4, PageError::Disorder),
        (with(|bytes| bytes[element(3, 1) + 8] = 4), 4, PageError::Twice),
        (with(|bytes| bytes[element(3, 1) + 8] = 99), 99, PageError::OutOfBounds { pages: 7 }),
    ] {
        let bolt = open(&bytes).unwrap();
        let found = bolt.check_pages();
        let named = |error: &BoltError| matches!(error, BoltError::Damaged { page: at, error: why, .. } if (*at, *why) == (page, expected));
        assert!(found.iter().any(named), "{expected}: {found:?}");
        assert!(read(&bolt, "key").is_err(), "{expected}");
    }
}

#[test]
fn pages_that_lead_in_circles_come_to_an_end() {
    let bytes = with(|bytes| {
        for index in 0..2 {
            bytes[3 * PAGE + HEADER_BYTES + 16 * index + 8] = 3;
        }
    });
    let bolt = open(&bytes).unwrap();
    assert!(read(&bolt, "key").is_err());
    assert_eq!(bolt.check_pages().len(), 2);
}

#[test]
fn the_sum_of_a_meta_page_hides_no_nonsense() {
    let bytes = with(|bytes| {
        for page in [0, 1] {
            let at = page * PAGE + HEADER_BYTES;
            let meta = Meta::decode(&bytes[at..]).unwrap();
            let nonsense = Meta { page_bytes: 0, high_water: u64::MAX, ..meta };
            bytes[at..at + Meta::BYTES].copy_from_slice(&nonsense.encode());
        }
    });
    assert!(open(&bytes).is_err());
}
