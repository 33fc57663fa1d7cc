//! A sparse in-memory copy of a file's contents.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

pub(super) const PAGE: usize = 4096;
/// The unit that a disk writes atomically.
pub(super) const SECTOR: usize = 512;

/// A file's contents; missing pages are zero.
#[derive(Clone, Default)]
pub(super) struct Content {
    pub(super) len: u64,
    pub(super) pages: BTreeMap<u64, Box<[u8; PAGE]>>,
}

impl Content {
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) {
        let mut done = 0;
        while done < data.len() {
            let at = offset + done as u64;
            let within = usize::try_from(at % PAGE as u64).unwrap();
            let step = (PAGE - within).min(data.len() - done);
            let page = self.pages.entry(at / PAGE as u64).or_insert_with(|| Box::new([0; PAGE]));
            page[within..within + step].copy_from_slice(&data[done..done + step]);
            done += step;
        }
        self.len = self.len.max(offset + data.len() as u64);
    }

    /// The sector at `offset`, cut short at the end of the file.
    pub(super) fn sector(&self, offset: u64) -> &[u8] {
        let left = usize::try_from(self.len - offset).unwrap();
        let within = usize::try_from(offset % PAGE as u64).unwrap();
        let page = self.pages.get(&(offset / PAGE as u64)).map_or(&[0; PAGE], Box::as_ref);
        &page[within..within + left.min(SECTOR)]
    }

    /// The numbers of the pages that are not the same in `other`.
    pub(super) fn changed_pages(&self, other: &Self) -> BTreeSet<u64> {
        let page = |content: &Self, number| content.pages.get(number).map_or([0; PAGE], |p| **p);
        let numbers = self.pages.keys().chain(other.pages.keys());
        numbers.filter(|number| page(self, number) != page(other, number)).copied().collect()
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        self.len == other.len && self.changed_pages(other).is_empty()
    }

    pub(super) fn truncate(&mut self, len: u64) {
        if len < self.len {
            let page = len / PAGE as u64;
            self.pages.split_off(&(page + 1));
            if let Some(last) = self.pages.get_mut(&page) {
                last[usize::try_from(len % PAGE as u64).unwrap()..].fill(0);
            }
        }
        self.len = len;
    }

    pub(super) fn read(path: &Path) -> Self {
        let mut content = Self::default();
        let bytes = fs::read(path).unwrap();
        for (number, page) in (0_u64..).zip(bytes.chunks(PAGE)) {
            // Compare slices, because a byte loop is slow in debug builds.
            if *page != [0; PAGE][..page.len()] {
                content.write(number * PAGE as u64, page);
            }
        }
        content.len = bytes.len() as u64;
        content
    }

    pub(super) fn save(&self, path: &Path) {
        let mut options = File::options();
        let file = options.write(true).create_new(true).mode(0o600).open(path).unwrap();
        file.set_len(self.len).unwrap();
        for (number, page) in &self.pages {
            let offset = number * PAGE as u64;
            let length = usize::try_from(self.len.saturating_sub(offset)).unwrap().min(PAGE);
            file.write_all_at(&page[..length], offset).unwrap();
        }
    }
}
