//! Simulates a power cut from a trace of writes and syncs.
//!
//! The preloaded shim records every change and every sync, and this module replays them. A sync
//! makes all earlier writes to its file durable. Any other write may be lost, entirely or by
//! 512-byte sectors. Directory operations become durable in order, as in journaling file systems,
//! but only through a directory sync, which is stricter than those.

mod content;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use self::content::{Content, PAGE, SECTOR};
use super::trace::Record;

#[derive(Clone)]
enum Change {
    /// Data written at an offset.
    Write(u64, Vec<u8>),
    /// A new file length, shorter or longer.
    Truncate(u64),
    /// A minimum file length, from an allocation that the shim did not intercept.
    Grow(u64),
}

impl Change {
    fn apply(&self, content: &mut Content) {
        match self {
            Self::Write(offset, data) => content.write(*offset, data),
            Self::Truncate(len) => content.truncate(*len),
            Self::Grow(len) => content.len = content.len.max(*len),
        }
    }

    /// Applies a random subset of a write's sectors. Sectors are taken from `now`, the contents
    /// after the write, so they include earlier writes to the same sector.
    fn tear(&self, content: &mut Content, now: &Content, rng: &mut Rng) {
        let Self::Write(offset, data) = self else { return self.apply(content) };
        let first = offset - offset % SECTOR as u64;
        for at in (first..offset + data.len() as u64).step_by(SECTOR) {
            if rng.usize(..4) > 0 {
                content.write(at, now.sector(at));
            }
        }
    }
}

#[derive(Clone, Default)]
struct FileState {
    durable: Content,
    pending: Vec<(u64, Change)>,
}

impl FileState {
    fn newest(&self) -> Content {
        let mut content = self.durable.clone();
        self.pending.iter().for_each(|(_, change)| change.apply(&mut content));
        content
    }

    fn sync(&mut self, upto: u64) {
        let kept = self.pending.split_off(self.pending.partition_point(|(at, _)| *at < upto));
        for (_, change) in std::mem::replace(&mut self.pending, kept) {
            change.apply(&mut self.durable);
        }
    }

    /// A random possible content of the file after a power cut.
    fn after_cut(&self, rng: &mut Rng) -> Content {
        match rng.usize(..4) {
            0 => return self.durable.clone(),
            1 => return self.newest(),
            _ => {}
        }
        let mut now = self.durable.clone();
        let mut content = now.clone();
        for (_, change) in &self.pending {
            change.apply(&mut now);
            if rng.bool() {
                change.tear(&mut content, &now, rng);
            }
        }
        content
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Node {
    Folder,
    File(usize),
}

#[derive(Clone)]
enum Naming {
    Set(PathBuf, Node),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
}

type Names = BTreeMap<PathBuf, Node>;

impl Naming {
    fn apply(&self, names: &mut Names) {
        match self {
            Self::Set(path, node) => {
                names.insert(path.clone(), *node);
            }
            Self::Remove(path) => {
                names.remove(path);
            }
            Self::Rename(from, to) => {
                // Renaming a directory moves its descendants, which follow it in the sorted map.
                let inside = names.range(from.clone()..).take_while(|(at, _)| at.starts_with(from));
                let moved: Vec<PathBuf> = inside.map(|(path, _)| path.clone()).collect();
                for path in moved {
                    let rest = path.strip_prefix(from).unwrap();
                    let new = if path == *from { to.clone() } else { to.join(rest) };
                    let node = names.remove(&path).unwrap();
                    names.insert(new, node);
                }
            }
        }
    }
}

/// A model of a data directory: its durable state, and the changes since.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    root: PathBuf,
    files: Vec<FileState>,
    durable: Names,
    newest: Names,
    pending: Vec<(u64, Naming)>,
}

impl Disk {
    /// Models the current contents of `root` as fully durable.
    pub(crate) fn settled(root: &Path) -> Self {
        let mut disk = Self { root: root.to_path_buf(), ..Self::default() };
        for (path, is_folder) in walk(root) {
            let node = if is_folder {
                Node::Folder
            } else {
                disk.add_file(FileState { durable: Content::read(&path), pending: Vec::new() })
            };
            disk.newest.insert(path, node);
        }
        disk.durable = disk.newest.clone();
        disk
    }

    fn add_file(&mut self, file: FileState) -> Node {
        self.files.push(file);
        Node::File(self.files.len() - 1)
    }

    /// Replays a process's trace, then adds the changes that it made but was killed before
    /// recording.
    pub(crate) fn replay(&mut self, trace: &Path) {
        self.play_all(&fs::read(trace).unwrap_or_default());
        // The next process's trace restarts at position zero, so date all pending changes before
        // it.
        for file in &mut self.files {
            file.pending.iter_mut().for_each(|(position, _)| *position = 0);
        }
        self.pending.iter_mut().for_each(|(position, _)| *position = 0);
        self.reconcile();
    }

    /// Replays a trace, or a prefix of one.
    pub(super) fn play_all(&mut self, trace: &[u8]) {
        let mut known = HashMap::new();
        let mut at = 0;
        while let Some(record) = Record::read(trace, at) {
            self.play(&record, at as u64, &mut known);
            at = record.end;
        }
    }

    fn play(&mut self, record: &Record<'_>, at: u64, known: &mut HashMap<u64, usize>) {
        match record.kind {
            Record::CREATE | Record::OPEN => {
                let node = match self.newest.get(&record.first) {
                    Some(node) if record.kind == Record::OPEN => *node,
                    _ => {
                        let node = self.add_file(FileState::default());
                        self.rename(at, Naming::Set(record.first.clone(), node));
                        node
                    }
                };
                let Node::File(file) = node else { panic!("{:?} is a folder", record.first) };
                known.insert(record.file, file);
            }
            // Unlinked scratch files are not modelled.
            Record::WRITE => {
                let Some(file) = known.get(&record.file) else { return };
                let file = &mut self.files[*file].pending;
                file.push((at, Change::Grow(record.size)));
                let length = usize::try_from(record.length).unwrap();
                let data =
                    if record.data.is_empty() { vec![0; length] } else { record.data.to_vec() };
                file.push((at, Change::Write(record.offset, data)));
            }
            Record::TRUNCATE => {
                if let Some(file) = known.get(&record.file) {
                    self.files[*file].pending.push((at, Change::Truncate(record.length)));
                }
            }
            Record::SYNC_FILE => {
                // A file that was only read has nothing to sync.
                if let Some(file) = known.get(&record.file) {
                    self.files[*file].sync(record.offset);
                }
            }
            Record::SYNC_DIR => {
                let upto = self.pending.partition_point(|(position, _)| *position < record.offset);
                for (_, change) in self.pending.drain(..upto) {
                    change.apply(&mut self.durable);
                }
            }
            Record::RENAME => {
                self.rename(at, Naming::Rename(record.first.clone(), record.second.clone()));
            }
            Record::UNLINK | Record::RMDIR => {
                self.rename(at, Naming::Remove(record.first.clone()));
            }
            Record::MKDIR => self.rename(at, Naming::Set(record.first.clone(), Node::Folder)),
            other => panic!("unknown record {other} at byte {at}"),
        }
    }

    fn rename(&mut self, at: u64, change: Naming) {
        change.apply(&mut self.newest);
        self.pending.push((at, change));
    }

    fn reconcile(&mut self) {
        let found: BTreeMap<PathBuf, bool> = walk(&self.root).into_iter().collect();
        let gone: Vec<PathBuf> =
            self.newest.keys().filter(|path| !found.contains_key(*path)).cloned().collect();
        for path in gone {
            let change = match self.new_name(&path, &found) {
                Some(to) => Naming::Rename(path, to),
                None => Naming::Remove(path),
            };
            self.rename(0, change);
        }
        for (path, is_folder) in found {
            match self.newest.get(&path).copied() {
                Some(Node::File(file)) => {
                    let content = Content::read(&path);
                    let believed = self.files[file].newest();
                    let pending = &mut self.files[file].pending;
                    if believed.len != content.len {
                        pending.push((0, Change::Truncate(content.len)));
                    }
                    for number in believed.changed_pages(&content) {
                        let offset = number * PAGE as u64;
                        let length = usize::try_from(content.len.saturating_sub(offset)).unwrap();
                        let page = content.pages.get(&number).map_or([0; PAGE], |page| **page);
                        let data = page[..length.min(PAGE)].to_vec();
                        pending.push((0, Change::Write(offset, data)));
                    }
                }
                Some(Node::Folder) => {}
                None if is_folder => self.rename(0, Naming::Set(path, Node::Folder)),
                None => {
                    let content = Content::read(&path);
                    let pages = content.pages.iter().map(|(number, page)| {
                        (0, Change::Write(number * PAGE as u64, page.to_vec()))
                    });
                    let mut pending: Vec<(u64, Change)> = pages.collect();
                    pending.push((0, Change::Truncate(content.len)));
                    let node = self.add_file(FileState { pending, ..FileState::default() });
                    self.rename(0, Naming::Set(path, node));
                }
            }
        }
    }

    /// Finds the new path of a file that an unrecorded rename moved away from `gone`. Modelling the
    /// rename as writes would let a power cut undo half of it.
    fn new_name(&self, gone: &Path, found: &BTreeMap<PathBuf, bool>) -> Option<PathBuf> {
        let Some(Node::File(file)) = self.newest.get(gone) else { return None };
        let content = self.files[*file].newest();
        let files = found.iter().filter(|(_, is_folder)| !**is_folder).map(|(path, _)| path);
        let mut changed = files.filter(|path| match self.newest.get(*path) {
            Some(Node::File(file)) => !self.files[*file].newest().is(&content),
            _ => true,
        });
        changed.find(|path| Content::read(path).is(&content)).cloned()
    }

    /// Simulates a power cut: rewrites the real directory to a random possible outcome, which is
    /// then durable.
    pub(crate) fn cut_power(&mut self, rng: &mut Rng) {
        let mut names = self.durable.clone();
        let kept = rng.usize(..self.pending.len() + 1);
        self.pending[..kept].iter().for_each(|(_, change)| change.apply(&mut names));
        fs::remove_dir_all(&self.root).unwrap();
        for (path, node) in &names {
            // Skip entries whose parent directory did not survive.
            match node {
                _ if path.parent().is_some_and(|parent| !parent.is_dir()) => {}
                Node::Folder => fs::DirBuilder::new().mode(0o700).create(path).unwrap(),
                Node::File(file) => self.files[*file].after_cut(rng).save(path),
            }
        }
        if !self.root.is_dir() {
            fs::DirBuilder::new().mode(0o700).create(&self.root).unwrap();
        }
        *self = Self::settled(&self.root);
    }
}

/// Lists `root` and all paths below it, parents first, each with whether it is a directory.
pub(crate) fn walk(root: &Path) -> Vec<(PathBuf, bool)> {
    let mut found = vec![(root.to_path_buf(), true)];
    let mut next = 0;
    while let Some((path, is_folder)) = found.get(next).cloned() {
        next += 1;
        if is_folder && path.is_dir() {
            for entry in fs::read_dir(&path).unwrap() {
                let path = entry.unwrap().path();
                let is_folder = path.is_dir();
                found.push((path, is_folder));
            }
        }
    }
    found
}

#[test]
fn a_sector_keeps_what_was_written_to_it_before() {
    let write = |offset, byte| (0, Change::Write(offset, vec![byte; 100]));
    let pending = vec![write(0, 1), write(100, 2), write(500, 3)];
    let file = FileState { pending, ..FileState::default() };
    let mut seen = BTreeSet::new();
    for seed in 0..1_000 {
        let left = file.after_cut(&mut Rng::with_seed(seed));
        let byte = |offset: u64| match left.len.checked_sub(offset) {
            None | Some(0) => 0,
            _ => left.sector(offset - offset % SECTOR as u64)
                [usize::try_from(offset).unwrap() % SECTOR],
        };
        seen.insert([byte(0), byte(100), byte(500), byte(550)]);
    }
    let possible = [
        [0, 0, 0, 0],
        [1, 0, 0, 0],
        [1, 2, 0, 0],
        [1, 2, 3, 0],
        [0, 0, 0, 3],
        [1, 0, 0, 3],
        [1, 2, 0, 3],
        [1, 2, 3, 3],
    ];
    assert_eq!(seen, BTreeSet::from(possible));
}

#[test]
fn a_rename_that_was_not_recorded_is_whole_or_undone() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("data");
    let [old, new] = ["current", "next"].map(|name| root.join(name));
    let mut seen = BTreeSet::new();
    for seed in 0..50 {
        fs::create_dir(&root).unwrap();
        fs::write(&old, "1").unwrap();
        fs::write(&new, "2").unwrap();
        let mut disk = Disk::settled(&root);
        fs::rename(&new, &old).unwrap();
        disk.replay(&dir.path().join("no trace"));
        disk.cut_power(&mut Rng::with_seed(seed));
        seen.insert((fs::read_to_string(&old).unwrap(), new.exists()));
        fs::remove_dir_all(&root).unwrap();
    }
    assert_eq!(seen, BTreeSet::from([("1".to_owned(), true), ("2".to_owned(), false)]));
}
