//! Checks the hash chain of an audit log, in constant memory.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use serde::{Deserialize, Serialize};

use super::chain::{self, Digest, Link};
use super::entry::{DROPPED, LOG_API, START, STOP};
use crate::telemetry::logging::backups_of;

/// The rotated files of a log, oldest first, and then the log itself.
pub fn files_of(log: &Path) -> Vec<PathBuf> {
    let mut files = backups_of(log);
    files.push(log.to_path_buf());
    files
}

/// Opens a file of a log, which may be compressed, or have been compressed since it was listed.
pub fn open_log(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let mut packed = path.as_os_str().to_owned();
    packed.push(".gz");
    let (file, is_packed) = match File::open(path) {
        Ok(file) => (file, path.extension().is_some_and(|extension| extension == "gz")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (File::open(packed)?, true),
        Err(error) => return Err(error),
    };
    Ok(if is_packed {
        Box::new(BufReader::new(MultiGzDecoder::new(file)))
    } else {
        Box::new(BufReader::new(file))
    })
}

/// What an intact log contains.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub lines: u64,
    pub first_seq: u64,
    pub last_seq: u64,
    pub last_hash: String,
    /// How often a start began a new chain after the first line.
    pub new_chains: u64,
    /// How many starts follow no `Stop` line.
    pub crashes: u64,
    /// How many writes a crash has left incomplete.
    pub torn_writes: u64,
    /// The sum of the `Dropped` lines.
    pub dropped_lines: u64,
    pub ends_with_stop: bool,
}

/// The fields of the lines about the log itself.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LogEvent {
    method: String,
    lines: u64,
    torn_bytes: u64,
}

impl LogEvent {
    fn of(line: &[u8]) -> Self {
        // Quotes in texts are escaped, so only the field itself can match.
        let is_own = std::str::from_utf8(line).is_ok_and(|line| {
            line.split_once(",\"api\":\"").is_some_and(|(_, api)| api.starts_with(LOG_API))
        });
        is_own.then(|| serde_json::from_slice(line).ok()).flatten().unwrap_or_default()
    }
}

/// Incomplete lines that a newline ends. Only the next start can vouch for them as a torn write.
/// There are several if starts were interrupted too.
struct Damage {
    position: String,
    bytes: u64,
    /// Whether zeros stand for an unknown number of lines.
    has_zeros: bool,
}

fn changed(position: &str) -> String {
    format!("{position} was changed: it does not match its hash")
}

/// Reads the files of one log in order. An error names the first line that is wrong.
pub struct Verifier {
    last: Option<Link>,
    damage: Option<Damage>,
    /// A hash that some line must have, until it is found.
    anchor: Option<String>,
    report: Report,
}

impl Verifier {
    pub fn new(anchor: Option<String>) -> Self {
        Self { last: None, damage: None, anchor, report: Report::default() }
    }

    pub fn read(&mut self, name: &str, input: &mut dyn BufRead) -> Result<(), String> {
        let mut line = Vec::new();
        for number in 1_u64.. {
            let position = || format!("line {number} of {name}");
            let (length, is_ended) = chain::read_line(input, &mut line)
                .map_err(|error| format!("cannot read {}: {error}", position()))?;
            match chain::check(&line) {
                _ if length == 0 => break,
                Some((link, prev)) => self.follow(link, &prev, &LogEvent::of(&line), &position)?,
                None => self.note_torn(&line, length, is_ended, position())?,
            }
        }
        Ok(())
    }

    /// Accounts for a line that does not match its hash, and fails unless it is incomplete.
    fn note_torn(
        &mut self,
        line: &[u8],
        length: u64,
        is_ended: bool,
        position: String,
    ) -> Result<(), String> {
        let is_first = self.damage.is_none();
        let mut damage =
            self.damage.take().unwrap_or(Damage { position, bytes: 0, has_zeros: false });
        if !chain::is_incomplete(line, self.last.filter(|_| !damage.has_zeros)) {
            return Err(changed(&damage.position));
        }
        if is_first && !is_ended {
            self.report.torn_writes += 1;
        } else {
            damage.bytes += length;
            damage.has_zeros |= line.contains(&0);
            self.damage = Some(damage);
        }
        Ok(())
    }

    fn follow(
        &mut self,
        link: Link,
        prev: &Digest,
        event: &LogEvent,
        position: &dyn Fn() -> String,
    ) -> Result<(), String> {
        let (report, is_start) = (&mut self.report, event.method == START);
        if let Some(damage) = self.damage.take() {
            if !is_start || event.torn_bytes != damage.bytes {
                return Err(changed(&damage.position));
            }
            report.torn_writes += 1;
        }
        let before = Link { seq: link.seq - 1, hash: *prev };
        match self.last {
            None => report.first_seq = link.seq,
            Some(last) if last == before => {}
            Some(_) if is_start && before == Link::ORIGIN => report.new_chains += 1,
            Some(last) => return Err(broken(last.seq, link.seq, &position())),
        }
        report.crashes += u64::from(is_start && self.last.is_some() && !report.ends_with_stop);
        if event.method == DROPPED {
            report.dropped_lines = report.dropped_lines.saturating_add(event.lines);
        }
        report.ends_with_stop = event.method == STOP;
        report.lines += 1;
        let is_anchor = self.anchor.take_if(|anchor| anchor.as_bytes() == link.hash).is_some();
        if is_anchor && report.new_chains > 0 {
            return Err(format!(
                "the anchor is {}, but proves nothing about the lines before its chain began at seq 1: \
                 check each chain alone, with an anchor of its own",
                position()
            ));
        }
        self.last = Some(link);
        Ok(())
    }

    pub fn finish(self) -> Result<Report, String> {
        if let Some(damage) = &self.damage {
            return Err(changed(&damage.position));
        }
        let last = self.last.ok_or("there is no line of an audit log")?;
        if let Some(anchor) = self.anchor {
            let (first, last) = (self.report.first_seq, last.seq);
            return Err(format!(
                "no line from seq {first} to {last} has the hash {anchor}: that line was removed, or \
                 the chain was rewritten"
            ));
        }
        Ok(Report { last_seq: last.seq, last_hash: last.hash_text(), ..self.report })
    }
}

fn broken(last: u64, seq: u64, position: &str) -> String {
    let expected = last.saturating_add(1);
    match seq.checked_sub(expected) {
        Some(0) => format!(
            "{position} does not follow the hash of the line before it: seq {last} or {seq} was replaced"
        ),
        Some(1) => format!("the line with seq {expected} was removed before {position}"),
        Some(_) => {
            format!("the lines with seq {expected} to {} were removed before {position}", seq - 1)
        }
        None => format!("{position} has seq {seq} after {last}: it was repeated or moved"),
    }
}
