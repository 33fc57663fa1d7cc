//! Splits the input lines of `txn` and `watch --interactive` into words.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use etcd_base::types::go_formats;
use etcd_command::failure::{ExitKind, Failure};

/// Splits a line at whitespace. Double-quoted words take Go's escapes, and single-quoted words are
/// literal. An unclosed quote is skipped, as by `argify` in etcd's `util.go`.
pub(crate) fn words(line: &[u8]) -> Result<Vec<OsString>, Failure> {
    let mut words = Vec::new();
    let mut rest = line;
    while let Some((first, after)) = rest.split_first() {
        let quoted = match first {
            b'"' => closing(after).map(|end| rest.split_at(end + 2)),
            b'\'' => after.iter().position(|byte| *byte == b'\'').map(|end| rest.split_at(end + 2)),
            _ => None,
        };
        rest = match quoted {
            Some((word, after)) if *first == b'"' => {
                let invalid = || Failure::new(ExitKind::InvalidInput, "invalid syntax");
                words.push(go_formats::scan_quoted(word).ok_or_else(invalid)?.0);
                after
            }
            Some((word, after)) => {
                words.push(word.get(1..word.len() - 1).unwrap_or_default().to_vec());
                after
            }
            None if is_blank(*first) || matches!(first, b'"' | b'\'') => after,
            None => {
                let end = rest.iter().position(|byte| is_blank(*byte)).unwrap_or(rest.len());
                let (word, after) = rest.split_at(end);
                words.push(word.to_vec());
                after
            }
        };
    }
    Ok(words.into_iter().map(OsString::from_vec).collect())
}

/// The index of the first double quote that is not escaped by a backslash.
fn closing(text: &[u8]) -> Option<usize> {
    let mut escaped = false;
    text.iter().position(|byte| {
        let ends = *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        ends
    })
}

fn is_blank(byte: u8) -> bool {
    byte.is_ascii_whitespace()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interactive_lines_are_split_as_by_etcdctl() {
        let split = |line: &str| words(line.as_bytes()).unwrap();
        assert_eq!(split(r#" put "a \"b\n" 'c\n d'  e "#), ["put", "a \"b\n", "c\\n d", "e"]);
        assert_eq!(split("\"open word"), ["open", "word"], "a quote alone is passed over");
        assert_eq!(split("a\"b c\" \"d\"e '' \"\""), ["a\"b", "c\"", "d", "e", "", ""]);
        assert!(split("  ").is_empty());
        let bad = words(br#"put a "bad\q""#).unwrap_err();
        assert_eq!(
            (bad.exit, bad.message.unwrap().as_str()),
            (ExitKind::InvalidInput, "invalid syntax")
        );
        assert_eq!(words(b"\"\\xff\" \xff").unwrap().len(), 2, "bytes need not be text");
    }
}
