//! The audit policy: rules by kind, user and prefix, of which the first that matches decides.

mod effect;

use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;

use crate::AuditError;
use crate::entry::{Entry, Kind};
use etcd_base::files;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::range::KeyRange;
use etcd_config::yaml::{self, Content, Node, YamlError};

const MAX_FILE_BYTES: u64 = 1 << 20;

pub(super) struct Policy {
    rules: Vec<Rule>,
    /// The SHA-256 of the policy file; `None` without one.
    digest: Option<String>,
    /// The rules that have no effect, where that loses no line, and likely typos.
    pub(super) warnings: Vec<YamlError>,
}

/// An empty list stands for no condition.
#[derive(Default)]
struct Rule {
    line: usize,
    record: bool,
    kinds: Vec<Kind>,
    users: Vec<String>,
    prefixes: Vec<KeyRange>,
}

impl Policy {
    /// Reads a policy file. Without one, everything is recorded.
    pub(super) fn load(path: Option<&Path>) -> Result<Self, AuditError> {
        let Some(path) = path else {
            return Ok(Self {
                rules: vec![Rule { record: true, ..Rule::default() }],
                digest: None,
                warnings: Vec::new(),
            });
        };
        let failed = |reason| AuditError::Policy { path: path.to_path_buf(), reason };
        let bytes = read(path).map_err(|error| failed(error.to_string()))?;
        let text = yaml::text_of(&bytes).map_err(|error| failed(error.to_string()))?;
        let policy = Self::parse(&text)
            .map_err(|error| failed(format!("line {}: {}", error.line, error.text)))?;
        for YamlError { line, text: reason } in &policy.warnings {
            let file = path.display();
            tracing::warn!(%file, line, reason, "a rule of the audit policy has no effect");
        }
        // Of the bytes, so that it is what `sha256sum` prints.
        Ok(Self { digest: Some(hex(&sha256(&bytes))), ..policy })
    }

    pub(super) fn parse(text: &str) -> Result<Self, YamlError> {
        let root = yaml::parse(text)?;
        let rules = match &root.content {
            Content::Map(entries) => match &entries[..] {
                [(key, _, Node { content: Content::List(rules), .. })] if key == "rules" => {
                    &rules[..]
                }
                _ => &[],
            },
            _ => &[],
        };
        if rules.is_empty() {
            return Err(error(root.line, "expected a single key, `rules`, with a list of rules"));
        }
        let rules = rules.iter().map(Rule::parse).collect::<Result<Vec<_>, _>>()?;
        let warnings = [effect::check(&rules)?, yaml::typos::find(text)].concat();
        Ok(Self { rules, digest: None, warnings })
    }

    pub(super) fn describe(&self, entry: &mut Entry) {
        if let Some(digest) = &self.digest {
            entry.text("policy_sha256", digest);
        }
    }

    pub(super) fn may_select(&self, kind: Kind) -> bool {
        self.rules.iter().any(|rule| rule.record && rule.has_kind(kind))
    }

    /// Each key is judged alone, and one that is recorded selects the whole request. A key that a
    /// writing transaction reads is judged as a read, too.
    pub(super) fn selects(&self, entry: &Entry) -> bool {
        let user = entry.user.as_deref().unwrap_or_default();
        let records = |kind, range: Option<&KeyRange>| {
            let rule = self.rules.iter().find(|rule| rule.matches(kind, user, range));
            rule.is_some_and(|rule| rule.record)
        };
        let by_key = entry.keys.iter().any(|key| {
            let range = Some(&key.range);
            records(entry.kind, range) || (key.access.is_read() && records(Kind::Read, range))
        });
        let has_only_keys = !entry.keys.is_empty() && entry.scope.is_none();
        by_key || (!has_only_keys && records(entry.kind, entry.scope.as_ref()))
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if files::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES
    {
        return Err(io::Error::other(format!("it has more than {MAX_FILE_BYTES} bytes")));
    }
    Ok(bytes)
}

impl Rule {
    fn parse(node: &Node) -> Result<Self, YamlError> {
        let entries = match &node.content {
            Content::Map(entries) if entries.iter().any(|(key, ..)| key == "record") => entries,
            _ => return Err(error(node.line, "a rule needs `record: true` or `record: false`")),
        };
        let mut rule = Self { line: node.line, ..Self::default() };
        for (index, (key, line, value)) in entries.iter().enumerate() {
            if entries[..index].iter().any(|(earlier, ..)| earlier == key) {
                return Err(error(*line, &format!("{key:?} is given twice")));
            }
            let list = || {
                texts(value).ok_or_else(|| {
                    error(*line, &format!("{key} must be a non-empty list of strings"))
                })
            };
            match key.as_str() {
                "record" => {
                    let record = scalar(value).and_then(boolean);
                    rule.record =
                        record.ok_or_else(|| error(*line, "record must be true or false"))?;
                }
                "kinds" => {
                    let kinds = list()?.into_iter().map(|name| kind(name, *line));
                    rule.kinds = kinds.collect::<Result<_, _>>()?;
                }
                "users" => rule.users = users(&list()?, *line)?,
                "prefixes" => {
                    let prefixes = list()?.into_iter().map(|text| prefix(text, *line));
                    rule.prefixes = prefixes.collect::<Result<_, _>>()?;
                }
                _ => {
                    let text = format!("unknown key {key:?}; use record, kinds, users or prefixes");
                    return Err(error(*line, &text));
                }
            }
        }
        Ok(rule)
    }

    fn has_kind(&self, kind: Kind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    /// A range is recorded if it touches a prefix, and skipped only if it lies wholly within one.
    fn matches(&self, kind: Kind, user: &str, range: Option<&KeyRange>) -> bool {
        let fits = if self.record { overlaps } else { covers };
        let has_prefix = |range| self.prefixes.iter().any(|prefix| fits(prefix, range));
        self.has_kind(kind)
            && (self.users.is_empty() || self.users.iter().any(|listed| listed == user))
            && (self.prefixes.is_empty() || range.is_some_and(has_prefix))
    }
}

fn overlaps(prefix: &KeyRange, range: &KeyRange) -> bool {
    prefix.contains(range.start()) || range.contains(prefix.start())
}

fn covers(prefix: &KeyRange, range: &KeyRange) -> bool {
    prefix.contains(range.start())
        && match (prefix, range) {
            (KeyRange::From(_), _) | (_, KeyRange::Single(_)) => true,
            (KeyRange::Between(_, limit), KeyRange::Between(_, end)) => end <= limit,
            _ => false,
        }
}

fn kind(name: &str, line: usize) -> Result<Kind, YamlError> {
    let found = Kind::ALL.into_iter().find(|kind| kind.name() == name);
    found.ok_or_else(|| error(line, &format!("unknown kind {name:?}; use read, write or admin")))
}

/// `*` stands for everybody.
fn users(names: &[&str], line: usize) -> Result<Vec<String>, YamlError> {
    if let Some(name) = names.iter().find(|name| **name != "*" && name.contains('*')) {
        let text = format!(
            "the user {name:?} is a pattern, which is not supported; list the names, or \"*\" for \
             all"
        );
        return Err(error(line, &text));
    }
    let is_all = names.contains(&"*");
    Ok(names.iter().filter(|_| !is_all).map(|name| (*name).to_owned()).collect())
}

/// A final `*` says what a prefix means anyway.
fn prefix(text: &str, line: usize) -> Result<KeyRange, YamlError> {
    let start = text.trim_end_matches('*');
    if start.contains('*') {
        return Err(error(
            line,
            &format!(
                "the prefix {text:?} is a pattern, which is not supported; use only the text \
                 before the first *"
            ),
        ));
    }
    Ok(KeyRange::prefix(Bytes::copy_from_slice(start.as_bytes())))
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Some(true),
        "false" | "no" | "off" => Some(false),
        _ => None,
    }
}

fn scalar(node: &Node) -> Option<&str> {
    match &node.content {
        Content::Scalar { text, .. } if !node.is_null() => Some(text),
        _ => None,
    }
}

fn texts(node: &Node) -> Option<Vec<&str>> {
    match &node.content {
        Content::List(items) if !items.is_empty() => items.iter().map(scalar).collect(),
        _ => None,
    }
}

fn error(line: usize, text: &str) -> YamlError {
    YamlError { line, text: text.to_owned() }
}
