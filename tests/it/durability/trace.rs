//! Parses the trace that the disk shim writes; see `shim.c`.

use std::path::PathBuf;

/// One traced file system call: a change or a sync.
pub(super) struct Record<'a> {
    pub(super) kind: u32,
    pub(super) file: u64,
    pub(super) offset: u64,
    pub(super) length: u64,
    pub(super) size: u64,
    pub(super) first: PathBuf,
    pub(super) second: PathBuf,
    pub(super) data: &'a [u8],
    pub(super) end: usize,
}

impl<'a> Record<'a> {
    pub(super) const CREATE: u32 = 1;
    pub(super) const OPEN: u32 = 2;
    pub(super) const WRITE: u32 = 3;
    pub(super) const TRUNCATE: u32 = 4;
    pub(super) const SYNC_FILE: u32 = 5;
    pub(super) const SYNC_DIR: u32 = 6;
    pub(super) const RENAME: u32 = 7;
    pub(super) const UNLINK: u32 = 8;
    pub(super) const MKDIR: u32 = 9;
    pub(super) const RMDIR: u32 = 10;
    const HEAD: usize = 48;

    /// Parses the record at offset `at`; `None` at the end, or if the process was killed while
    /// writing it.
    pub(super) fn read(bytes: &'a [u8], at: usize) -> Option<Self> {
        let head = bytes.get(at..at + Self::HEAD)?;
        let word = |at: usize| u32::from_ne_bytes(head[at..at + 4].try_into().unwrap());
        let long = |at: usize| u64::from_ne_bytes(head[at..at + 8].try_into().unwrap());
        let [first, second, data] = [4, 8, 12].map(|at| usize::try_from(word(at)).unwrap());
        let mut rest = bytes.get(at + Self::HEAD..at + Self::HEAD + first + second + data)?;
        let mut take = |length| rest.split_off(..length).unwrap();
        let path = |bytes: &[u8]| PathBuf::from(str::from_utf8(bytes).unwrap());
        Some(Self {
            kind: word(0),
            file: long(16),
            offset: long(24),
            length: long(32),
            size: long(40),
            first: path(take(first)),
            second: path(take(second)),
            data: take(data),
            end: at + Self::HEAD + first + second + data,
        })
    }
}

/// The trace offsets after each directory operation and each sync. A power cut at any other point
/// has no additional outcomes.
pub(super) fn steps(trace: &[u8]) -> Vec<usize> {
    let mut steps = Vec::new();
    let mut at = 0;
    while let Some(record) = Record::read(trace, at) {
        at = record.end;
        steps.extend((!matches!(record.kind, Record::WRITE | Record::TRUNCATE)).then_some(at));
    }
    steps
}
