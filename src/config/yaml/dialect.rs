//! etcd reads YAML 1.1 with go-yaml, which accepts texts that saphyr, a strict parser of YAML 1.2, refuses. These are
//! rewritten without a change of their meaning or of their line numbers.
//!
//! No port of libyaml can replace this: the safe one panics on some input, and the others need
//! `unsafe`.

use saphyr_parser::ScanError;

/// Spaces added before a line of a YAML flow collection, in which indentation has no meaning.
const INDENT: usize = 32;

/// Turns every line break of YAML 1.1 into `\n`.
pub(crate) fn normalize(text: &str) -> String {
    text.replace("\r\n", "\n").replace(['\r', '\u{85}', '\u{2028}', '\u{2029}'], "\n")
}

/// Rewrites the construct that caused saphyr's `error`, if go-yaml accepts that construct.
pub(super) fn repair(text: &str, error: &ScanError) -> Option<String> {
    let line = error.marker().line();
    let column = error.marker().col();
    let start: usize = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
    let (offset, _) = text.get(start..)?.char_indices().nth(column)?;
    let (before, after) = text.split_at_checked(start + offset)?;
    let repaired = match error.info() {
        "':' must be followed by a valid YAML whitespace" => {
            format!("{} {after}", before.trim_end_matches('\t'))
        }
        "comments must be separated from other tokens by whitespace" => format!("{before} {after}"),
        "invalid indentation"
        | "invalid indentation in flow construct"
        | "tab cannot be used as indentation" => format!("{before}{:INDENT$}{after}", ""),
        "invalid indentation in quoted scalar" => {
            let (scalar, rest) = split_quoted(after)?;
            let indented = format!("\n{}", " ".repeat(column + 1));
            format!("{before}{}{rest}", scalar.replace('\n', &indented))
        }
        "while parsing a quoted scalar, found unknown escape character" => {
            let (scalar, rest) = split_quoted(after)?;
            let parts: Vec<_> = scalar.split(r"\\").map(|part| part.replace(r"\'", "'")).collect();
            format!("{before}{}{rest}", parts.join(r"\\"))
        }
        _ => return None,
    };
    (repaired != text).then_some(repaired)
}

/// Splits before the quote that closes the scalar with which `text` begins.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices().peekable();
    let (_, quote) = characters.next()?;
    while let Some((at, character)) = characters.next() {
        let is_doubled = characters.peek().is_some_and(|(_, next)| *next == '\'');
        match (quote, character) {
            ('"', '\\') => _ = characters.next(),
            ('\'', '\'') if is_doubled => _ = characters.next(),
            _ if character == quote => return text.split_at_checked(at),
            _ => {}
        }
    }
    None
}
