//! The formats of settings: from text to a figment value, on to a field's type, and back to text.

use std::path::PathBuf;
use std::time::Duration;

use figment::value::Value;
use serde::de::DeserializeOwned;

use etcd_base::types::go_formats::syntax::{self as go_syntax, NumberError};
use etcd_base::types::url::{Url, UrlError};

/// The syntax of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Bool,
    /// An unsigned integer of this many bits.
    Uint(u32),
    Int,
    /// A Go duration, stored in nanoseconds.
    Duration,
    Text,
    /// A text setting, such as a password, whose value is never displayed.
    Secret,
    /// A setting whose value is a comma-separated list of words.
    List,
    /// A setting whose value is a comma-separated list of URLs.
    Urls,
    /// A setting whose value is a comma-separated list of origin URLs, or `*`.
    Origins,
    Choice(&'static [&'static str]),
    /// One feature gate: a boolean that `--feature-gates` sets.
    Gate(Stage),
    /// A flag that etcd accepts and ignores. It does not consume the next argument.
    Removed,
}

/// The maturity of a feature gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Alpha,
    Beta,
}

/// The format of a setting's value: its syntax, and the Rust type that figment deserializes.
pub(crate) trait Format {
    const KIND: Kind;
    type Raw: DeserializeOwned + Default + PartialEq + Into<Value>;
}

/// The conversion of a format's raw value into a field of type `T`.
pub(super) trait Convert<T>: Format {
    /// Converts a setting's raw value; `default` is its default as written on the command line.
    fn convert(raw: Self::Raw, default: &str) -> T;
}

macro_rules! formats {
    ($( $(#[$meta:meta])* $format:ident($kind:expr, $raw:ty) {
        $($ty:ty => $convert:expr),* $(,)?
    } )*) => {$(
        $(#[$meta])*
        pub(crate) struct $format;

        impl Format for $format {
            const KIND: Kind = $kind;
            type Raw = $raw;
        }

        $(impl Convert<$ty> for $format {
            fn convert(raw: $raw, default: &str) -> $ty {
                let convert: fn($raw, &str) -> $ty = $convert;
                convert(raw, default)
            }
        })*
    )*};
}

formats! {
    Bool(Kind::Bool, bool) { bool => |on, _| on }
    AlphaGate(Kind::Gate(Stage::Alpha), bool) { bool => |on, _| on }
    Uint(Kind::Uint(64), u64) {
        u64 => |number, _| number,
        usize => |number, _| usize::try_from(number).unwrap_or(usize::MAX),
    }
    Uint32(Kind::Uint(32), u32) {}
    Int(Kind::Int, i64) { i64 => |number, _| number }
    Millis(Kind::Uint(64), u64) { Duration => |millis, _| Duration::from_millis(millis) }
    /// A Go duration; a negative one counts as zero.
    Time(Kind::Duration, i64) { Duration => |nanos, _| duration(nanos) }
    /// A Go duration; zero or less selects the default.
    PositiveTime(Kind::Duration, i64) {
        Duration => |nanos, default| {
            duration(if nanos > 0 { nanos } else { go_syntax::duration(default).unwrap_or(0) })
        },
    }
    Text(Kind::Text, String) {
        String => |text, _| text,
        PathBuf => |path, _| path.into(),
        Option<PathBuf> => |path, _| (!path.is_empty()).then(|| path.into()),
    }
    Secret(Kind::Secret, String) { String => |text, _| text }
    List(Kind::List, Vec<String>) { Vec<String> => |words, _| words }
    Origins(Kind::Origins, Vec<String>) { Vec<String> => |origins, _| origins }
    Urls(Kind::Urls, Vec<String>) {
        Vec<Url> => |urls, _| urls.iter().filter_map(|url| Url::parse(url).ok()).collect(),
    }
}

/// Converts nanoseconds to a duration; a negative number counts as zero.
pub(super) fn duration(nanoseconds: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or_default())
}

impl Kind {
    /// Parses a value in flag syntax. The error texts are etcd's.
    pub(super) fn parse(self, text: &str) -> Result<Value, String> {
        match self {
            Self::Bool | Self::Gate(_) => {
                go_syntax::boolean(text).map(Value::from).ok_or_else(|| "parse error".into())
            }
            Self::Uint(bits) => unsigned(bits, text).map(Value::from),
            Self::Int => go_syntax::integer(text)
                .and_then(|number| i64::try_from(number).map_err(|_| NumberError::Range))
                .map(Value::from)
                .map_err(|error| number_error(error).to_owned()),
            Self::Duration => {
                go_syntax::duration(text).map(Value::from).map_err(|_| "parse error".into())
            }
            Self::Text | Self::Secret => Ok(Value::from(text)),
            Self::List => Ok(Value::from(words(text))),
            Self::Origins if text.trim() == "*" => Ok(Value::from(words(text))),
            Self::Origins if text.is_empty() => Err(UrlError::Scheme(String::new()).to_string()),
            Self::Urls | Self::Origins => urls(text).map(Value::from),
            Self::Choice(choices) if choices.contains(&text) => Ok(Value::from(text)),
            Self::Choice(choices) => {
                // etcd repeats the invalid value only for --v2-deprecation.
                let is_repeated = choices.contains(&"gone");
                let value = if is_repeated { format!(" {text:?}") } else { String::new() };
                Err(format!("invalid value{value} (must be one of: {})", choices.join(", ")))
            }
            Self::Removed => Ok(Value::from("given")),
        }
    }

    /// The warning for a number that a leading zero makes octal.
    pub(super) fn octal_warning(self, name: &str, text: &str) -> Option<String> {
        let is_number = matches!(self, Self::Uint(_) | Self::Int);
        etcd_base::args::octal::warning(name, text).filter(|_| is_number)
    }

    /// Formats a value in flag syntax, hiding secrets.
    pub(super) fn display(self, value: &Value) -> String {
        match (self, value) {
            (Self::Secret, Value::String(_, text)) if !text.is_empty() => "(hidden)".into(),
            (Self::Duration, Value::Num(..)) => {
                let nanoseconds = value.to_i128().and_then(|number| i64::try_from(number).ok());
                go_syntax::show_duration(nanoseconds.unwrap_or_default())
            }
            (_, Value::String(_, text)) => text.clone(),
            (_, Value::Bool(_, on)) => on.to_string(),
            (_, Value::Num(..)) => value.to_u128().map_or_else(
                || value.to_i128().unwrap_or_default().to_string(),
                |number| number.to_string(),
            ),
            (_, Value::Array(_, items)) => {
                items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
            }
            _ => String::new(),
        }
    }
}

const fn number_error(error: NumberError) -> &'static str {
    match error {
        NumberError::Syntax => "parse error",
        NumberError::Range => "value out of range",
    }
}

fn unsigned(bits: u32, text: &str) -> Result<u64, String> {
    let max = u64::MAX >> 64_u32.saturating_sub(bits);
    let number = go_syntax::unsigned(text)
        .and_then(|number| u64::try_from(number).map_err(|_| NumberError::Range))
        .and_then(|number| if number > max { Err(NumberError::Range) } else { Ok(number) });
    number.map_err(|error| match (bits, error) {
        (64, error) => number_error(error).into(),
        (_, NumberError::Syntax) => format!("strconv.ParseUint: parsing {text:?}: invalid syntax"),
        (_, NumberError::Range) => {
            format!("strconv.ParseUint: parsing {text:?}: value out of range")
        }
    })
}

pub(super) fn words(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Canonical URLs, sorted and deduplicated. An empty text is an empty list.
fn urls(text: &str) -> Result<Vec<String>, String> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let urls = Url::parse_list(text).map_err(|error| error.to_string())?;
    let mut texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
    texts.dedup();
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_values_get_the_error_texts_of_etcd() {
        let gone = Kind::Choice(&["not-yet", "gone"]);
        for (kind, text, reason) in [
            (Kind::Bool, "maybe", "parse error"),
            (Kind::Uint(64), "abc", "parse error"),
            (Kind::Uint(64), "-1", "parse error"),
            (Kind::Uint(64), "99999999999999999999999", "value out of range"),
            (Kind::Uint(32), "x", "strconv.ParseUint: parsing \"x\": invalid syntax"),
            (
                Kind::Uint(32),
                "99999999999",
                "strconv.ParseUint: parsing \"99999999999\": value out of range",
            ),
            (Kind::Int, "1.5", "parse error"),
            (Kind::Duration, "5", "parse error"),
            (Kind::Duration, "5y", "parse error"),
            (Kind::Choice(&["new"]), "foo", "invalid value (must be one of: new)"),
            (gone, "x", "invalid value \"x\" (must be one of: not-yet, gone)"),
            (Kind::Urls, "foo", "URL scheme must be http, https, unix, or unixs: foo"),
            (
                Kind::Origins,
                "http://foo",
                "URL address does not have the form \"host:port\": http://foo",
            ),
        ] {
            assert_eq!(kind.parse(text).map(|_| ()), Err(reason.to_owned()), "{text}");
        }
    }

    #[test]
    fn url_lists_are_sorted_and_deduplicated_and_may_be_empty() {
        assert_eq!(
            urls("http://b:1, http://a:1,http://b:1"),
            Ok(vec!["http://a:1".into(), "http://b:1".into()])
        );
        assert_eq!(urls(""), Ok(Vec::new()));
        assert!(urls("http://a:1,").is_err());
    }
}
