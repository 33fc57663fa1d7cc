//! Log outputs and their rotation, in the spellings that etcd's zap and lumberjack take.

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

const ROTATION_KEYS: [&str; 5] = ["maxsize", "maxage", "maxbackups", "localtime", "compress"];

/// Converts a local `file:` URL to its path, refuses other URLs, and returns anything else
/// unchanged.
pub(super) fn output(text: &str) -> Result<String, String> {
    let error = |reason: &str| Err(format!("couldn't open sink {text:?}: {reason}"));
    let is_scheme = |word: &str| word.chars().all(|letter| letter.is_ascii_alphanumeric());
    let rest = match text.split_once(':') {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("file") && rest.starts_with('/') => {
            rest
        }
        Some((scheme, rest)) if is_scheme(scheme) && rest.starts_with("//") => {
            return error(&format!("no sink found for scheme {scheme:?}"));
        }
        _ => return Ok(text.to_owned()),
    };
    let (host, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    if !matches!(host, "" | "localhost") || path.is_empty() {
        return error("write a file URL as file:///PATH, without a host");
    }
    if path.contains(['?', '#']) {
        return error(
            "a file URL must not have a query or a fragment; write ? as %3F and # as %23",
        );
    }
    percent_decode(path).map_or_else(|| error("invalid URL escape; write % as %25"), Ok)
}

/// Refuses a malformed escape, as Go does.
fn percent_decode(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    // The crate leaves a malformed escape as it is, and a valid one becomes two bytes shorter.
    let is_valid = decoded.len() + 2 * text.matches('%').count() == text.len();
    is_valid.then(|| decoded.into_owned())
}

/// Normalizes the rotation JSON as Go's decoder would: keys ignore case, and nulls and unknown keys
/// are dropped. Also returns the unknown keys.
pub(crate) fn rotation(json: String) -> (String, Vec<String>) {
    let Ok(given) = serde_json::from_str::<Map<String, Value>>(&json) else {
        return (json, Vec::new());
    };
    if given.iter().all(|(key, value)| ROTATION_KEYS.contains(&key.as_str()) && !value.is_null()) {
        return (json, Vec::new());
    }
    let entries = given.into_iter().filter(|(_, value)| !value.is_null());
    let (known, unknown): (Map<_, _>, Map<_, _>) = entries
        .map(|(key, value)| (key.to_ascii_lowercase(), value))
        .partition(|(key, _)| ROTATION_KEYS.contains(&key.as_str()));
    (Value::Object(known).to_string(), unknown.into_iter().map(|(key, _)| key).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_escape_has_two_hex_digits_and_is_decoded_once() {
        assert_eq!(percent_decode("/a%20b%2541%c3%A9+").as_deref(), Some("/a b%41é+"));
        for text in ["%", "%4", "%+1", "%zz", "%%41", "%ff"] {
            assert_eq!(percent_decode(text), None, "{text}");
        }
    }
}
