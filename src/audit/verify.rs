//! Checks the hash chain of an audit log, in constant memory.

use std::io::BufRead;

use serde::{Deserialize, Serialize};

use super::chain::{self, Digest, Link};
use super::entry::{DROPPED, LOG_API, START, STOP};
use super::syslog;

/// What an intact log contains.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub lines: u64,
    pub first_seq: u64,
    pub last_seq: u64,
    pub last_hash: String,
    pub first_time: String,
    pub last_time: String,
    /// How often a start began a new chain after the first line.
    pub new_chains: u64,
    /// How many starts follow no `Stop` line.
    pub crashes: u64,
    /// How many writes a crash has left incomplete.
    pub torn_writes: u64,
    /// The sum of the `Dropped` lines.
    pub dropped_lines: u64,
    pub ends_with_stop: bool,
    /// The lines from the beginning of a chain up to its anchor.
    pub anchored_lines: u64,
    /// The lines of other programs in files of syslog.
    pub foreign_lines: u64,
    /// The files that were read, in order, and how many of them have no line of the audit log.
    pub files: Vec<String>,
    pub empty_files: u64,
    /// The files that are named after the log, but not as by a rotation.
    pub unread_files: Vec<String>,
}

/// The fields of the lines about the log itself.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LogEvent {
    method: String,
    lines: u64,
    torn_bytes: u64,
    /// Named by a start if its output cannot continue a chain.
    output: String,
}

impl LogEvent {
    fn of(line: &[u8]) -> Self {
        let is_own = chain::text_of(line, "api") == LOG_API;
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
#[derive(Default)]
pub struct Verifier {
    last: Option<Link>,
    /// The member that wrote the last line.
    member: String,
    damage: Option<Damage>,
    /// Whether a file has ended within a line since the last intact one.
    was_torn: bool,
    /// Hashes that some lines must have, until they are found.
    anchors: Vec<String>,
    /// The lines of this chain since its beginning or its last anchor.
    unanchored_lines: u64,
    /// Whether this chain began after lines that no anchor proves, although its output can continue one.
    is_unexplained: bool,
    report: Report,
}

impl Verifier {
    pub fn new(anchors: Vec<String>) -> Self {
        Self { anchors, ..Self::default() }
    }

    /// Reads a file of the log, or one of syslog, which its first line tells.
    pub fn read(&mut self, name: &str, input: &mut dyn BufRead) -> Result<(), String> {
        let mut whole = Vec::new();
        let mut is_syslog = false;
        let lines_before = self.report.lines;
        for number in 1_u64.. {
            let position = || format!("line {number} of {name}");
            let (length, is_ended) = chain::read_line(input, &mut whole)
                .map_err(|error| format!("cannot read {}: {error}", position()))?;
            if length == 0 {
                break;
            }
            is_syslog |= number == 1 && syslog::has_header(&whole);
            if is_syslog && whole.starts_with(chain::SEQ) {
                return Err(changed(&format!("line 1 of {name}")));
            }
            let line = if is_syslog { syslog::message(&whole) } else { Some(&whole[..]) };
            let Some(line) = line else {
                self.report.foreign_lines += 1;
                continue;
            };
            match chain::check(line) {
                Some((link, prev)) => self.follow(link, &prev, line, &position)?,
                None if is_syslog && is_ended => {
                    let hint = "the syslog daemon may have truncated the line: check the daemon's \
                         message size limit";
                    return Err(format!("{}; {hint}", changed(&position())));
                }
                None => self.note_torn(line, length, is_ended, position())?,
            }
        }
        self.report.files.push(name.to_owned());
        self.report.empty_files += u64::from(self.report.lines == lines_before);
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
            self.was_torn = true;
        } else {
            damage.bytes += length;
            damage.has_zeros |= line.contains(&0);
            self.damage = Some(damage);
        }
        Ok(())
    }

    /// Checks that the line vouches for exactly the incomplete lines before it.
    fn settle_damage(
        &mut self,
        event: &LogEvent,
        position: &dyn Fn() -> String,
    ) -> Result<(), String> {
        let was_torn = std::mem::take(&mut self.was_torn);
        match self.damage.take() {
            Some(damage) if event.method != START || event.torn_bytes != damage.bytes => {
                return Err(changed(&damage.position));
            }
            Some(_) => self.report.torn_writes += 1,
            None if event.torn_bytes > 0 && self.last.is_some() && !was_torn => {
                return Err(format!(
                    "{} bytes of incomplete or altered audit log lines were removed before {}",
                    event.torn_bytes,
                    position()
                ));
            }
            None => {}
        }
        Ok(())
    }

    fn follow(
        &mut self,
        link: Link,
        prev: &Digest,
        line: &[u8],
        position: &dyn Fn() -> String,
    ) -> Result<(), String> {
        let event = LogEvent::of(line);
        let member = chain::text_of(line, "member");
        self.settle_damage(&event, position)?;
        let report = &mut self.report;
        let is_start = event.method == START;
        let before = Link { seq: link.seq - 1, hash: *prev };
        chain::text_of(line, "time").clone_into(&mut report.last_time);
        match self.last {
            None => {
                report.first_seq = link.seq;
                report.first_time = report.last_time.clone();
            }
            Some(last) if last == before => {}
            Some(_) if is_start && before == Link::ORIGIN => {
                report.new_chains += 1;
                self.is_unexplained = event.output.is_empty() && self.unanchored_lines > 0;
                self.unanchored_lines = 0;
            }
            Some(_) if member != self.member => {
                return Err(format!(
                    "{} was written by the member {member:?}, but the previous line was written \
                     by {:?}; each member has its own hash chain, so check the lines of each \
                     member separately",
                    position(),
                    self.member
                ));
            }
            Some(last) => return Err(broken(last.seq, link.seq, &position())),
        }
        report.crashes += u64::from(is_start && self.last.is_some() && !report.ends_with_stop);
        if event.method == DROPPED {
            report.dropped_lines = report.dropped_lines.saturating_add(event.lines);
        }
        report.ends_with_stop = event.method == STOP;
        report.lines += 1;
        member.clone_into(&mut self.member);
        self.last = Some(link);
        self.match_anchors(link, position)
    }

    fn match_anchors(&mut self, link: Link, position: &dyn Fn() -> String) -> Result<(), String> {
        self.unanchored_lines += 1;
        if self.anchors.extract_if(.., |anchor| anchor.as_bytes() == link.hash).count() == 0 {
            return Ok(());
        }
        if self.is_unexplained {
            return Err(format!(
                "the hash given with --anchor matches {}, but the hash chain restarted at seq 1 \
                 earlier in the log, so the match proves nothing about the lines before the \
                 restart: also pass the last hash of the previous chain, or check each chain \
                 separately",
                position()
            ));
        }
        self.report.anchored_lines += std::mem::take(&mut self.unanchored_lines);
        Ok(())
    }

    pub fn finish(self) -> Result<Report, String> {
        if let Some(damage) = &self.damage {
            return Err(changed(&damage.position));
        }
        let last = self.last.ok_or("the input contains no audit log lines")?;
        if let Some(anchor) = self.anchors.first() {
            let first = self.report.first_seq;
            let last = last.seq;
            let older = if first > 1 { "is in an older file than these, " } else { "" };
            return Err(format!(
                "no line from seq {first} to {last} has the hash {anchor}: that line {older}was removed, \
                 or the chain was rewritten"
            ));
        }
        Ok(Report { last_seq: last.seq, last_hash: last.hash_text(), ..self.report })
    }
}

fn broken(last: u64, seq: u64, position: &str) -> String {
    let expected = last.saturating_add(1);
    match seq.checked_sub(expected) {
        Some(0) => format!(
            "{position} does not contain the hash of the previous line: the line with seq {last} \
             or {seq} was replaced"
        ),
        Some(1) => format!("the line with seq {expected} was removed before {position}"),
        Some(_) => {
            format!("the lines with seq {expected} to {} were removed before {position}", seq - 1)
        }
        None => format!("{position} has seq {seq} after {last}: it was repeated or moved"),
    }
}
