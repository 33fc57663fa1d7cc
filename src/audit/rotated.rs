//! Finds the files of a log, whether the server or logrotate has rotated it, and puts them in order.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;

use super::chain::{self, Digest, Link};
use super::syslog;
use etcd_base::files;

/// The extensions of compressed files. Only the first can be read.
const COMPRESSED: [&str; 7] = ["gz", "xz", "zst", "bz2", "lz4", "lzma", "Z"];

/// The files that lie beside a log and are named after it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Siblings {
    /// Oldest first. Of a file that is being compressed, the plain one.
    pub rotated: Vec<PathBuf>,
    /// Those that no rotation has named, such as `audit.log.bak`.
    pub others: Vec<PathBuf>,
}

pub fn siblings(log: &Path) -> io::Result<Siblings> {
    let own = log.file_name().unwrap_or_default().to_string_lossy();
    let names = fs::read_dir(files::parent(log))?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    let mut found = Siblings::default();
    for name in names.iter().filter(|name| **name != own) {
        let packed = name.rsplit_once('.').filter(|(_, last)| COMPRESSED.contains(last));
        let plain = packed.map_or(name.as_str(), |(plain, _)| plain);
        if !is_rotation_of(&own, plain) {
            found.others.extend(name.starts_with(&*own).then(|| log.with_file_name(name)));
        } else if packed.is_none() || names.binary_search_by(|it| it.as_str().cmp(plain)).is_err() {
            found.rotated.push(log.with_file_name(name));
        }
    }
    found.rotated = in_order(found.rotated);
    Ok(found)
}

/// Knows `audit.log.1` and `audit.log-DATE`, and `audit.1.log` and `audit-DATE.log`.
fn is_rotation_of(log: &str, name: &str) -> bool {
    let is_mark = |mark: &str| {
        mark.strip_prefix(['.', '-', '_']).is_some_and(|rest| {
            rest.starts_with(|first: char| first.is_ascii_digit())
                && rest.chars().all(|letter| letter.is_ascii_digit() || "-_.:T".contains(letter))
        })
    };
    let (stem, extension) = log.split_at(log.rfind('.').unwrap_or(log.len()));
    let inner = name.strip_prefix(stem).and_then(|rest| rest.strip_suffix(extension));
    let mark = inner.or(name.strip_prefix(log)).filter(|mark| is_mark(mark));
    // `audit-2.log`, `audit-12379.log` and `audit-10.0.0.1.log` are other logs.
    let is_date = |mark: &str| {
        mark.len() > "-12379".len() && mark.split(['-', '_', '.']).any(|number| number.len() >= 4)
    };
    mark.is_some_and(|mark| mark.starts_with('.') || is_date(mark))
}

/// Opens a file of a log, which may be compressed, or have been compressed since it was listed.
pub fn open_log(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let extension = path.extension().unwrap_or_default().to_string_lossy();
    if COMPRESSED[1..].contains(&&*extension) {
        return Err(io::Error::other("only gzip can be read; decompress the file"));
    }
    let mut packed = path.as_os_str().to_owned();
    packed.push(".gz");
    let (file, is_packed) = match files::open(path) {
        Ok(file) => (file, extension == "gz"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (files::open(packed)?, true),
        Err(error) => return Err(error),
    };
    Ok(if is_packed {
        Box::new(BufReader::new(MultiGzDecoder::new(file)))
    } else {
        Box::new(BufReader::new(file))
    })
}

/// An intact line, as far as it places its file.
struct Mark {
    link: Link,
    prev: Digest,
    time: String,
}

/// The intact lines of a file. Whoever reads the file afterwards reports its errors.
fn marks(path: &Path) -> impl Iterator<Item = Mark> {
    let mut input = open_log(path).ok();
    let mut line = Vec::new();
    std::iter::from_fn(move || {
        while chain::read_line(input.as_mut()?, &mut line).ok()?.0 > 0 {
            let message = syslog::message(&line).unwrap_or(&line);
            if let Some((link, prev)) = chain::check(message) {
                return Some(Mark { link, prev, time: chain::text_of(message, "time").to_owned() });
            }
        }
        None
    })
}

/// Orders files by their lines, as names of different rotations cannot be compared. Files without
/// an intact line come first.
pub fn in_order(files: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut ordered = Vec::new();
    let mut rest = Vec::new();
    for path in files {
        let first = marks(&path).next();
        match first {
            Some(first) => rest.push((first, path)),
            None => ordered.push(path),
        }
    }
    rest.sort_by(|(one, _), (other, _)| one.time.cmp(&other.time));
    if rest.is_sorted_by_key(|(first, _)| first.link.seq) {
        ordered.extend(rest.into_iter().map(|(_, path)| path));
        return ordered;
    }
    // There are several chains, or the clock was set back: a file follows the one whose hash it names.
    let ends = |(first, path): (Mark, PathBuf)| {
        (first.prev, marks(&path).last().unwrap_or(first).link.hash, path)
    };
    let mut rest: Vec<_> = rest.into_iter().map(ends).collect();
    let mut end = None;
    while !rest.is_empty() {
        let follows_none = |prev: &Digest| rest.iter().all(|(_, last, _)| last != prev);
        let next = rest.iter().position(|(prev, ..)| Some(*prev) == end);
        let next = next.or_else(|| rest.iter().position(|(prev, ..)| follows_none(prev)));
        let (_, last, path) = rest.remove(next.unwrap_or_default());
        end = Some(last);
        ordered.push(path);
    }
    ordered
}
