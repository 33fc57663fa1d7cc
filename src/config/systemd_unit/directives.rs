//! The assignments of a unit and its drop-ins (systemd.syntax(7)).

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::environment_file::{is_comment, with_unix_line_ends};

/// The assignments in the sections `[Unit]` and `[Service]`, in the order in which they apply.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Directives(Vec<Directive>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Directive {
    /// Whether it is in `[Unit]`.
    #[serde(default)]
    is_of_unit: bool,
    key: String,
    pub(super) value: String,
    /// `PATH:LINE`.
    pub(super) source: String,
}

impl Directives {
    /// Adds the text of a file of `unit`.
    pub fn add(&mut self, unit: &str, path: &Path, text: &str) {
        self.0.extend(parse(unit, path, text));
    }

    /// The section, key, value and source of every assignment.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str, &str, &str)> {
        self.0.iter().map(|it| {
            let section = if it.is_of_unit { "Unit" } else { "Service" };
            (section, it.key.as_str(), it.value.as_str(), it.source.as_str())
        })
    }

    /// The value of a setting that is no list.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.list(&[key]).pop().map(|it| it.value.as_str())
    }

    /// Whether a setting has a value other than false.
    pub fn is_on(&self, key: &str) -> bool {
        let off = ["0", "no", "n", "false", "f", "off"];
        self.value(key).is_some_and(|it| !off.iter().any(|word| it.eq_ignore_ascii_case(word)))
    }

    /// The number of lines of a list.
    pub fn count(&self, key: &str) -> usize {
        self.list(&[key]).len()
    }

    /// The items of a list that has any of these names.
    pub fn items(&self, keys: &[&str]) -> Vec<String> {
        self.list(keys).into_iter().flat_map(|it| words(&it.value)).collect()
    }

    /// Whether a list of capabilities or system calls has any of `names`. `None` if the list was
    /// never assigned. A line that begins with `~` takes items away, from all if it is the first.
    pub fn permits(&self, key: &str, names: &[&str]) -> Option<bool> {
        let lines = self.0.iter().filter(|it| it.key == key).map(|it| it.value.as_str());
        lines.fold(None, |before, line| {
            let inverted = line.strip_prefix('~');
            let items = words(inverted.unwrap_or(line));
            let is_named = items.iter().any(|item| names.contains(&item.as_str()));
            Some(match inverted {
                _ if items.is_empty() => inverted.is_some(),
                Some(_) => before.unwrap_or(true) && !is_named,
                None => before.unwrap_or(false) || is_named,
            })
        })
    }

    /// An empty assignment resets a list.
    pub(super) fn list(&self, keys: &[&str]) -> Vec<&Directive> {
        let all: Vec<_> = self.0.iter().filter(|it| keys.contains(&it.key.as_str())).collect();
        all.rsplit(|it| it.value.is_empty()).next().unwrap_or_default().to_vec()
    }
}

fn parse(unit: &str, path: &Path, text: &str) -> Vec<Directive> {
    let mut directives = Vec::new();
    let mut is_read = false;
    let mut is_of_unit = false;
    let text = with_unix_line_ends(text.trim_start_matches('\u{feff}'));
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !is_comment(line));
    while let Some((number, line)) = lines.next() {
        let mut line = line.trim().to_owned();
        while let Some(head) = line.strip_suffix('\\') {
            line = format!("{head} {}", lines.next().map_or("", |(_, next)| next.trim()));
        }
        if line.starts_with('[') {
            is_of_unit = line == "[Unit]";
            is_read = is_of_unit || line == "[Service]";
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_read) {
            let key = key.trim().to_owned();
            let value = specifiers(unit, value.trim());
            directives.push(Directive {
                is_of_unit,
                key,
                value,
                source: format!("{}:{number}", path.display()),
            });
        }
    }
    directives
}

/// Expands the `%` specifiers that etcd's units commonly use, and leaves the others.
fn specifiers(unit: &str, text: &str) -> String {
    let stem = unit.trim_end_matches(".service");
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let machine = || std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let parts = text.split("%%").map(|part| {
        let part =
            part.replace("%H", &host).replace("%l", host.split('.').next().unwrap_or_default());
        let part = part.replace("%p", stem).replace("%N", stem).replace("%n", unit);
        let bases = [
            ("%S", "/var/lib"),
            ("%L", "/var/log"),
            ("%t", "/run"),
            ("%E", "/etc"),
            ("%C", "/var/cache"),
        ];
        let part = bases.iter().fold(part, |part, (name, base)| part.replace(name, base));
        if part.contains("%m") { part.replace("%m", machine().trim()) } else { part }
    });
    parts.collect::<Vec<_>>().join("%")
}

/// Splits at blanks outside quotes, and removes quotes and backslashes.
pub(super) fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (_, '\\') => word.get_or_insert_default().extend(characters.next()),
            (None, ' ' | '\t') => words.extend(word.take()),
            (None, '"' | '\'') => {
                quote = Some(character);
                word = Some(word.unwrap_or_default());
            }
            _ if quote == Some(character) => quote = None,
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}
