//! The hash chain. A line is `{"seq":N,…,"prev":"P","hash":"H"}`: `H` is the SHA-256 of the line up
//! to `,"hash"`, and `P` is the `H` of the line before.

use std::io::{self, BufRead, Read};
use std::time::Duration;

use serde::de::IgnoredAny;

use super::json;
use etcd_base::types::clock::rfc3339;
use etcd_base::types::hash::{Sha256, sha256};

/// No line is longer, so each fits into a datagram.
pub(super) const MAX_LINE_BYTES: usize = 64 << 10;

pub(super) const SEQ: &[u8] = b"{\"seq\":";
const PREV: &[u8] = b",\"prev\":\"";
const HASH: &[u8] = b",\"hash\":\"";

/// A SHA-256 in lower-case hex.
pub(super) type Digest = [u8; 2 * Sha256::BYTES];

/// A line's number and hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) seq: u64,
    pub(super) hash: Digest,
}

impl Link {
    /// What the first line of a chain follows.
    pub(super) const ORIGIN: Self = Self { seq: 0, hash: [b'0'; 2 * Sha256::BYTES] };

    pub(super) fn hash_text(&self) -> String {
        String::from_utf8_lossy(&self.hash).into_owned()
    }
}

/// Where an existing log ends.
#[derive(Clone, Copy)]
pub(super) struct Tail {
    pub(super) last: Link,
    /// The bytes after the last intact line. The verifier judges whether a crash has left them.
    pub(super) torn_bytes: u64,
}

impl Tail {
    pub(super) const EMPTY: Self = Self { last: Link::ORIGIN, torn_bytes: 0 };
}

/// Completes rendered entries to lines.
pub(super) struct Chain {
    pub(super) last: Link,
    /// The member's name as a member of a JSON object.
    member: Vec<u8>,
    /// The second of the last line, and its text without the zone.
    second: Option<(u64, String)>,
}

impl Chain {
    pub(super) fn new(last: Link, name: &str) -> Self {
        let mut member = Vec::new();
        json::text(&mut member, "member", name);
        Self { last, member, second: None }
    }

    /// Appends the lines of a rendered entry to `out`.
    pub(super) fn append(&mut self, time: Duration, mut entry: &[u8], out: &mut Vec<u8>) {
        while !entry.is_empty() {
            let rest = entry;
            // Reading from a slice cannot fail.
            let length = entry.skip_until(b'\n').unwrap_or(rest.len());
            self.append_line(time, &rest[..length - 1], out);
        }
    }

    fn append_line(&mut self, time: Duration, members: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        let seq = self.last.seq.saturating_add(1);
        out.extend_from_slice(SEQ);
        json::digits(out, seq, 1);
        out.extend_from_slice(b",\"time\":\"");
        self.second.take_if(|(second, _)| *second != time.as_secs());
        let (_, second) = self.second.get_or_insert_with(|| {
            (time.as_secs(), rfc3339(time.as_secs().cast_signed()).replace('Z', "."))
        });
        out.extend_from_slice(second.as_bytes());
        json::digits(out, time.subsec_micros().into(), 6);
        for part in [b"Z\"", &self.member[..], members, PREV, &self.last.hash, b"\""] {
            out.extend_from_slice(part);
        }
        self.last = Link { seq, hash: digest(&out[start..]) };
        for part in [HASH, &self.last.hash, b"\"}\n"] {
            out.extend_from_slice(part);
        }
    }
}

fn digest(bytes: &[u8]) -> Digest {
    let mut text = Link::ORIGIN.hash;
    for (pair, byte) in text.as_chunks_mut().0.iter_mut().zip(sha256(bytes)) {
        *pair = json::hex_digits(byte);
    }
    text
}

/// Returns the link of a line and the hash that it follows, if the line matches its own hash.
pub(super) fn check(line: &[u8]) -> Option<(Link, Digest)> {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let (rest, hash) = line.strip_suffix(b"\"}")?.split_last_chunk()?;
    let hashed = rest.strip_suffix(HASH)?;
    let (rest, prev) = hashed.strip_suffix(b"\"")?.split_last_chunk()?;
    let seq = rest.strip_suffix(PREV)?.strip_prefix(SEQ)?.split(|byte| *byte == b',').next()?;
    let seq = std::str::from_utf8(seq).ok()?.parse().ok().filter(|seq| *seq > 0)?;
    (digest(hashed) == *hash).then_some((Link { seq, hash: *hash }, *prev))
}

/// The first text with this name in a line, still escaped; empty if there is none. For the fields
/// up to `method`, whose names no earlier text can contain with quotes.
pub(super) fn text_of<'a>(line: &'a [u8], name: &str) -> &'a str {
    let fields = std::str::from_utf8(line).unwrap_or_default().split(",\"");
    let mut texts = fields.filter_map(|field| field.strip_prefix(name)?.strip_prefix("\":\""));
    texts.next().unwrap_or_default().trim_end_matches('"')
}

/// Whether an interrupted write can have left `line`, which does not match its hash: it is the
/// beginning of a line that follows `last` or begins a chain. From a zero byte on nothing is judged,
/// because a power cut leaves zeros in place of lost blocks.
pub(super) fn is_incomplete(line: &[u8], last: Option<Link>) -> bool {
    let text = line.split(|byte| matches!(byte, 0 | b'\n')).next().unwrap_or_default();
    if text.is_empty() {
        return line.starts_with(&[0]);
    }
    let agrees = |start: &[u8]| text.iter().zip(start).all(|(one, other)| one == other);
    let follows =
        |link: Link| agrees(&[SEQ, format!("{},", link.seq.saturating_add(1)).as_bytes()].concat());
    if !last.map_or(agrees(SEQ), |last| follows(last) || follows(Link::ORIGIN)) {
        return false;
    }
    if let Some(at) = text.windows(HASH.len()).position(|part| part == HASH) {
        return [HASH, &digest(&text[..at]), b"\"}"].concat().starts_with(&text[at..]);
    }
    // The parser takes a sign without digits for an error rather than for an early end.
    let text = text.strip_suffix(b"-").unwrap_or(text);
    serde_json::from_slice::<IgnoredAny>(text).is_err_and(|error| error.is_eof())
}

/// Reads the next line into `line`, and returns its length and whether a newline ends it. Of an
/// overlong line only the start is kept.
pub(super) fn read_line(input: &mut dyn BufRead, line: &mut Vec<u8>) -> io::Result<(u64, bool)> {
    let limit = MAX_LINE_BYTES as u64;
    line.clear();
    let mut length = Read::take(&mut *input, limit).read_until(b'\n', line)? as u64;
    let mut is_ended = line.ends_with(b"\n");
    let mut rest = Vec::new();
    while !is_ended && Read::take(&mut *input, limit).read_until(b'\n', &mut rest)? > 0 {
        length += rest.len() as u64;
        is_ended = rest.ends_with(b"\n");
        rest.clear();
    }
    Ok((length, is_ended))
}
