//! Renders a log event in the JSON or console layout of zap, etcd's logger.

use std::borrow::Cow;
use std::fmt::{self, Write};
use std::time::Duration;

use serde_json::Value;
use time::{OffsetDateTime, UtcOffset};
use tracing::field::{Field, Visit};

use super::Format;
use super::severity::Severity;
use crate::types::url::mask_logins;

/// The longest string in a log line. Some come from clients and may have megabytes.
const MAX_FIELD_BYTES: usize = 8 << 10;

/// The message and fields of a log event.
#[derive(Default)]
pub(super) struct Content {
    pub(super) message: String,
    pub(super) logger: Option<String>,
    pub(super) severity: Option<Severity>,
    /// The log event's fields as JSON object members, each preceded by a comma.
    pub(super) fields: String,
    pub(super) stacktrace: Option<String>,
}

impl Content {
    fn field(&mut self, name: &str, json: impl fmt::Display) {
        let _ = write!(self.fields, ",{}:{json}", quoted(name));
    }

    fn text(&mut self, name: &str, value: &str) {
        let value = &*mask_logins(value);
        match name {
            "message" => self.message.push_str(&clipped(value)),
            "logger" => self.logger = Some(String::from(value)),
            "severity" => self.severity = Severity::parse(value),
            // A stack trace is not truncated: clients cannot influence it, and a partial one is of
            // little use.
            "stacktrace" => self.stacktrace = Some(String::from(value)),
            _ => self.field(name, quoted(&clipped(value))),
        }
    }
}

impl Visit for Content {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.text(field.name(), value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.field(field.name(), value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.field(field.name(), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.field(field.name(), value);
    }

    fn record_i128(&mut self, field: &Field, value: i128) {
        self.field(field.name(), value);
    }

    fn record_u128(&mut self, field: &Field, value: u128) {
        self.field(field.name(), value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        // Infinities and NaN have no JSON number.
        self.field(field.name(), Value::from(value));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        let listed = text.starts_with('[') && text.len() <= MAX_FIELD_BYTES;
        let list = listed.then(|| serde_json::from_str::<Vec<Value>>(&mask_logins(&text)));
        match list {
            // Re-serialize the parsed list, so that only valid JSON reaches the log line.
            Some(Ok(list)) => self.field(field.name(), Value::Array(list)),
            _ => self.text(field.name(), &text),
        }
    }
}

/// The `caller` field: the last two components of the source path, and the line number.
pub(super) fn caller(file: Option<&str>, line: Option<u32>) -> String {
    let file = file.unwrap_or("unknown");
    let start = file.rmatch_indices('/').nth(1).map_or(0, |(slash, _)| slash + 1);
    format!("{}:{}", file.get(start..).unwrap_or(file), line.unwrap_or(0))
}

/// Renders a log line, including its newline.
pub(super) fn render(
    format: Format,
    severity: Severity,
    now: Duration,
    caller: &str,
    content: &Content,
) -> String {
    let ts = timestamp(now);
    let level = severity.name();
    let Content { message, logger, fields, stacktrace, .. } = content;
    let mut out = String::with_capacity(128 + message.len() + fields.len());
    let _ = match format {
        Format::Json => {
            let _ = write!(out, "{{\"level\":\"{level}\",\"ts\":\"{ts}\"");
            if let Some(logger) = logger {
                let _ = write!(out, ",\"logger\":{}", quoted(logger));
            }
            let _ =
                write!(out, ",\"caller\":{},\"msg\":{}{fields}", quoted(caller), quoted(message));
            if let Some(trace) = stacktrace {
                let _ = write!(out, ",\"stacktrace\":{}", quoted(trace));
            }
            writeln!(out, "}}")
        }
        Format::Console => {
            let _ = write!(out, "{ts}\t{level}\t");
            if let Some(logger) = logger {
                let _ = write!(out, "{logger}\t");
            }
            // A newline in the message could forge another log line.
            let _ = write!(out, "{caller}\t{}", message.replace(['\n', '\r'], " "));
            if let Some(fields) = fields.strip_prefix(',') {
                let _ = write!(out, "\t{{{}}}", spaced(fields));
            }
            if let Some(trace) = stacktrace {
                let _ = write!(out, "\n{trace}");
            }
            writeln!(out)
        }
    };
    out
}

/// Adds a space after each comma and colon, as zap's console encoder does.
fn spaced(json: &str) -> String {
    let mut out = String::with_capacity(json.len() + json.len() / 8);
    let mut in_text = false;
    let mut escaped = false;
    for c in json.chars() {
        out.push(c);
        match c {
            '"' if !escaped => in_text = !in_text,
            ',' | ':' if !in_text => out.push(' '),
            _ => {}
        }
        escaped = in_text && c == '\\' && !escaped;
    }
    out
}

/// A timestamp with microseconds and the local UTC offset, or `Z` for UTC.
fn timestamp(now: Duration) -> String {
    let t = local(now);
    let year = t.year();
    let month = u8::from(t.month());
    let day = t.day();
    let hour = t.hour();
    let minute = t.minute();
    let second = t.second();
    let micro = t.microsecond();
    let mut text =
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{micro:06}");
    let offset = t.offset();
    if offset.is_utc() {
        text.push('Z');
    } else {
        let (hours, minutes, _) = offset.as_hms();
        let sign = if offset.is_negative() { '-' } else { '+' };
        let _ = write!(text, "{sign}{:02}{:02}", hours.unsigned_abs(), minutes.unsigned_abs());
    }
    text
}

pub(super) fn utc(now: Duration) -> OffsetDateTime {
    let nanos = i128::try_from(now.as_nanos()).unwrap_or_default();
    OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// Converts Unix time to the local time zone, or to UTC if that is unknown.
pub fn local(now: Duration) -> OffsetDateTime {
    let utc = utc(now);
    utc.to_offset(UtcOffset::local_offset_at(utc).unwrap_or(UtcOffset::UTC))
}

/// Truncates a string to [`MAX_FIELD_BYTES`] and appends its original length.
fn clipped(text: &str) -> Cow<'_, str> {
    if text.len() <= MAX_FIELD_BYTES {
        return Cow::Borrowed(text);
    }
    // Cut at a UTF-8 character boundary.
    let head = (0..=MAX_FIELD_BYTES).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    Cow::Owned(format!("{head}… (cut, {} bytes in all)", text.len()))
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_for_people_has_blanks_between_its_parts_only() {
        let compact = r#""a,b":"c:\"d,e\\","list":["x","y"],"n":{"m":1}"#;
        let expected = r#""a,b": "c:\"d,e\\", "list": ["x", "y"], "n": {"m": 1}"#;
        assert_eq!(spaced(compact), expected);
    }

    #[test]
    fn a_caller_is_two_path_elements_long() {
        assert_eq!(caller(Some("src/server/start.rs"), Some(12)), "server/start.rs:12");
        assert_eq!(caller(Some("main.rs"), Some(1)), "main.rs:1");
        assert_eq!(caller(None, None), "unknown:0");
    }
}
