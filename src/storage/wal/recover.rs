//! Recovery: reads and validates the whole WAL when it is opened.
//!
//! The WAL is accepted only if every acknowledged write is provably present. Anything that a torn
//! last write cannot explain is refused, with file and offset.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::disk::Disk;
use super::error::WalError;
use super::folder::is_log_file;
use super::header::{BLOCK, Header, HeaderError, Marks};
use super::map::{Map, Segment};
use super::scan::{End, Replay, classify_tail, newest_durable};
use super::segment_pool;
use super::types::{Torn, WalOptions};
use super::window::Window;
use crate::encryption::Cipher;
use etcd_base::failpoint::{self, Point};

/// A recovered WAL, ready for appending.
pub(crate) struct Opened {
    pub(crate) marks: Marks,
    pub(crate) map: Map,
    /// The segments that have a header, oldest first.
    pub(crate) used: Vec<(Arc<Segment>, Header)>,
    pub(crate) active: Arc<Segment>,
    pub(crate) unzeroed: bool,
    /// Offset of the next frame in the active segment.
    pub(crate) offset: u64,
    /// Sequence number of the next WAL frame.
    pub(crate) seq: u64,
    /// Sequence number of the newest WAL frame known to be on disk.
    pub(crate) durable: u64,
    /// Preallocated, unused WAL segments, whose IDs follow the active segment's in ascending order.
    pub(crate) spares: Vec<Arc<Segment>>,
    pub(crate) torn: Option<Torn>,
    /// A torn first write into the WAL segment that follows the active one, if any.
    pub(crate) torn_header: Option<Torn>,
}

/// Creates the first segment in an empty directory.
pub(crate) fn begin(disk: &dyn Disk, dir: &Path, options: &WalOptions) -> Result<Opened, WalError> {
    if options.must_exist {
        return Err(missing(dir, 1, "this member has been started before, so a WAL must exist"));
    }
    let marks = Marks::default();
    let size = options.segment_bytes;
    let key = options.cipher.as_ref().map(Cipher::id);
    let header = Header { id: 1, size, unzeroed: true, first_seq: 1, marks: marks.clone(), key };
    let block = header.encode();
    let created = segment_pool::create(disk, dir, 1, size, |file| file.write(&block, 0));
    let active = created.map_err(WalError::io("create a log in", dir))?;
    let mut map = Map::default();
    failpoint::hit(Point::StartLog);
    map.push(Arc::clone(&active));
    Ok(Opened {
        marks,
        map,
        used: vec![(Arc::clone(&active), header)],
        active,
        unzeroed: true,
        offset: BLOCK as u64,
        seq: 1,
        durable: 0,
        spares: Vec::new(),
        torn: None,
        torn_header: None,
    })
}

pub(crate) fn segment_name(id: u64) -> String {
    format!("{id:016x}.wal")
}

/// Name of a segment while the sync thread creates it; removed at open.
pub(crate) const UNDER_CONSTRUCTION: &str = "new.tmp";
/// Name of a segment while the helper thread prepares it; removed at open.
pub(crate) const SPARE_UNDER_CONSTRUCTION: &str = "spare.tmp";

struct Found {
    segment: Arc<Segment>,
    header: Result<Header, HeaderError>,
}

impl Found {
    fn with_header(&self) -> Option<(Arc<Segment>, Header)> {
        self.check_size().ok()?;
        Some((Arc::clone(&self.segment), self.header.clone().ok()?))
    }

    fn check_size(&self) -> Result<(), WalError> {
        let size = self.segment.size;
        let (offset, why) = match &self.header {
            _ if size < BLOCK as u64 => (size, "shorter than its first block".to_owned()),
            Ok(header) if header.size != size => {
                (size.min(header.size), format!("but was created with {} bytes", header.size))
            }
            _ => return Ok(()),
        };
        let why = format!("the segment is {size} bytes long, {why}");
        Err(WalError::Damaged { segment: self.segment.path.clone(), offset, why })
    }
}

/// Recovers the WAL in `dir`, erasing a torn tail and leftover files; `None` if there is no WAL.
pub(crate) fn recover(
    disk: &dyn Disk,
    dir: &Path,
    options: &WalOptions,
) -> Result<Option<Opened>, WalError> {
    let mut used = find(disk, dir)?;
    if used.is_empty() {
        return Ok(None);
    }
    let begun = used.iter().rposition(|found| found.header.is_ok()).map_or(0, |last| last + 1);
    let unused = used.split_off(begun);
    unused.iter().try_for_each(Found::check_size)?;
    let Some(newest) = used.last().map(|found| Arc::clone(&found.segment)) else {
        return Err(unused.first().map_or_else(|| missing(dir, 1, "there is none"), no_header));
    };
    check_unused(dir, newest.id, &unused)?;
    let Replayed { replay, end, usable, skipped } = replay(dir, without_leftovers(&used))?;
    let torn_spare = first_spare(unused.first(), replay.seq)?;
    let durable = replay.durable.max(torn_spare.map_or(0, |spare| spare.durable));
    let mut window = Window::new(&newest);
    let torn_end = classify_tail(&newest, &mut window, &end, replay.seq, durable)?;
    if let Some(index) = replay.map.first_absent(replay.marks.extent.live()) {
        let id = replay.map.oldest().map_or(1, |oldest| oldest.id.saturating_sub(1));
        let why = format!("that segment holds entry {index}");
        return Err(skipped.unwrap_or_else(|| missing(dir, id, &why)));
    }
    if options.fsync {
        rewrite(&newest, replay.doubtful_from().unwrap_or(end.offset), end.offset)?;
    }
    failpoint::hit(Point::RecoveryRewritten);
    // Only now is the purge that made them obsolete certain to be on disk.
    for leftover in used.iter().take(used.len() - usable.len()) {
        remove(disk, &leftover.segment.path)?;
    }
    erase(&newest, end.offset, torn_end)?;
    failpoint::hit(Point::RecoveryErased);
    let mut torn_header = None;
    if let (Some(spare), Some(found)) = (torn_spare, unused.first()) {
        erase(&found.segment, 0, Some(spare.end))?;
        torn_header =
            Some(Torn { segment: found.segment.path.clone(), offset: 0, bytes: spare.end });
    }
    let torn = torn_end.map(|to| Torn {
        segment: newest.path.clone(),
        offset: end.offset,
        bytes: to - end.offset,
    });
    let unzeroed = used.last().is_some_and(|found| matches!(&found.header, Ok(h) if h.unzeroed));
    Ok(Some(Opened {
        marks: replay.marks,
        map: replay.map,
        used: usable.iter().filter_map(Found::with_header).collect(),
        active: newest,
        unzeroed,
        offset: end.offset,
        seq: replay.seq,
        durable: if options.fsync { replay.seq - 1 } else { replay.durable },
        spares: unused.into_iter().map(|found| found.segment).collect(),
        torn,
        torn_header,
    }))
}

/// The segments in `dir` that have a header, oldest first.
pub(super) fn used(disk: &dyn Disk, dir: &Path) -> Result<Vec<(Arc<Segment>, Header)>, WalError> {
    Ok(find(disk, dir)?.iter().filter_map(Found::with_header).collect())
}

pub(super) fn missing(dir: &Path, id: u64, why: &str) -> WalError {
    WalError::Missing { dir: dir.to_path_buf(), id, why: why.to_owned() }
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), WalError> {
    disk.remove(path).map_err(WalError::io("remove", path))
}

/// Opens all segments in `dir` and decodes their headers, in ID order.
fn find(disk: &dyn Disk, dir: &Path) -> Result<Vec<Found>, WalError> {
    let mut found = Vec::new();
    let paths = match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(WalError::io("list", dir))?,
    };
    for path in paths {
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
        if name == UNDER_CONSTRUCTION || name == SPARE_UNDER_CONSTRUCTION {
            remove(disk, &path)?;
            continue;
        }
        let Some(stem) = name.strip_suffix(".wal").filter(|_| is_log_file(&path)) else { continue };
        let id = u64::from_str_radix(stem, 16).ok().filter(|id| segment_name(*id) == name);
        let Some(id) = id.filter(|id| *id > 0) else {
            return Err(WalError::Foreign { dir: dir.to_path_buf(), found: path });
        };
        found.push(inspect(disk, path, id)?);
    }
    found.sort_by_key(|found| found.segment.id);
    Ok(found)
}

fn inspect(disk: &dyn Disk, path: PathBuf, id: u64) -> Result<Found, WalError> {
    let file = disk.open(&path).map_err(WalError::io("open", &path))?;
    let size = file.size().map_err(WalError::io("inspect", &path))?;
    let damaged = |offset, why| Err(WalError::Damaged { segment: path.clone(), offset, why });
    let mut block = vec![0; BLOCK];
    if size >= BLOCK as u64 {
        file.read(&mut block, 0).map_err(WalError::io("read", &path))?;
    }
    let header = Header::decode(&block);
    match &header {
        Ok(header) if header.id != id => {
            return damaged(
                0,
                format!(
                    "the segment's first block identifies it as segment {:016x}, which does \
                     not match the file name",
                    header.id
                ),
            );
        }
        Err(HeaderError::Version(version)) => {
            return damaged(
                0,
                format!(
                    "the segment has format version {version}, but this build reads only version 1"
                ),
            );
        }
        _ => {}
    }
    Ok(Found { segment: Arc::new(Segment { id, path, size, file }), header })
}

fn no_header(found: &Found) -> WalError {
    let why = "the segment's first block does not match its checksum".to_owned();
    WalError::Damaged { segment: found.segment.path.clone(), offset: 0, why }
}

/// Checks that the preallocated WAL segments follow the newest used one without a gap, which would
/// mean a lost segment. Only the first of them may have been written to.
fn check_unused(dir: &Path, newest: u64, unused: &[Found]) -> Result<(), WalError> {
    for (position, (found, id)) in unused.iter().zip(newest + 1..).enumerate() {
        if found.segment.id != id {
            return Err(missing(dir, id, "later ones exist"));
        }
        if position > 0 && found.header != Err(HeaderError::Blank) {
            return Err(no_header(found));
        }
    }
    Ok(())
}

/// The newest run of segments with consecutive IDs. Older segments should be leftovers of an
/// interrupted purge; if they are not, a later check finds entries missing.
fn without_leftovers(used: &[Found]) -> &[Found] {
    let pairs = used.windows(2).enumerate().rev();
    let gap = pairs.into_iter().find_map(|(at, pair)| match pair {
        [older, newer] if older.segment.id + 1 != newer.segment.id => Some(at + 1),
        _ => None,
    });
    used.get(gap.unwrap_or(0)..).unwrap_or_default()
}

/// The result of reading the segments that follow the last damaged one.
struct Replayed<'a> {
    replay: Replay,
    /// Where the newest segment's frames end.
    end: End,
    usable: &'a [Found],
    /// The first damage before `usable`. It counts only if an entry is missing.
    skipped: Option<WalError>,
}

/// Reads the frames of all segments, and starts over after one that is damaged: its entries may all
/// be purged. A copy in two passes has such segments, as the first pass has read them.
fn replay<'a>(dir: &Path, mut usable: &'a [Found]) -> Result<Replayed<'a>, WalError> {
    let mut skipped = None;
    loop {
        let error = match replay_all(dir, usable) {
            Ok((replay, end)) => return Ok(Replayed { replay, end, usable, skipped }),
            Err(error) => error,
        };
        let WalError::Damaged { segment, .. } = &error else { return Err(error) };
        let later = usable.rsplit(|found| found.segment.path == *segment).next();
        match later.filter(|later| (1..usable.len()).contains(&later.len())) {
            Some(later) => usable = later,
            None => return Err(error),
        }
        skipped.get_or_insert(error);
    }
}

fn replay_all(dir: &Path, used: &[Found]) -> Result<(Replay, End), WalError> {
    let mut begun: Option<(Replay, End)> = None;
    for found in used {
        let segment = &found.segment;
        found.check_size()?;
        let header = found.header.as_ref().map_err(|_| no_header(found))?;
        let mut replay = match begun.take() {
            None => Replay::new(header.marks.clone(), header.first_seq),
            Some((replay, end)) => {
                check_closed(dir, &replay, &end, header)?;
                replay
            }
        };
        replay.durable = replay.durable.max(header.first_seq.saturating_sub(1));
        replay.map.push(Arc::clone(segment));
        let end = replay.frames(segment, &mut Window::new(segment))?;
        begun = Some((replay, end));
    }
    begun.ok_or_else(|| missing(dir, 1, "there is none"))
}

/// Checks that a segment holds all frames that its successor's header says were durable.
fn check_closed(dir: &Path, replay: &Replay, end: &End, next: &Header) -> Result<(), WalError> {
    if replay.seq == next.first_seq {
        return Ok(());
    }
    let segment = dir.join(segment_name(next.id.saturating_sub(1)));
    let fault =
        end.fault.clone().unwrap_or_else(|| "found zeros where a frame should be".to_owned());
    let why = format!(
        "{fault}; frames up to number {} are required, but the last valid frame is {}",
        next.first_seq.saturating_sub(1),
        replay.seq.saturating_sub(1)
    );
    Err(WalError::Damaged { segment, offset: end.offset, why })
}

#[derive(Clone, Copy)]
struct TornSpare {
    end: u64,
    durable: u64,
}

/// Checks that the first preallocated WAL segment is blank or holds only a torn first write, which
/// it returns.
fn first_spare(found: Option<&Found>, seq: u64) -> Result<Option<TornSpare>, WalError> {
    let Some(Found { segment, .. }) = found else { return Ok(None) };
    let mut window = Window::new(segment);
    let end = window.used_end(0)?;
    if end == 0 {
        return Ok(None);
    }
    let durable = newest_durable(segment, &mut window, BLOCK as u64, end, seq)?;
    let damaged = |why: &str| {
        let why = why.to_owned();
        Err(WalError::Damaged { segment: segment.path.clone(), offset: 0, why })
    };
    if durable >= seq {
        return damaged(
            "the segment's first block is damaged, although the block had been synced to disk",
        );
    }
    if Header::is_unfinished(window.bytes(0, BLOCK as u64)?) {
        Ok(Some(TornSpare { end, durable }))
    } else {
        damaged("the segment's first block does not match its checksum")
    }
}

/// Rewrites and syncs frames that may exist only in the page cache. After a failed fsync Linux
/// marks their pages clean, so another fsync alone would not write them.
fn rewrite(segment: &Segment, from: u64, to: u64) -> Result<(), WalError> {
    const STEP: u64 = 1 << 20;
    let mut window = Window::new(segment);
    // A segment's header is written with its first frame, so it may be unsynced too.
    let mut offset = if from == BLOCK as u64 { 0 } else { from };
    while offset < to {
        let chunk = Bytes::copy_from_slice(window.bytes(offset, STEP.min(to - offset))?);
        segment.file.write(&chunk, offset).map_err(WalError::io("write", &segment.path))?;
        offset += chunk.len().max(1) as u64;
    }
    segment.file.sync().map_err(WalError::io("fsync", &segment.path))
}

/// Overwrites a torn write with zeros, so that none of it is later mistaken for a frame.
fn erase(segment: &Segment, from: u64, to: Option<u64>) -> Result<(), WalError> {
    let Some(to) = to else { return Ok(()) };
    let zeros = vec![0; 1 << 20];
    let mut offset = from;
    while offset < to {
        let len = (to - offset).min(zeros.len() as u64);
        let chunk = zeros.get(..usize::try_from(len).unwrap_or_default()).unwrap_or_default();
        segment.file.write(chunk, offset).map_err(WalError::io("write", &segment.path))?;
        offset += len.max(1);
    }
    segment.file.sync().map_err(WalError::io("fsync", &segment.path))
}
