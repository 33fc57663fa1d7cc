//! The files of `EnvironmentFile=`, as systemd finds and reads them. It is no shell, so it reads
//! some lines otherwise than they were meant.

use std::path::{Path, PathBuf};

use super::invisible;

pub(super) const COMMENT: &str = "has a comment in its value: put the comment on a line of its own";
/// For a file with a NUL byte, which every file in UTF-16 has.
pub const NOT_UTF_8: &str = "it seems to be in UTF-16; save it as UTF-8 without a byte order mark";

/// Each item comes with its line.
#[derive(Debug, Default)]
pub(super) struct EnvironmentFile {
    /// `NAME=value`.
    pub(super) assignments: Vec<(usize, String)>,
    pub(super) warnings: Vec<(usize, String)>,
}

/// The paths that match a pattern, sorted; the pattern itself if none does.
pub(super) fn matching(pattern: &str) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for part in Path::new(pattern) {
        let wanted: Vec<char> = part.to_string_lossy().chars().collect();
        if !wanted.iter().any(|character| "*?[".contains(*character)) {
            paths.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        let entries = paths.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let entries = entries.filter(|entry| {
            let name: Vec<char> = entry.file_name().to_string_lossy().chars().collect();
            (!name.starts_with(&['.']) || wanted.starts_with(&['.'])) && matches(&wanted, &name)
        });
        paths = entries.map(|entry| entry.path()).collect();
    }
    paths.retain(|path| path.is_file());
    paths.sort();
    if paths.is_empty() { vec![pattern.into()] } else { paths }
}

/// Matches a file name as glob(7) does.
fn matches(pattern: &[char], name: &[char]) -> bool {
    match (pattern, name) {
        (['*', rest @ ..], _) => (0..=name.len()).any(|skipped| matches(rest, &name[skipped..])),
        (['[', rest @ ..], [next, name @ ..]) if rest.contains(&']') => {
            let mut parts = rest.splitn(2, |character| *character == ']');
            is_in(parts.next().unwrap_or_default(), *next)
                && matches(parts.next().unwrap_or_default(), name)
        }
        ([first, rest @ ..], [next, name @ ..]) => {
            ['?', *next].contains(first) && matches(rest, name)
        }
        _ => pattern.is_empty() && name.is_empty(),
    }
}

fn is_in(class: &[char], character: char) -> bool {
    match class {
        ['!' | '^', rest @ ..] => !is_in(rest, character),
        [from, '-', to, rest @ ..] => (*from..=*to).contains(&character) || is_in(rest, character),
        [first, rest @ ..] => *first == character || is_in(rest, character),
        [] => false,
    }
}

pub(super) fn with_unix_line_ends(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

pub(super) fn is_comment(line: &str) -> bool {
    line.trim_start_matches('\u{feff}').trim_start().starts_with(['#', ';'])
}

/// Whether a value seems to end in a comment. systemd drops the blank between a quote and a `#`.
pub(super) fn has_comment(value: &str) -> bool {
    [" #", "\t#", "# "].iter().any(|sign| value.contains(sign))
}

pub(super) fn parse(text: &str) -> EnvironmentFile {
    let text = with_unix_line_ends(text);
    let mut file = EnvironmentFile::default();
    if text.contains('\0') {
        file.warnings.push((1, format!("systemd ignores this file: {NOT_UTF_8}")));
        return file;
    }
    let mut lines = (1..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        let mut warn = |text: String| file.warnings.push((number, text));
        if is_comment(line) {
            continue;
        }
        let Some((name, first)) = line.split_once('=') else {
            if line.contains("ETCD_") {
                warn("systemd ignores this line: write NAME=value".to_owned());
            }
            continue;
        };
        let name = name.trim_matches([' ', '\t']);
        let mut written = first.to_owned();
        let value = loop {
            if let Some(value) = unquote(&written) {
                break value;
            }
            let Some((_, next)) = lines.next() else { break written.clone() };
            written.extend(["\n", next]);
        };
        if let Some(remedy) = invalid_name(name) {
            warn(format!("systemd ignores this line: {remedy}"));
            continue;
        }
        let mut signs = first.match_indices('#').map(|(at, _)| &first[..at]);
        if signs.any(|before| before.ends_with([' ', '\t', '"', '\'']) && unquote(before).is_some())
        {
            warn(format!("{name} {COMMENT}"));
        } else if written.contains("\nETCD_") {
            warn(format!("the value of {name} continues over the next lines: close its quote"));
        }
        file.assignments.push((number, format!("{name}={value}")));
    }
    file
}

/// What to do about a name that systemd does not pass on.
fn invalid_name(name: &str) -> Option<String> {
    if name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_') {
        return None;
    }
    Some(if name.starts_with('\u{feff}') {
        "save the file without a byte order mark".to_owned()
    } else if name.starts_with("export") {
        "remove `export`".to_owned()
    } else {
        format!("a variable name may contain only letters, digits and _{}", invisible::hint(name))
    })
}

/// Unquotes a value of an environment file; `None` if it continues on the next line. Quotes count
/// only at the start and after other quotes, and `#` starts no comment.
fn unquote(text: &str) -> Option<String> {
    let mut value = String::new();
    let mut quote = None;
    let mut is_bare = false;
    let mut characters = text.trim_matches([' ', '\t']).chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (None | Some('"'), '\\') => match characters.next()? {
                '\n' => {}
                escaped if quote.is_none() || "\"\\`$".contains(escaped) => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            (None, '"' | '\'') if !is_bare => quote = Some(character),
            (None, ' ' | '\t') if !is_bare => {}
            _ if quote == Some(character) => quote = None,
            _ => {
                is_bare |= quote.is_none();
                value.push(character);
            }
        }
    }
    quote.is_none().then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_in_utf_16_gets_one_warning_that_names_the_encoding() {
        let file = parse("A\0=\0b\0\n\0C\0=\0d\0\n\0E=f\n");
        assert_eq!(file.assignments, []);
        assert_eq!(file.warnings, [(1, format!("systemd ignores this file: {NOT_UTF_8}"))]);
    }

    #[test]
    fn a_line_is_read_as_it_was_meant_or_has_a_warning() {
        let cases = [
            ("A=b", Some("A=b"), false),
            (" A = \"b # c\" ", Some("A=b # c"), false),
            ("A=b#c", Some("A=b#c"), false),
            ("#A=b", None, false),
            ("A=b # c", Some("A=b # c"), true),
            ("A=\"b\" #c", Some("A=b#c"), true),
            ("export A=b", None, true),
            ("\u{feff}A=b", None, true),
            ("\u{a0}A=b", None, true),
            ("ETCD_NAME: b", None, true),
        ];
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let lines = [(); 5].map(|()| random.choice(cases).unwrap());
            let text = lines.map(|it| it.0).join(random.choice(["\n", "\r\n", "\r"]).unwrap());
            let file = parse(&text);
            for (number, (_, expected, warns)) in (1..).zip(lines) {
                let read = file.assignments.iter().find(|it| it.0 == number);
                assert_eq!(read.map(|it| it.1.as_str()), expected, "{text:?}");
                assert_eq!(file.warnings.iter().any(|it| it.0 == number), warns, "{text:?}");
            }
        }
    }
}
