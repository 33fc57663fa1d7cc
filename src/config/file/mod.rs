//! Parses the YAML configuration file with etcd's keys, and reports every error with its line.

mod ignored;
pub(super) mod protections;
pub(super) mod written;

use std::char::REPLACEMENT_CHARACTER;
use std::io::ErrorKind;
use std::path::Path;

use super::schema::Setting;
use super::settings::obsolete;
use super::stack::{Entry, Origin};
use super::value::Kind;
use super::yaml::{self, Content, Node, dialect};
use super::{invisible, settings};
use etcd_base::args::suggest::nearest;
use etcd_base::files::{self, FileText};
use etcd_base::types::go_formats::syntax as go_syntax;
use ignored::Ignored;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// A parsed configuration file. Every error and warning begins with file and line.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) entries: Vec<Entry>,
    pub(super) errors: Vec<String>,
    /// Values that were hardly meant as YAML reads them.
    pub(super) warnings: Vec<String>,
    /// Messages about configuration file content that etcd silently ignores. A server warns of
    /// them; `etcd config check` fails.
    pub(super) ignored: Vec<String>,
    /// Those of `ignored` that name a key which does not exist.
    pub(super) unknown: Vec<String>,
}

pub(super) fn read(path: &str) -> Contents {
    let size = std::fs::metadata(Path::new(path)).map(|meta| meta.len()).unwrap_or_default();
    if size > MAX_FILE_BYTES {
        let message = format!("{path}: {size} bytes is too large for a configuration file");
        return Contents { errors: vec![message], ..Contents::default() };
    }
    match files::read(path) {
        Ok(bytes) => parse_bytes(path, &bytes),
        Err(error) => {
            // Common errors of reading the file have Go's wording, as in etcd.
            let message = match error.kind() {
                ErrorKind::NotFound => format!("open {path}: no such file or directory"),
                ErrorKind::PermissionDenied => format!("open {path}: permission denied"),
                ErrorKind::IsADirectory => format!("read {path}: is a directory"),
                _ => format!("read {path}: {error}"),
            };
            Contents { errors: vec![message], ..Contents::default() }
        }
    }
}

/// Comments may be in an encoding such as GBK, and values may not.
fn parse_bytes(path: &str, bytes: &[u8]) -> Contents {
    let text = FileText::decode(bytes);
    let is_malformed = text.is_malformed();
    let mut contents = parse(path, &text.lossy());
    if !is_malformed {
        return contents;
    }
    let is_garbled = |entry: &&Entry| format!("{:?}", entry.value).contains(REPLACEMENT_CHARACTER);
    let garbled = contents.entries.iter().filter(is_garbled).map(|entry| &entry.spelling);
    let errors: Vec<String> = garbled
        .map(|key| format!("{path}: the value of {key} is not UTF-8; save the file as UTF-8"))
        .collect();
    contents.errors.extend(errors);
    contents
}

/// Parses the text of a file; `path` is used only in messages.
pub(super) fn parse(path: &str, text: &str) -> Contents {
    let text = dialect::normalize(text);
    let mut parser = Parser { path, contents: Contents::default() };
    let (document, rest) = match yaml::first_document(&text) {
        Ok(read) => read,
        Err(error) => {
            let hint = invisible_hint(&text);
            parser.report_error(error.line, &format!("this is not YAML: {}{hint}", error.text));
            return parser.contents;
        }
    };
    let mut ignored = Vec::new();
    match &document.content {
        Content::Map(entries) => parser.map("", entries, &mut ignored),
        _ if document.is_null() => {}
        _ => {
            let hint = invisible_hint(&text);
            parser.report_error(
                document.line,
                &format!("the file must consist of keys and values{hint}"),
            );
        }
    }
    for entry in &ignored {
        parser.ignore(entry);
    }
    if let Some(line) = rest {
        parser.ignore_rest(&text, line);
    }
    // The check of the settings finds odd characters, from whichever source.
    let joined = yaml::typos::joined_items(&text).into_iter();
    parser.contents.warnings.extend(joined.map(|it| format!("{path}:{}: {}", it.line, it.text)));
    parser.contents
}

/// A hint that names the first invisible character outside comments, a likely cause of a syntax
/// error.
fn invisible_hint(text: &str) -> String {
    let found = (1..).zip(text.lines()).find_map(|(number, line): (usize, _)| {
        let name = invisible::find(line.split('#').next()?)?;
        Some(format!("; line {number} contains {name}: type it again"))
    });
    found.unwrap_or_default()
}

struct Parser<'a> {
    path: &'a str,
    contents: Contents,
}

impl Parser<'_> {
    fn report_error(&mut self, line: usize, text: &str) {
        self.contents.errors.push(format!("{}:{line}: {text}", self.path));
    }

    fn report_ignored(&mut self, line: usize, text: &str) {
        self.contents.ignored.push(format!("{}:{line}: {text}", self.path));
    }

    fn map<'n>(
        &mut self,
        section: &str,
        entries: &'n [(String, usize, Node)],
        ignored: &mut Vec<Ignored<'n>>,
    ) {
        for (position, (key, line, node)) in entries.iter().enumerate() {
            let path = join(section, key);
            let mut ignore = |reason, is_unknown: bool| {
                ignored.push(Ignored {
                    section: section.to_owned(),
                    key,
                    line: *line,
                    node,
                    reason,
                    is_unknown,
                });
            };
            // etcd converts YAML to JSON, which sorts the keys; of those that differ only in case,
            // the last wins.
            let equal = entries
                .iter()
                .enumerate()
                .filter(|(_, (other, ..))| other.eq_ignore_ascii_case(key));
            let winner =
                equal.max_by_key(|(_, (other, ..))| other).filter(|(at, _)| *at != position);
            if let Some((_, (_, other, _))) = winner {
                ignore(format!("{path} is given twice; the value on line {other} is used"), false);
            } else if let Some((setting, known)) = settings::by_path(&path) {
                let name = format!("{}:{line}: {known}", self.path);
                let text = text_of(Kind::Text, node).unwrap_or_default();
                self.contents.warnings.extend(setting.kind.octal_warning(&name, &text));
                match self.entries(setting, known, *line, node) {
                    Ok(parsed) => self.contents.entries.extend(parsed),
                    Err(reason) => self.report_error(node.line, &format!("{known}: {reason}")),
                }
            } else if is_section(&path) {
                match &node.content {
                    Content::Map(entries) => self.map(&path, entries, ignored),
                    _ if node.is_null() => {}
                    _ => {
                        let hint = invisible::hint(&text_of(Kind::Text, node).unwrap_or_default());
                        self.report_error(
                            *line,
                            &format!("{path} must be a section of keys and values{hint}"),
                        );
                    }
                }
            } else if let Some(replacement) = obsolete::replacement(&path) {
                if !node.is_null() && text_of(Kind::Text, node) != Ok(String::new()) {
                    let reason = "etcd no longer requires certificates because of it; write";
                    ignore(
                        format!("{path}: {reason} {replacement} and client-cert-auth: true"),
                        false,
                    );
                }
            } else if let Some(name) = flag_only(section, &path) {
                ignore(format!("{name} cannot be set in the file; use --{name}"), false);
            } else {
                ignore(unknown(section, &path), true);
            }
        }
    }

    /// Parses `node` as the value of `setting`, whose canonical path is `known`.
    fn entries(
        &self,
        setting: &'static Setting,
        known: &str,
        line: usize,
        node: &Node,
    ) -> Result<Vec<Entry>, String> {
        if node.is_null() {
            return Ok(Vec::new());
        }
        let text = text_of(setting.kind, node)?;
        if text.is_empty() && keeps_default(setting) {
            return Ok(Vec::new());
        }
        let origin = Origin::file(self.path, line);
        settings::parse(setting, known, &text, &origin).map_err(|reason| {
            let displayed =
                if setting.kind == Kind::Secret { String::new() } else { format!(" {text:?}") };
            format!("invalid value{displayed}: {reason}")
        })
    }
}

/// The name of the flag that a key at the top of the file stands for, if the file cannot set it.
fn flag_only(section: &str, path: &str) -> Option<&'static str> {
    let setting = settings::by_flag(path.rsplit('.').next()?)?;
    (section.is_empty() && setting.paths().next().is_none()).then_some(setting.name)
}

/// The message for an unknown key, with a suggestion if there is one.
fn unknown(section: &str, path: &str) -> String {
    let last = path.rsplit('.').next().unwrap_or(path);
    if invisible::find(path).is_some() {
        return format!("unknown key {path:?}{}", invisible::hint(path));
    }
    // Prefer a similar key of the same section; otherwise the key may be in the wrong section.
    let known = || settings::all().flat_map(Setting::paths);
    let inside = |path: &'static str| {
        let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
        parent.eq_ignore_ascii_case(section).then_some(key)
    };
    let neighbour = nearest(last, known().filter_map(inside).chain(sections(section)));
    let moved = known().find(|path| path.rsplit('.').next() == Some(last));
    let hint = match (neighbour, moved, nearest(path, known())) {
        (Some(key), ..) => format!("; did you mean {}?", join(section, key)),
        (None, Some(path), _) | (None, None, Some(path)) => format!("; did you mean {path}?"),
        (None, None, None) => nested_hint(last, known()),
    };
    format!("unknown key {path}{hint}")
}

/// The suggestion for a key that is both misspelt and in the wrong section.
fn nested_hint(last: &str, known: impl Iterator<Item = &'static str>) -> String {
    let known: Vec<&'static str> = known.collect();
    let key = |path: &'static str| path.rsplit('.').next().unwrap_or(path);
    nearest(last, known.iter().map(|path| key(path)))
        .and_then(|similar| known.iter().find(|path| key(path) == similar))
        .map(|path| format!("; did you mean {path}?"))
        .unwrap_or_default()
}

fn join(section: &str, key: &str) -> String {
    if section.is_empty() { key.into() } else { format!("{section}.{key}") }
}

fn is_section(path: &str) -> bool {
    let below = |known: &str| {
        let head = known.get(..path.len());
        head.is_some_and(|head| head.eq_ignore_ascii_case(path))
            && known[path.len()..].starts_with('.')
    };
    settings::all().flat_map(Setting::paths).any(below)
}

/// The names of the sections directly inside `section`.
fn sections(section: &str) -> impl Iterator<Item = &'static str> {
    settings::all().flat_map(Setting::paths).filter_map(move |path| {
        let below = if section.is_empty() {
            path
        } else {
            path.strip_prefix(section)?.strip_prefix('.')?
        };
        below.split_once('.').map(|(head, _)| head)
    })
}

/// Whether an empty value in the file keeps the setting's default, as in etcd. If the default is
/// empty too, the entry is kept so that its line is the origin.
fn keeps_default(setting: &Setting) -> bool {
    let never_empty = matches!(setting.kind, Kind::Urls | Kind::Origins | Kind::Choice(_));
    never_empty && !setting.default.is_empty()
}

/// Converts a YAML value to flag syntax. Unlike in etcd, quotes do not change a value's type, a
/// duration may be written `5s`, and lists and comma-separated texts are interchangeable.
fn text_of(kind: Kind, node: &Node) -> Result<String, String> {
    match (&node.content, kind) {
        (Content::Map(_), _) => Err("expected a value, found a section".into()),
        (Content::List(items), Kind::List | Kind::Urls | Kind::Origins) => {
            let words = items.iter().map(|item| match &item.content {
                Content::Scalar { text, .. } => Ok(text.as_str()),
                _ => Err("expected a list of strings".to_owned()),
            });
            Ok(words.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        (Content::List(_), _) => Err("expected one value, found a list".into()),
        (Content::Scalar { text, .. }, Kind::Bool | Kind::Gate(_)) => Ok(switch(text).into()),
        (Content::Scalar { text, .. }, Kind::Uint(_) | Kind::Int) => {
            Ok(whole(text).unwrap_or_else(|| text.clone()))
        }
        // A duration without a unit is in nanoseconds, as in etcd.
        (Content::Scalar { text, .. }, Kind::Duration) => {
            Ok(whole(text).map_or_else(|| text.clone(), |number| format!("{number}ns")))
        }
        (Content::Scalar { text, .. }, _) => Ok(text.clone()),
    }
}

/// Converts a YAML integer to flag syntax. Templates write large integers as `8.589934592e+09`.
fn whole(text: &str) -> Option<String> {
    // YAML 1.1 allows underscores anywhere behind the first character.
    let text = if text.starts_with('_') { text.to_owned() } else { text.replace('_', "") };
    if let Ok(number) = go_syntax::integer(&text) {
        return Some(number.to_string());
    }
    let number = text.parse::<f64>().ok().filter(|number| number.fract() == 0.0)?;
    Some(format!("{number:.0}"))
}

/// Translates the booleans of YAML 1.1.
fn switch(text: &str) -> &str {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => "true",
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => "false",
        other => other,
    }
}

#[cfg(test)]
mod tests;
