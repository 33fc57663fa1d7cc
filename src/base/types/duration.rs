//! Lengths of time as people type them, for flags that the Go etcd does not have.

use std::time::Duration;

use super::go_formats::syntax::scaled;

const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;
const MAX: i128 = 1000 * 365 * DAY;

/// The names of each unit, and its nanoseconds. Months are left out: their length varies, and `1M`
/// is too close to `1m`.
const UNITS: [(&[&str], i128); 9] = [
    (&["ns"], 1),
    // Go accepts both the micro sign and the Greek letter.
    (&["us", "\u{b5}s", "\u{3bc}s"], 1000),
    (&["ms"], 1_000_000),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * SECOND),
    (&["d", "day", "days"], DAY),
    (&["w", "week", "weeks"], 7 * DAY),
    (&["y", "year", "years"], 365 * DAY),
];

/// Parses `7d`, `1d12h`, `1.5h`, `2 weeks` or any Go duration that is not negative. A day is 24 hours
/// and a year 365 days; the limit is 1,000 years.
pub fn parse(text: &str) -> Result<Duration, String> {
    let trimmed = text.trim();
    sum(trimmed.strip_prefix('+').unwrap_or(trimmed)).ok_or_else(|| {
        format!("{text:?} is not a length of time: write it as 90s, 10m, 1h30m, 7d or '2 weeks'")
    })
}

fn sum(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut total = 0_i128;
    while !rest.is_empty() && text != "0" {
        let (number, after) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after) = split_while(after, char::is_alphabetic);
        let (_, scale) = UNITS.iter().find(|(names, _)| names.contains(&unit))?;
        if matches!(number, "" | ".") {
            return None;
        }
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        total = total.checked_add(scaled(whole, fraction, *scale)?)?;
        rest = after;
    }
    let seconds = (total / SECOND).try_into().ok()?;
    let nanos = (total % SECOND).try_into().ok()?;
    (!text.is_empty() && total <= MAX).then(|| Duration::new(seconds, nanos))
}

/// The longest start of `text` whose characters match, and the rest without leading spaces.
pub fn split_while(text: &str, matches: fn(char) -> bool) -> (&str, &str) {
    let (start, rest) = text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()));
    (start, rest.trim_start())
}

/// Parses a validity period, which is a length of time between a minute and 100 years.
pub fn parse_ttl(text: &str) -> Result<Duration, String> {
    const DAY: u64 = 86_400;
    let life = parse(text)?;
    if life < Duration::from_secs(60) || life > Duration::from_secs(100 * 365 * DAY) {
        return Err(format!("{text:?} is not between one minute and a hundred years"));
    }
    Ok(life)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::go_formats;

    #[test]
    fn units_are_short_or_spelt_out_and_add_up() {
        for (text, seconds) in [
            ("0", 0),
            ("7d", 604_800),
            ("+7d", 604_800),
            ("1.5h", 5400),
            ("1 hour 1 min", 3660),
            ("1d12h", 129_600),
            ("2w", 1_209_600),
            (" 2 weeks ", 1_209_600),
            ("10y", 315_360_000),
            ("1000y", 31_536_000_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn a_go_duration_means_the_same_as_in_go() {
        for text in
            ["+0", "+12h", "1h0m0.000000001s", ".5m", "1.h", "7ns", "3us", "3\u{b5}s", "3\u{3bc}s"]
        {
            assert_eq!(parse(text).unwrap(), go_formats::parse_duration(text).unwrap(), "{text}");
        }
    }

    #[test]
    fn every_number_needs_a_unit_and_the_sum_has_a_limit() {
        for text in ["", "+", "7", "d", ".d", "1M", "1 month", "-1d", "++1d", "1h30", "1..5h"] {
            assert!(parse(text).is_err(), "{text}");
        }
        for text in ["1000y1ns", "99999999999999999999d", &format!("{}d", "9".repeat(50))] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
