//! Go's syntax for numbers, durations, quoted strings and JSON, on which etcd and its scripts rely.

pub mod syntax;

use std::fmt::Write as _;
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory as _};

use syntax::NumberError;

/// For `deserialize_with` on a slice or map in Go's JSON, which has `null` for one that is nil.
pub fn nil_as_empty<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// A text in double quotes as Go's `%q` writes it; bytes that are not UTF-8 become `\x..`.
pub fn quote(bytes: &[u8]) -> String {
    format!("\"{}\"", escape(bytes).replace('"', "\\\""))
}

/// Bytes as text that is safe on a terminal: as [`quote`], but without the quotes.
pub fn escape(bytes: &[u8]) -> String {
    let mut out = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            push_escaped(&mut out, character);
        }
        for byte in chunk.invalid() {
            // Writing to a string cannot fail, here and below.
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out
}

fn push_escaped(out: &mut String, character: char) {
    match character {
        '\\' => out.push_str("\\\\"),
        '\x07' => out.push_str("\\a"),
        '\x08' => out.push_str("\\b"),
        '\x0c' => out.push_str("\\f"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\x0b' => out.push_str("\\v"),
        printable if is_printable(printable) => out.push(printable),
        other => {
            let code = u32::from(other);
            let _ = match code {
                0..=0x7f => write!(out, "\\x{code:02x}"),
                0x80..=0xffff => write!(out, "\\u{code:04x}"),
                _ => write!(out, "\\U{code:08x}"),
            };
        }
    }
}

/// Scans a quoted string at the start of `text`, like Go's `%q`: in double quotes with escapes, or
/// in backquotes without. Returns the string and the rest of the input. Invalid UTF-8 is kept,
/// where Go would replace it.
pub fn scan_quoted(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (quote, mut rest) = text.split_first()?;
    if *quote == b'`' {
        let end = rest.iter().position(|byte| *byte == b'`')?;
        let (raw, after) = rest.split_at(end);
        return Some((raw.to_vec(), after.get(1..)?));
    }
    if *quote != b'"' {
        return None;
    }
    let mut out = Vec::new();
    loop {
        let (first, after) = rest.split_first()?;
        rest = match first {
            b'"' => return Some((out, after)),
            b'\\' => unescape(after, &mut out)?,
            other => {
                out.push(*other);
                after
            }
        };
    }
}

/// Decodes the escape sequence after a backslash into `out`, and returns the rest of the input.
fn unescape<'a>(text: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (letter, rest) = text.split_first()?;
    let (digits, radix) = match letter {
        b'x' => (2, 16),
        b'u' => (4, 16),
        b'U' => (8, 16),
        b'0'..=b'7' => (3, 8),
        plain => {
            out.push(match plain {
                b'a' => 0x07,
                b'b' => 0x08,
                b'f' => 0x0c,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'v' => 0x0b,
                b'\\' | b'"' => *plain,
                _ => return None,
            });
            return Some(rest);
        }
    };
    // An octal escape has no letter before its digits.
    let (code, rest) = if radix == 8 { text } else { rest }.split_at_checked(digits)?;
    let code = std::str::from_utf8(code).ok().filter(|code| !code.starts_with('+'))?;
    let code = u32::from_str_radix(code, radix).ok()?;
    if digits < 4 {
        out.push(u8::try_from(code).ok()?);
    } else {
        out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Some(rest)
}

/// Formats a lease ID as etcdctl does (`%016x`).
pub fn hex_id(id: i64) -> String {
    let sign = if id < 0 { "-" } else { "" };
    // Go's `%016x` counts the sign towards the width.
    format!("{sign}{:0width$x}", id.unsigned_abs(), width = 16 - sign.len())
}

/// Go's `unicode.IsPrint`: letters, marks, numbers, punctuation, symbols and the ASCII space.
fn is_printable(character: char) -> bool {
    let group = character.general_category_group();
    character == ' '
        || !matches!(group, GeneralCategoryGroup::Separator | GeneralCategoryGroup::Other)
}

/// A duration as Go prints it: `3.348641ms`, `1m0.5s`, `0s`.
pub fn duration(value: Duration) -> String {
    syntax::show_duration(i64::try_from(value.as_nanos()).unwrap_or(i64::MAX))
}

/// Go's `time.ParseDuration`, with its error messages. A negative duration becomes zero, as for
/// Go's timers.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let nanoseconds = syntax::duration(text)?;
    Ok(Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or_default()))
}

/// Go's `strconv.ParseInt` for 64 bits, with its error messages. With base 0 a prefix such as `0x`
/// sets the base.
pub fn parse_int(text: &str, base: u32) -> Result<i64, String> {
    let value = match (base, text.strip_prefix('-')) {
        (0, _) => syntax::integer(text),
        (_, Some(digits)) => in_base(digits, base).map(|magnitude| -magnitude),
        (_, None) => in_base(text.strip_prefix('+').unwrap_or(text), base),
    };
    let value = value.and_then(|value| i64::try_from(value).map_err(|_| NumberError::Range));
    value.map_err(|error| number_error("ParseInt", text, error))
}

/// Go's `strconv.ParseUint` for 64 bits, with its error messages.
pub fn parse_uint(text: &str, base: u32) -> Result<u64, String> {
    let value = match base {
        0 => syntax::unsigned(text),
        _ => in_base(text, base).map(i128::unsigned_abs),
    };
    let value = value.and_then(|value| u64::try_from(value).map_err(|_| NumberError::Range));
    value.map_err(|error| number_error("ParseUint", text, error))
}

/// Parses digits without sign, prefix or underscores.
fn in_base(digits: &str, base: u32) -> Result<i128, NumberError> {
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(base)) {
        return Err(NumberError::Syntax);
    }
    i128::from_str_radix(digits, base).map_err(|_| NumberError::Range)
}

fn number_error(function: &str, text: &str, error: NumberError) -> String {
    let reason = match error {
        NumberError::Syntax => "invalid syntax",
        NumberError::Range => "value out of range",
    };
    format!("strconv.{function}: parsing {}: {reason}", quote(text.as_bytes()))
}

/// Go's `strconv.ParseBool`, with its error message.
pub fn parse_bool(text: &str) -> Result<bool, String> {
    syntax::boolean(text).ok_or_else(|| number_error("ParseBool", text, NumberError::Syntax))
}

/// Formats an operating system error as Go does.
pub fn io_error(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::NotFound => return "no such file or directory".to_owned(),
        std::io::ErrorKind::PermissionDenied => return "permission denied".to_owned(),
        _ => {}
    }
    // Go's text is that of `strerror` with a lower-case first letter and without the error number.
    let text = error.to_string();
    let words = text.split(" (os error").next().unwrap_or_default();
    words.chars().take(1).flat_map(char::to_lowercase).chain(words.chars().skip(1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_quoted_as_go_quotes_it() {
        let bytes = b"k\x01\xff\xc3\xa9\n\"\\\t\xe2\x80\x8b\xe6\x97\xa5\xc2\xa0\xcc\x81'\x7f";
        assert_eq!(quote(bytes), "\"k\\x01\\xffé\\n\\\"\\\\\\t\\u200b日\\u00a0\u{301}'\\x7f\"");
    }

    #[test]
    fn escaped_text_has_no_control_characters() {
        let text = "a\x1b[2J\x7f\u{9b}\u{202e}\u{2066}\u{2028}\n\\\"é".as_bytes();
        let escaped = r#"a\x1b[2J\x7f\u009b\u202e\u2066\u2028\n\\"é\xff"#;
        assert_eq!(escape(&[text, b"\xff"].concat()), escaped);
    }

    #[test]
    fn quoted_texts_are_scanned_as_go_scans_them() {
        let scan = |text: &str| {
            let (out, rest) = scan_quoted(text.as_bytes())?;
            Some((out, String::from_utf8_lossy(rest).into_owned()))
        };
        let all = r#""a\tb\"\x00\377\u00e9\U0001F600\\" rest"#;
        assert_eq!(
            scan(all),
            Some((
                "a\tb\"\0".bytes().chain([0xff]).chain("é😀\\".bytes()).collect(),
                " rest".into()
            ))
        );
        assert_eq!(scan("`a\\n`)"), Some((b"a\\n".to_vec(), ")".into())));
        for bad in [
            "",
            "a",
            "'a'",
            "\"open",
            "`open",
            r#""\q""#,
            r#""\x+1""#,
            r#""\400""#,
            r#""\ud800""#,
            r#""\'""#,
        ] {
            assert_eq!(scan(bad), None, "{bad}");
        }
        let text = b"k\x01\xff\xc3\xa9\n\"\\\t";
        assert_eq!(scan_quoted(quote(text).as_bytes()), Some((text.to_vec(), &b""[..])));
        assert_eq!(
            (hex_id(0x1234), hex_id(-5)),
            ("0000000000001234".into(), "-000000000000005".into())
        );
    }

    #[test]
    fn durations_print_and_parse_as_in_go() {
        for (nanos, text) in [
            (0, "0s"),
            (7, "7ns"),
            (1_500, "1.5µs"),
            (3_348_641, "3.348641ms"),
            (1_000_511_072, "1.000511072s"),
            (60_500_000_000, "1m0.5s"),
            (7_200_000_000_000, "2h0m0s"),
        ] {
            let value = Duration::from_nanos(nanos);
            assert_eq!(duration(value), text);
            assert_eq!(parse_duration(text), Ok(value));
        }
        assert_eq!(parse_duration("x"), Err("time: invalid duration \"x\"".into()));
        assert_eq!(parse_duration("5"), Err("time: missing unit in duration \"5\"".into()));
        assert_eq!(parse_duration("5y"), Err("time: unknown unit \"y\" in duration \"5y\"".into()));
    }

    #[test]
    fn integers_parse_as_in_go() {
        assert_eq!(parse_int("-0x10", 0), Ok(-16));
        assert_eq!(parse_int("ff", 16), Ok(255));
        assert_eq!(parse_int("-8000000000000000", 16), Ok(i64::MIN));
        let range = "strconv.ParseInt: parsing \"99999999999999999999\": value out of range";
        assert_eq!(parse_int("99999999999999999999", 0), Err(range.into()));
        let syntax = "strconv.ParseInt: parsing \"\": invalid syntax";
        assert_eq!(parse_int("", 16), Err(syntax.into()));
        assert_eq!(parse_bool("T"), Ok(true));
        assert!(parse_bool("maybe").is_err());
    }
}
