//! Parses the file of `auth apply`: roles with their permissions, and users with their roles.

mod changes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::yaml::{self, Content, Node, YamlError};
use etcd_base::types::range::{UNBOUNDED, prefix_end};
use etcd_proto::authpb::Permission;
use etcd_proto::authpb::permission::Type;

pub use changes::{PermissionChanges, RoleChanges};

const ROOT: &str = "root";
/// The role that marks the users which `etcdctl auth apply` manages. It has no permissions.
pub const APPLY_MARK: &str = "etcd:applied";
/// The same for the users that the Helm chart declares, so that neither deletes those of the other.
pub const CHART_MARK: &str = "etcd:chart";

#[derive(Default, PartialEq)]
pub struct AuthFile {
    pub roles: BTreeMap<String, Vec<Permission>>,
    pub users: BTreeMap<String, BTreeSet<String>>,
    /// What is valid, and probably mistyped.
    pub warnings: Vec<YamlError>,
}

type Entry = (String, usize, Node);

pub fn parse(text: &str) -> Result<AuthFile, YamlError> {
    let document = yaml::parse(text)?;
    let source = text.replace("\r\n", "\n");
    let lines: Vec<&str> = source.split(['\n', '\r']).collect();
    let [roles, users] = fields(&document, ["roles", "users"])?;
    // An empty file is more likely a mistake than the wish to delete all users.
    let users = users.ok_or_else(|| at(1, "`users` is missing; write `users: {}` for none"))?;
    let mut file = AuthFile { warnings: yaml::typos::find(text), ..AuthFile::default() };
    for (name, line, node) in roles.map(entries).transpose()?.unwrap_or_default() {
        if [ROOT, APPLY_MARK, CHART_MARK].contains(&name.as_str()) {
            return Err(at(*line, format!("the role {name} is built in; remove it from `roles`")));
        }
        file.roles.insert(name.clone(), permissions(node, &lines, &mut file.warnings)?);
    }
    for (name, line, node) in entries(users)? {
        if name == ROOT {
            return Err(at(
                *line,
                "the user root cannot be managed in this file; remove it from `users`",
            ));
        }
        let role = |node: &Node| match scalar(node)? {
            role if role == ROOT || file.roles.contains_key(role) => Ok(role.to_owned()),
            role => Err(at(node.line, format!("unknown role {role:?}; add it to `roles`"))),
        };
        let roles = list(node)?.iter().map(role).collect::<Result<_, _>>()?;
        file.users.insert(name.clone(), roles);
    }
    Ok(file)
}

/// What identifies a permission within its role.
fn keys(permission: &Permission) -> (Bytes, Bytes) {
    (permission.key.clone(), permission.range_end.clone())
}

fn permissions(
    node: &Node,
    lines: &[&str],
    warnings: &mut Vec<YamlError>,
) -> Result<Vec<Permission>, YamlError> {
    let mut all: Vec<Permission> = Vec::new();
    let mut seen = BTreeSet::new();
    for item in list(node)? {
        let next = permission(item, lines, warnings)?;
        if !seen.insert(keys(&next)) {
            return Err(at(
                item.line,
                "the role has two permissions for the same key or range; keep one permission",
            ));
        }
        all.push(next);
    }
    Ok(all)
}

fn permission(
    node: &Node,
    lines: &[&str],
    warnings: &mut Vec<YamlError>,
) -> Result<Permission, YamlError> {
    let [access, key, prefix] = fields(node, ["access", "key", "prefix"])?;
    let kind = match access.map(scalar).transpose()? {
        Some("read") => Type::Read,
        Some("write") => Type::Write,
        Some("readwrite") => Type::Readwrite,
        _ => return Err(at(node.line, "`access` must be read, write or readwrite")),
    };
    if let Some(node) = key.or(prefix)
        && scalar(node)?.contains('*')
        && lines.get(node.line.saturating_sub(1)).is_some_and(|line| line.contains('*'))
    {
        let text = "* is not a wildcard: to match all keys with a prefix, use `prefix` without \
             the *; to match a literal *, write \"\\x2a\"";
        warnings.push(at(node.line, text));
    }
    let open = Bytes::from_static(UNBOUNDED);
    let (key, range_end) = match (key.map(scalar).transpose()?, prefix.map(scalar).transpose()?) {
        (Some(key), None) if !key.is_empty() => (Bytes::from(key.to_owned()), Bytes::new()),
        // The empty key is invalid, so the smallest key, `\0`, stands for it.
        (None, Some("")) => (open.clone(), open),
        (None, Some(prefix)) => {
            (Bytes::from(prefix.to_owned()), prefix_end(prefix.as_bytes()).unwrap_or(open))
        }
        _ => return Err(at(node.line, "a permission needs either a `key` or a `prefix`")),
    };
    Ok(Permission { perm_type: kind.into(), key, range_end })
}

/// The values of a map that may have only these keys.
fn fields<'a, const N: usize>(
    node: &'a Node,
    known: [&str; N],
) -> Result<[Option<&'a Node>; N], YamlError> {
    let entries = entries(node)?;
    if let Some((key, line, _)) = entries.iter().find(|(key, ..)| !known.contains(&key.as_str())) {
        return Err(at(*line, format!("unknown key {key:?}; expected {}", known.join(", "))));
    }
    Ok(known.map(|name| entries.iter().find(|(key, ..)| key == name).map(|(.., value)| value)))
}

fn entries(node: &Node) -> Result<&[Entry], YamlError> {
    let Content::Map(entries) = &node.content else {
        return Err(at(node.line, "expected a map; write {} for an empty map"));
    };
    let mut seen = BTreeSet::new();
    for (key, line, _) in entries {
        if key.is_empty() {
            return Err(at(*line, "a name is empty"));
        }
        if !seen.insert(key) {
            return Err(at(*line, format!("{key:?} appears twice; remove the duplicate")));
        }
    }
    Ok(entries)
}

fn list(node: &Node) -> Result<&[Node], YamlError> {
    match &node.content {
        Content::List(items) => Ok(items),
        _ => Err(at(node.line, "expected a list; write [] for an empty list")),
    }
}

/// Null is refused: a prefix that was left out must not grant all keys.
fn scalar(node: &Node) -> Result<&str, YamlError> {
    match &node.content {
        Content::Scalar { text, .. } if !node.is_null() => Ok(text),
        _ => Err(at(node.line, "expected a string")),
    }
}

fn at(line: usize, text: impl Into<String>) -> YamlError {
    YamlError { line, text: text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_is_reported_with_its_line() {
        let role = |permissions: &str| format!("users: {{}}\nroles:\n  a: [{permissions}]");
        for (text, expected) in [
            (String::new(), ":1: `users` is missing"),
            ("users:".to_owned(), "expected a map"),
            ("users: {}\nrole: {}".to_owned(), ":2: unknown key \"role\""),
            ("users:\n  a: [b]".to_owned(), ":2: unknown role \"b\""),
            ("users:\n  a: root".to_owned(), ":2: expected a list"),
            ("users:\n  a: []\n  a: []".to_owned(), ":3: "),
            ("users:\n  root: []".to_owned(), ":2: the user root cannot be managed"),
            ("users: {}\nroles: {root: []}".to_owned(), ":2: the role root is built in"),
            ("users: {}\nroles: {'etcd:chart': []}".to_owned(), "etcd:chart is built in"),
            (role("{prefix: a}"), ":3: `access` must be"),
            (role("{prefix: null, access: read}"), ":3: expected a string"),
            (role("{key: '', access: read}"), ":3: a permission needs either"),
            (role("{key: a, prefix: a, access: read}"), ":3: a permission needs either"),
            (
                role("{key: a, access: read}, {key: a, access: write}"),
                ":3: the role has two permissions",
            ),
        ] {
            let error = parse(&text).err().unwrap();
            let error = format!(":{}: {}", error.line, error.text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_mistyped_prefix_gets_a_warning_and_can_be_written_on_purpose() {
        let file = |prefix| {
            parse(&format!("users: {{}}\nroles:\n  r:\n  - access: read\n    prefix: {prefix}\n"))
        };
        for prefix in
            ["app/*", "'app/*'", "\u{201c}a\u{201d}", "a\u{a0}", "a\u{ff0c}b", "a\n      b"]
        {
            assert_eq!(file(prefix).unwrap().warnings[0].line, 5, "{prefix}");
        }
        for (prefix, key) in
            [(r#""a\x2a""#, "a*"), (r#""\u00a0""#, "\u{a0}"), ("'\u{ff0c}'", "\u{ff0c}")]
        {
            assert_eq!(file(prefix).unwrap().roles["r"][0].key, key);
            assert!(file(prefix).unwrap().warnings.is_empty(), "{prefix}");
        }
    }
}
