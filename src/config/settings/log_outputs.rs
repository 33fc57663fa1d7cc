//! Log outputs and their rotation, in the spellings that etcd's zap and lumberjack take.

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
        return error("a file URL has neither query nor fragment; write ? as %3F and # as %23");
    }
    percent_decode(path).map_or_else(|| error("invalid URL escape; write % as %25"), Ok)
}

fn percent_decode(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (code, rest) = part.split_at_checked(2).filter(|(code, _)| !code.starts_with('+'))?;
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

/// Normalizes the rotation JSON as Go's decoder would: keys ignore case, and nulls and unknown keys
/// are dropped. Also returns the unknown keys.
pub(in crate::config) fn rotation(json: String) -> (String, Vec<String>) {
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
