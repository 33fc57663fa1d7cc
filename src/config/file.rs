//! The configuration file: etcd's YAML names, every fault with its line.

mod ignored;
mod protections;

use std::io::ErrorKind;
use std::path::Path;

use super::layers::{Given, Origin};
use super::table::{self, Kind, Setting};
use super::yaml::{self, Content, Node, dialect};
use super::{go_syntax, invisible};
use ignored::Ignored;

/// A file larger than this is none of ours.
const LARGEST: u64 = 1 << 20;

/// What the file says.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// Settings in the order of the file.
    pub(super) given: Vec<Given>,
    /// Faults, each with file and line.
    pub(super) faults: Vec<String>,
    /// Keys that change nothing, each with file and line.
    pub(super) warnings: Vec<String>,
    /// What etcd ignores: warnings for a server, faults for `etcd config check`.
    pub(super) mistakes: Vec<String>,
}

/// Reads the file at `path`.
pub(super) fn read(path: &str) -> Contents {
    let size = std::fs::metadata(Path::new(path)).map(|meta| meta.len()).unwrap_or_default();
    if size > LARGEST {
        let fault = format!("{path}: {size} bytes are too many for a configuration file");
        return Contents { faults: vec![fault], ..Contents::default() };
    }
    match std::fs::read(path).map(|bytes| dialect::decode(&bytes)) {
        Ok(Some(text)) => parse(path, &text),
        Ok(None) => {
            let fault = format!("read {path}: the text is neither UTF-8 nor UTF-16");
            Contents { faults: vec![fault], ..Contents::default() }
        }
        Err(error) => {
            // The words of etcd for the commonest mistake.
            let fault = match error.kind() {
                ErrorKind::NotFound => format!("open {path}: no such file or directory"),
                ErrorKind::PermissionDenied => format!("open {path}: permission denied"),
                ErrorKind::IsADirectory => format!("read {path}: is a directory"),
                _ => format!("read {path}: {error}"),
            };
            Contents { faults: vec![fault], ..Contents::default() }
        }
    }
}

/// Reads the text of a file; `path` is only named.
pub(super) fn parse(path: &str, text: &str) -> Contents {
    let text = dialect::normalize(text);
    let mut walk = Walk { path, contents: Contents::default() };
    let (document, rest) = match yaml::first_document(&text) {
        Ok(read) => read,
        Err(error) => {
            let hint = invisible_hint(&text);
            walk.fault(error.line, &format!("this is not YAML: {}{hint}", error.text));
            return walk.contents;
        }
    };
    let mut ignored = Vec::new();
    match &document.content {
        Content::Map(entries) => walk.map("", entries, &mut ignored),
        _ if document.is_null() => {}
        _ => {
            let hint = invisible_hint(&text);
            walk.fault(document.line, &format!("the file must consist of keys and values{hint}"));
        }
    }
    for entry in &ignored {
        walk.ignore(entry);
    }
    if let Some(line) = rest {
        walk.ignore_rest(&text, line);
    }
    walk.contents
}

/// Names the first invisible character outside comments, which a syntax error may be due to.
fn invisible_hint(text: &str) -> String {
    let found = (1..).zip(text.lines()).find_map(|(number, line): (usize, _)| {
        let name = invisible::find(line.split('#').next()?)?;
        Some(format!("; line {number} contains {name}: type it again"))
    });
    found.unwrap_or_default()
}

struct Walk<'a> {
    path: &'a str,
    contents: Contents,
}

impl Walk<'_> {
    fn fault(&mut self, line: usize, text: &str) {
        self.contents.faults.push(format!("{}:{line}: {text}", self.path));
    }

    fn mistake(&mut self, line: usize, text: &str) {
        self.contents.mistakes.push(format!("{}:{line}: {text}", self.path));
    }

    fn map<'n>(
        &mut self,
        section: &str,
        entries: &'n [(String, usize, Node)],
        ignored: &mut Vec<Ignored<'n>>,
    ) {
        for (position, (key, line, node)) in entries.iter().enumerate() {
            let path = join(section, key);
            let mut ignore = |why| {
                ignored.push(Ignored { section: section.to_owned(), key, line: *line, node, why });
            };
            // etcd sorts the keys on their way through JSON, and keeps the last.
            let equal = entries
                .iter()
                .enumerate()
                .filter(|(_, (other, ..))| other.eq_ignore_ascii_case(key));
            let kept = equal.max_by_key(|(_, (other, ..))| other).filter(|(at, _)| *at != position);
            if let Some((_, (_, other, _))) = kept {
                ignore(format!("{path} is given twice; line {other} holds"));
            } else if let Some((setting, known)) = table::by_path(&path) {
                match self.given(setting, known, *line, node) {
                    Ok(given) => self.contents.given.extend(given),
                    Err(reason) => self.fault(node.line, &format!("{known}: {reason}")),
                }
            } else if is_section(&path) {
                match &node.content {
                    Content::Map(entries) => self.map(&path, entries, ignored),
                    _ if node.is_null() => {}
                    _ => {
                        let hint = invisible::hint(&text_of(Kind::Text, node).unwrap_or_default());
                        self.fault(
                            *line,
                            &format!("{path} must be a section of keys and values{hint}"),
                        );
                    }
                }
            } else if let Some(successor) = table::successor(&path) {
                if let Some(why) = self.former(&path, successor, *line, node) {
                    ignore(why);
                }
            } else {
                ignore(unknown(section, &path));
            }
        }
    }

    /// What `node` says about `setting`, whose key is `known`.
    fn given(
        &self,
        setting: &'static Setting,
        known: &str,
        line: usize,
        node: &Node,
    ) -> Result<Vec<Given>, String> {
        if node.is_null() {
            return Ok(Vec::new());
        }
        let text = text_of(setting.kind, node)?;
        if text.is_empty() && keeps_default(setting) {
            return Ok(Vec::new());
        }
        let origin = Origin::File { path: self.path.into(), line };
        Given::read(setting, known, &text, &origin).map_err(|reason| {
            let shown = if setting.is_secret() { String::new() } else { format!(" {text:?}") };
            format!("invalid value{shown}: {reason}")
        })
    }

    /// Warns of a key of etcd 3.4 and older. One that asks for certificates is a mistake, whose text is returned.
    fn former(&mut self, path: &str, successor: &str, line: usize, node: &Node) -> Option<String> {
        if node.is_null() || text_of(Kind::Text, node).is_ok_and(|text| text.is_empty()) {
            return None;
        }
        if path.to_ascii_lowercase().ends_with(".ca-file") {
            let why = "etcd no longer asks for certificates because of it; write";
            return Some(format!("{path}: {why} {successor} and client-cert-auth: true"));
        }
        let origin = Origin::File { path: self.path.into(), line };
        self.contents.warnings.push(format!(
            "{path} ({origin}) changes nothing: etcd removed it long ago; {successor} took its place"
        ));
        None
    }
}

/// The sentence about a key that no setting has.
fn unknown(section: &str, path: &str) -> String {
    let last = path.rsplit('.').next().unwrap_or(path);
    if section.is_empty()
        && let Some(setting) = table::by_flag(last).filter(|s| s.paths().next().is_none())
    {
        let name = setting.name;
        return format!("{name} cannot be set in the file; use --{name}");
    }
    if invisible::find(path).is_some() {
        return format!("unknown key {path:?}{}", invisible::hint(path));
    }
    // First among the neighbours, then among all keys: a key may have lost its section.
    let known = || table::all().flat_map(Setting::paths);
    let inside = |path: &'static str| {
        let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
        parent.eq_ignore_ascii_case(section).then_some(key)
    };
    let neighbour = table::nearest(last, known().filter_map(inside).chain(sections(section)));
    let moved = known().find(|path| path.rsplit('.').next() == Some(last));
    let hint = match (neighbour, moved, table::nearest(path, known())) {
        (Some(key), ..) => format!("; did you mean {}?", join(section, key)),
        (None, Some(path), _) | (None, None, Some(path)) => format!("; did you mean {path}?"),
        (None, None, None) => nested_hint(last, known()),
    };
    format!("unknown key {path}{hint}")
}

/// For a key that is misspelt and in the wrong section at once.
fn nested_hint(last: &str, known: impl Iterator<Item = &'static str>) -> String {
    let known: Vec<&'static str> = known.collect();
    let key = |path: &'static str| path.rsplit('.').next().unwrap_or(path);
    table::nearest(last, known.iter().map(|path| key(path)))
        .and_then(|nearest| known.iter().find(|path| key(path) == nearest))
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
    table::all().flat_map(Setting::paths).any(below)
}

/// Sections directly inside `section`.
fn sections(section: &str) -> impl Iterator<Item = &'static str> {
    table::all().flat_map(Setting::paths).filter_map(move |path| {
        let below = if section.is_empty() {
            path
        } else {
            path.strip_prefix(section)?.strip_prefix('.')?
        };
        below.split_once('.').map(|(head, _)| head)
    })
}

/// Whether an empty text in the file says nothing of this setting, as in etcd. Where the default is
/// empty there is no difference, and the line is still who said it.
fn keeps_default(setting: &Setting) -> bool {
    let never_empty = matches!(setting.kind, Kind::Urls | Kind::Origins | Kind::Choice(_));
    never_empty && !setting.default.is_empty()
}

/// The value as the flag would take it. Kinder than etcd: quotes do not change what a value is,
/// a duration may also be written `5s`, a list as a comma-separated text and the other way round.
fn text_of(kind: Kind, node: &Node) -> Result<String, String> {
    match (&node.content, kind) {
        (Content::Map(_), _) => Err("expected a value, found a section".into()),
        (Content::List(items), Kind::List | Kind::Urls | Kind::Origins) => {
            let words = items.iter().map(|item| match &item.content {
                Content::Scalar { text, .. } => Ok(text.as_str()),
                _ => Err("expected a list of words".to_owned()),
            });
            Ok(words.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        (Content::List(_), _) => Err("expected one value, found a list".into()),
        (Content::Scalar { text, .. }, Kind::Bool | Kind::Gate(_)) => Ok(switch(text).into()),
        (Content::Scalar { text, .. }, Kind::Uint(_) | Kind::Int) => {
            Ok(whole(text).unwrap_or_else(|| text.clone()))
        }
        // A bare number is nanoseconds, as in etcd.
        (Content::Scalar { text, .. }, Kind::Duration) => {
            Ok(whole(text).map_or_else(|| text.clone(), |number| format!("{number}ns")))
        }
        (Content::Scalar { text, .. }, _) => Ok(text.clone()),
    }
}

/// A whole number as a flag would take it. Templates write large ones as `8.589934592e+09`.
fn whole(text: &str) -> Option<String> {
    // YAML 1.1 allows underscores anywhere behind the first character.
    let text = if text.starts_with('_') { text.to_owned() } else { text.replace('_', "") };
    if let Ok(number) = go_syntax::integer(&text) {
        return Some(number.to_string());
    }
    let number = text.parse::<f64>().ok().filter(|number| number.fract() == 0.0)?;
    Some(format!("{number:.0}"))
}

/// YAML's older words for a switch.
fn switch(text: &str) -> &str {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => "true",
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => "false",
        other => other,
    }
}

#[cfg(test)]
mod tests;
