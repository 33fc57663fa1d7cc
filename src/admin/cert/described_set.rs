//! `etcd init --set FILE`: a set of certificates for development, described in YAML.

use std::time::Duration;

use crate::cert::{context, sans};
use crate::error::CommandError;
use etcd_base::types::duration::parse_ttl;
use etcd_config::yaml::{self, Content, Node};
use etcd_pki::certs::{
    ADMIN, CertError, CertificateRole, INSECURE, Leaf, Pki, Purpose, Step, check_client_name,
    check_name,
};

/// The contents of a `--set` file; empty without that flag.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Set {
    /// Whether the name of every generated certificate and key file ends in `.insecure`.
    pub(crate) insecure: bool,
    pub(crate) ca_ttl: Option<Duration>,
    pub(crate) leaf_ttl: Option<Duration>,
    /// Member names, each with its additional SANs.
    members: Vec<(String, Vec<String>)>,
    clients: Vec<String>,
    /// Clients whose certificates come from an untrusted CA.
    strangers: Vec<String>,
}

impl Set {
    /// Reads the file that `--set` names. Errors name the line.
    pub(crate) fn read(path: &str) -> Result<Self, CommandError> {
        let text = std::fs::read(context::absolute(path)?)
            .and_then(|bytes| yaml::text_of(&bytes))
            .map_err(|error| CommandError::Failed(format!("cannot read {path}: {error}")))?;
        for typo in yaml::typos::find(&text) {
            eprintln!("warning: {path}:{}: {}", typo.line, typo.text);
        }
        Self::parse(&text)
            .map_err(|(line, why)| CommandError::Failed(format!("{path}:{line}: {why}")))
    }

    pub(crate) fn parse(text: &str) -> Result<Self, (usize, String)> {
        let document = yaml::parse(text).map_err(|error| (error.line, error.text))?;
        let mut set = Self::default();
        for (key, line, node) in entries(&document)? {
            let life = || {
                let life = parse_ttl(word(node)?);
                life.map(Some).map_err(|why| (*line, why))
            };
            match key.as_str() {
                "suffix" => set.insecure = suffix(node)?,
                "ca-ttl" => set.ca_ttl = life()?,
                "ttl" => set.leaf_ttl = life()?,
                "members" => {
                    for (name, line, hosts) in entries(node)? {
                        set.members.push((named(name, *line)?, scalars(hosts)?));
                    }
                }
                "clients" => set.clients = clients(node)?,
                "strangers" => set.strangers = names(node)?,
                other => {
                    let known = "suffix, ca-ttl, ttl, members, clients, strangers";
                    return Err((
                        *line,
                        format!("{other:?} is not known; expected one of: {known}"),
                    ));
                }
            }
        }
        Ok(set)
    }

    /// Issues the certificates listed in the `--set` file, besides those `init` always creates.
    pub(crate) fn make(
        &self,
        pki: &Pki,
        life: Duration,
        force: bool,
    ) -> Result<Vec<Step>, CertError> {
        let mut steps = Vec::new();
        let leaf = |name: &str, purpose, hosts| Leaf {
            common_name: name.to_owned(),
            hosts,
            purpose,
            validity: pki.validity(life),
        };
        if !self.members.is_empty() {
            pki.make_dir(&pki.layout().nodes_dir())?;
        }
        for (name, more) in &self.members {
            let node = pki.layout().in_dir(&pki.layout().nodes_dir().join(name));
            for purpose in [Purpose::Server, Purpose::Peer] {
                let leaf = leaf(name, purpose, sans::hosts(purpose, name, more.clone()));
                steps.extend(pki.ensure_leaf(&node.pair(purpose, name), &leaf, force)?);
            }
            steps.extend(pki.copy_trust(&node, Purpose::Server, force)?);
        }
        for name in &self.clients {
            let leaf = leaf(name, Purpose::Client, Vec::new());
            let files = pki.layout().pair(Purpose::Client, name);
            steps.extend(pki.ensure_leaf(&files, &leaf, force)?);
        }
        for name in &self.strangers {
            let leaf = leaf(name, Purpose::Client, Vec::new());
            let files = pki.layout().files(&format!("strangers/{name}"));
            steps.extend(pki.ensure_foreign(&files, &leaf, force)?);
        }
        Ok(steps)
    }
}

type Entry = (String, usize, Node);

fn entries(node: &Node) -> Result<&[Entry], (usize, String)> {
    match &node.content {
        Content::Map(entries) => Ok(entries),
        _ => Err((node.line, "a map of keys and values is expected here".to_owned())),
    }
}

fn word(node: &Node) -> Result<&str, (usize, String)> {
    match &node.content {
        Content::Scalar { text, .. } => Ok(text),
        _ => Err((node.line, "a single value is expected here".to_owned())),
    }
}

fn scalars(node: &Node) -> Result<Vec<String>, (usize, String)> {
    match &node.content {
        Content::List(items) => items.iter().map(|item| word(item).map(str::to_owned)).collect(),
        _ if node.is_null() => Ok(Vec::new()),
        _ => Err((node.line, "a list is expected here: [one, two]".to_owned())),
    }
}

fn names(node: &Node) -> Result<Vec<String>, (usize, String)> {
    scalars(node)?.iter().map(|name| named(name, node.line)).collect()
}

/// The applications of the set. It may also list the administrator that every directory has.
fn clients(node: &Node) -> Result<Vec<String>, (usize, String)> {
    let names = names(node)?;
    let is_refused = |name: &&String| {
        *name != ADMIN && check_client_name(name, CertificateRole::Application).is_err()
    };
    if let Some(name) = names.iter().find(is_refused) {
        let why = format!(
            "the name {name:?} is reserved for administrators; leave it out, and use `etcd cert \
             issue` with --role administrator"
        );
        return Err((node.line, why));
    }
    Ok(names)
}

fn named(name: &str, line: usize) -> Result<String, (usize, String)> {
    check_name(name).map_err(|error| (line, error.to_string()))?;
    Ok(name.to_owned())
}

fn suffix(node: &Node) -> Result<bool, (usize, String)> {
    match word(node)? {
        INSECURE => Ok(true),
        "" => Ok(false),
        other => {
            Err((node.line, format!("the only supported suffix is {INSECURE}, not {other:?}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_set_in_the_repository_is_read() {
        let set = Set::parse(include_str!("../../../certs-dev/set.yml")).unwrap();
        assert!(set.insecure);
        assert_eq!(set.ca_ttl, Some(Duration::from_secs(30 * 86_400)));
        assert_eq!((set.members.len(), set.clients.len(), set.strangers.len()), (3, 1, 1));
    }

    #[test]
    fn errors_name_their_line() {
        for (text, line, why) in [
            ("ttl: 5d\nmember: {}\n", 2, "\"member\" is not known"),
            ("ttl: soon\n", 1, "\"soon\""),
            ("clients: app\n", 1, "a list is expected"),
            ("clients: [admin, root]\n", 1, "\"root\" is reserved for administrators"),
            ("members: {\"../x\": []}\n", 1, "must not begin with a dot"),
            ("suffix: insecure\n", 1, "the only supported suffix is .insecure"),
        ] {
            let (at, error) = Set::parse(text).unwrap_err();
            assert_eq!(at, line, "{text}");
            assert!(error.contains(why), "{error}");
        }
    }
}
