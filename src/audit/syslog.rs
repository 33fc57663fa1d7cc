//! The headers of syslog: those that the server sends, and those that a daemon puts into its files.

use std::time::Duration;

use etcd_base::telemetry::logging::local;
use etcd_base::types::clock::rfc3339;

pub(super) const IDENTIFIER: &str = "etcd-audit";
/// The facility `authpriv`, and the severity `info`.
pub(super) const FACILITY: u8 = 10;
pub(super) const SEVERITY: u8 = 6;
const PRIORITY: u8 = FACILITY * 8 + SEVERITY;

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The header of RFC 3164 as syslog(3) sends it. The daemon adds the host: on a local socket,
/// rsyslog and the journal would take a host's name for that of the program.
pub(super) fn local_header(now: Duration) -> String {
    let now = local(now);
    let month = MONTHS[usize::from(u8::from(now.month())) - 1];
    let day = now.day();
    let (hour, minute, second) = now.to_hms();
    let pid = std::process::id();
    format!("<{PRIORITY}>{month} {day:2} {hour:02}:{minute:02}:{second:02} {IDENTIFIER}[{pid}]: ")
}

pub(super) fn rfc5424_header(now: Duration) -> String {
    let fraction = format!(".{:06}Z", now.subsec_micros());
    let time = rfc3339(now.as_secs().cast_signed()).replace('Z', &fraction);
    let system = rustix::system::uname();
    let pid = std::process::id();
    let is_name = |host: &&str| !host.is_empty() && host.bytes().all(|it| it.is_ascii_graphic());
    let host = system.nodename().to_str().ok().filter(is_name).unwrap_or("-");
    format!("<{PRIORITY}>1 {time} {host} {IDENTIFIER} {pid} - - ")
}

/// The words after the timestamp, if the line begins with a header.
fn after_timestamp(line: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let line = match line.strip_prefix(b"<") {
        Some(rest) => {
            let rest = rest.splitn(2, |byte| *byte == b'>').nth(1)?;
            rest.strip_prefix(b"1 ").unwrap_or(rest)
        }
        None => line,
    };
    let timestamp_words = match line {
        [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, b'T', ..] => 1,
        [a, b, c, b' ', ..] if MONTHS.iter().any(|month| month.as_bytes() == [*a, *b, *c]) => 3,
        _ => return None,
    };
    Some(line.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).skip(timestamp_words))
}

pub(super) fn has_header(line: &[u8]) -> bool {
    after_timestamp(line).is_some()
}

/// The line of the audit log within a line of syslog; `None` if another program has sent that.
pub(super) fn message(line: &[u8]) -> Option<&[u8]> {
    let mut words = after_timestamp(line)?;
    let first = words.next()?;
    // Unless it is the tag, the first word is the host.
    let tag = if first.ends_with(b":") { first } else { words.next()? };
    let is_own = matches!(tag.strip_prefix(IDENTIFIER.as_bytes())?, [] | [b':' | b'[', ..]);
    is_own.then(|| &line[line.iter().position(|byte| *byte == b'{').unwrap_or_default()..])
}
