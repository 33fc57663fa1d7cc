//! What the metadata of a call says.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::deadline::Deadline;

// As texts, they would be checked and put into lower case at every call.
static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
static TOKEN: HeaderName = HeaderName::from_static("token");

/// What the metadata of a call asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Terms {
    pub(super) deadline: Deadline,
    /// The call fails while no leader is known.
    pub(super) needs_leader: bool,
}

impl Terms {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self { deadline: Deadline::of(headers), needs_leader: needs_leader(headers) }
    }
}

/// Whether the call is to fail while no leader is known.
pub(crate) fn needs_leader(headers: &HeaderMap) -> bool {
    headers.get(&HAS_LEADER).is_some_and(|value| value == "true")
}

/// The token that a call shows, under either of its names.
pub(crate) fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    headers.get(&TOKEN).or_else(|| headers.get(http::header::AUTHORIZATION)).cloned()
}

/// Reads `grpc-timeout`: up to eight digits and a unit.
pub(crate) fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let plain = digits.len() <= 8 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number: u64 = digits.parse().ok().filter(|_| plain)?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_the_protocol_has_them() {
        assert_eq!(parse_timeout("5S"), Some(Duration::from_secs(5)));
        assert_eq!(parse_timeout("99999999m"), Some(Duration::from_millis(99_999_999)));
        assert_eq!(parse_timeout("1H"), Some(Duration::from_secs(3600)));
        for wrong in ["", "S", "5", "5s", "-5S", "123456789S", "5é"] {
            assert_eq!(parse_timeout(wrong), None, "{wrong}");
        }
    }
}
