//! Times as people type and read them.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{self, DateTime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use super::names::Time;
use etcd_base::types::duration::{self, split_while};

const EXAMPLES: &str = "write it as '2026-12-26 14:05', 2026-12-26T14:05:00Z, 14:05 or '10m ago'";

/// Parses RFC 3339, a local date with or without a time, a time of day (its most recent
/// occurrence), `yesterday 14:05`, `@UNIX_SECONDS` or `AGE ago`.
pub fn parse(text: &str, now: Time) -> Result<Time, String> {
    parse_in(text, now, &local_zone())
}

/// Formats local time in RFC 3339 with milliseconds. [`parse`] accepts the result, and it needs no
/// quotes in a shell.
pub fn display(time: Time) -> String {
    display_in(time, &local_zone().unwrap_or(TimeZone::UTC))
}

/// Formats a length of time by its two largest units, as `90d`, `1d12h` or `5m3s`.
pub fn display_length(length: Duration) -> String {
    let mut rest = length.as_secs();
    let mut text = String::new();
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm'), (1, 's')];
    for (seconds, unit) in units.into_iter().filter(|(unit, _)| *unit <= length.as_secs()).take(2) {
        text.extend((rest >= seconds).then(|| format!("{}{unit}", rest / seconds)));
        rest %= seconds;
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// A length of time, rounded to milliseconds.
fn millis(length: Duration) -> Option<i64> {
    (length + Duration::from_micros(500)).as_millis().try_into().ok()
}

/// As in the C library, a system without a time zone is in UTC. A misspelt `TZ` is an error, though.
fn local_zone() -> Result<TimeZone, String> {
    match (TimeZone::try_system(), std::env::var_os("TZ")) {
        (Ok(zone), _) => Ok(zone),
        (Err(_), None) => Ok(TimeZone::UTC),
        (Err(_), Some(name)) => Err(format!(
            "the time zone TZ={name:?} is unknown here: correct it, or add an offset such as +01:00"
        )),
    }
}

fn display_in(time: Time, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(time.0) {
        Ok(instant) => format!("{:.3}", instant.display_with_offset(zone.to_offset(instant))),
        Err(_) => time.to_string(),
    }
}

fn parse_in(text: &str, now: Time, local: &Result<TimeZone, String>) -> Result<Time, String> {
    let invalid = || format!("{text:?} is not a time: {EXAMPLES}");
    let trimmed = text.trim();
    if let Some(age) = trimmed.strip_suffix("ago") {
        let age = millis(duration::parse(age.trim())?).ok_or_else(invalid)?;
        return Ok(Time(now.0.saturating_sub(age)));
    }
    if let Some(seconds) = trimmed.strip_prefix('@') {
        let length = duration::parse(&format!("{seconds}s")).ok();
        let length = length.filter(|_| seconds.parse::<f64>().is_ok());
        return length.and_then(millis).map(Time).ok_or_else(invalid);
    }
    let (day, clock, offset) = split(trimmed).ok_or_else(invalid)?;
    let clock_time = || clock.parse::<civil::Time>().ok().filter(|_| clock.contains(':'));
    let zone = offset.map_or_else(|| local.clone(), |offset| Ok(TimeZone::fixed(offset)))?;
    let now = zone.to_datetime(Timestamp::from_millisecond(now.0).map_err(|_| invalid())?);
    let date = match day {
        "" if clock_time().is_some_and(|time| time > now.time()) => now.date().yesterday().ok(),
        "" | "today" => Some(now.date()),
        "yesterday" => now.date().yesterday().ok(),
        date => date.parse::<civil::Date>().ok(),
    };
    let time = match clock.as_str() {
        "" if !day.is_empty() => Some(civil::Time::midnight()),
        // The basic format of ISO 8601, which the names of objects have.
        basic if !day.is_empty() && basic.len() >= 6 => basic.parse().ok(),
        _ => clock_time(),
    };
    let (date, time) = date.zip(time).ok_or_else(invalid)?;
    resolve(date.to_datetime(time), &zone).map_err(|why| format!("{text:?} {why}"))
}

/// Splits a time into day, time of day and offset, each of which may be missing.
fn split(text: &str) -> Option<(&str, String, Option<Offset>)> {
    let (first, _) = split_while(text, |c| c.is_ascii_digit() || c == '-');
    let (day, rest) = match first.len() {
        0 => split_while(text, |c| c.is_ascii_lowercase()),
        8 | 10 => (first, text[first.len()..].trim_start_matches([' ', 'T', 't'])),
        _ => ("", text),
    };
    let (clock, zone) = split_while(rest, |c| c.is_ascii_digit() || ":.,".contains(c));
    let offset = match zone {
        "" => None,
        "Z" | "z" | "UTC" | "utc" | "GMT" => Some(Offset::UTC),
        // A zone's name in brackets would be ignored.
        _ if !zone.starts_with(['+', '-']) || zone.contains('[') => return None,
        _ => {
            let epoch: Timestamp = format!("1970-01-01T00:00{zone}").parse().ok()?;
            Some(Offset::from_seconds((-epoch.as_second()).try_into().ok()?).ok()?)
        }
    };
    let padding = if clock.find(':') == Some(1) { "0" } else { "" };
    Some((day, format!("{padding}{clock}"), offset))
}

fn resolve(local: DateTime, zone: &TimeZone) -> Result<Time, String> {
    let at = |offset: Offset| {
        let instant = offset.to_timestamp(local).map_err(|_| "is out of range".to_owned())?;
        Ok::<_, String>(Time(instant.as_millisecond()))
    };
    let either = |one, other| {
        let [one, other] = [display_in(at(one)?, zone), display_in(at(other)?, zone)];
        Ok::<_, String>(format!("write {one} or {other}"))
    };
    match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => at(offset),
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "happened twice, since the clocks were set back: {}",
            either(before, after)?
        )),
        AmbiguousOffset::Gap { before, after } => Err(format!(
            "never happened, since the clocks were set forward: {}",
            either(after, before)?
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-26 15:05:00.007 in Berlin.
    const NOW: Time = Time(1_798_293_900_007);

    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    fn understood(text: &str) -> Result<String, String> {
        parse_in(text, NOW, &Ok(berlin())).map(|time| display_in(time, &berlin()))
    }

    #[test]
    fn times_are_read_as_people_type_them_and_as_they_are_shown() {
        for (text, expected) in [
            ("2026-12-26T13:05:00Z", "2026-12-26T14:05:00.000+01:00"),
            ("2026-12-26t08:05:01.2349-05:00", "2026-12-26T14:05:01.234+01:00"),
            ("2026-12-26 18:35:00 +0530", "2026-12-26T14:05:00.000+01:00"),
            ("2026-12-26 13:05 UTC", "2026-12-26T14:05:00.000+01:00"),
            (" 2026-12-26 14:05 ", "2026-12-26T14:05:00.000+01:00"),
            ("2026-07-01 9:05", "2026-07-01T09:05:00.000+02:00"),
            ("2026-12-26", "2026-12-26T00:00:00.000+01:00"),
            ("20261226T140500.007Z", "2026-12-26T15:05:00.007+01:00"),
            ("14:05", "2026-12-26T14:05:00.000+01:00"),
            ("14:05Z", "2026-12-26T15:05:00.000+01:00"),
            ("23:50:10", "2026-12-25T23:50:10.000+01:00"),
            ("yesterday 9:00", "2026-12-25T09:00:00.000+01:00"),
            ("today", "2026-12-26T00:00:00.000+01:00"),
            ("@1798293900.5", "2026-12-26T15:05:00.500+01:00"),
            ("10m ago", "2026-12-26T14:55:00.007+01:00"),
            ("1h30m ago", "2026-12-26T13:35:00.007+01:00"),
            ("2 days ago", "2026-12-24T15:05:00.007+01:00"),
            ("2026-10-25 02:30+01:00", "2026-10-25T02:30:00.000+01:00"),
        ] {
            assert_eq!(understood(text).as_deref(), Ok(expected), "{text}");
            assert_eq!(understood(expected).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn what_is_no_time_is_refused_with_examples() {
        let texts = "|14|1405|10m|ago|soon|Z|@|@1h5|25:00|2026-02-30|26.12.2026|12/26/2026|\
                     2026-12-26 14|2026-12-26 14:05 CET|2026-12-26 2:05 pm|-5m ago|é|\x1b[2J|\
                     2026-12-26 14:05+01:00[Asia/Tokyo]";
        for text in texts.split('|') {
            let error = understood(text).unwrap_err();
            assert!(error.contains("write it as") && !error.contains('\x1b'), "{error}");
        }
    }

    #[test]
    fn a_time_that_the_clocks_repeat_or_skip_is_refused_with_both_readings() {
        assert_eq!(
            understood("2026-10-25 02:30").unwrap_err(),
            "\"2026-10-25 02:30\" happened twice, since the clocks were set back: \
             write 2026-10-25T02:30:00.000+02:00 or 2026-10-25T02:30:00.000+01:00"
        );
        assert_eq!(
            understood("2026-03-29 02:30").unwrap_err(),
            "\"2026-03-29 02:30\" never happened, since the clocks were set forward: \
             write 2026-03-29T01:30:00.000+01:00 or 2026-03-29T03:30:00.000+02:00"
        );
    }

    #[test]
    fn an_unknown_time_zone_matters_only_for_local_times() {
        let parse = |text| parse_in(text, NOW, &Err("unknown".to_owned()));
        assert_eq!(parse("14:05"), Err("unknown".to_owned()));
        assert_eq!(parse("2026-12-26T14:05:00.007Z"), Ok(NOW));
        assert_eq!(parse("0s ago"), Ok(NOW));
    }
}
