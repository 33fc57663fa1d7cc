//! What a member of the Go etcd holds for API version 2. That is not in its database, but in the tree of its newest
//! snapshot file and in the entries of its log since.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use serde_json::Value;

use super::error::BackupError;
use super::go_log::{Entry, GoLog};
use super::go_snapshot::GoSnapshot;

const KEYS: &str = "/1/";
const AUTH: &str = "/2/";

/// The fields of `etcdserverpb.Request` that tell what it may write.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    prev_value: Bytes,
    #[prost(uint64, tag = "7")]
    prev_index: u64,
    #[prost(bool, tag = "12")]
    recursive: bool,
}

/// The request in an entry, and its path, if it writes keys, users or roles of version 2.
fn write_in(entry: &Entry) -> Option<(Request, String)> {
    let request = Request::decode(entry.data.clone()).ok()?;
    let path = String::from_utf8_lossy(&request.path).into_owned();
    let writes = matches!(request.method.as_str(), "PUT" | "POST" | "DELETE");
    // A POST to the root of the keys has the path `/1`.
    let is_users = [KEYS, AUTH].iter().any(|root| format!("{path}/").starts_with(root));
    (!entry.is_change_of_members() && writes && is_users).then_some((request, path))
}

/// Whether an entry matters to [`V2Content`].
pub(super) fn is_write(entry: &Entry) -> bool {
    write_in(entry).is_some()
}

/// The paths that may exist. Conditions and expiry are not evaluated, so that there can be fewer, and never more.
#[derive(Clone, Debug, Default)]
pub struct V2Content {
    paths: BTreeSet<String>,
}

impl V2Content {
    /// Reads the data directory of a member.
    ///
    /// # Errors
    /// Its log or its snapshot file is missing or damaged.
    pub fn read(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, BackupError> {
        let member = data_dir.join("member");
        let log = GoLog::read(wal_dir.unwrap_or(&member.join("wal")), u64::MAX)?;
        Ok(Self::of(GoSnapshot::newest(&member.join("snap"), &log)?.as_ref(), &log))
    }

    pub(super) fn of(snapshot: Option<&GoSnapshot>, log: &GoLog) -> Self {
        let mut content = Self::default();
        for root in ["1", "2"] {
            let node = snapshot.and_then(|it| it.tree.pointer(&format!("/Root/Children/{root}")));
            node.into_iter().for_each(|node| content.add_leaves(node));
        }
        let from = snapshot.map_or(0, |snapshot| snapshot.index);
        for entry in log.entries.values().filter(|entry| entry.index > from) {
            content.apply(entry);
        }
        content
    }

    fn add_leaves(&mut self, parent: &Value) {
        for node in parent["Children"].as_object().into_iter().flat_map(|nodes| nodes.values()) {
            if node["Children"].as_object().is_some_and(|children| !children.is_empty()) {
                self.add_leaves(node);
            } else {
                self.paths.extend(node["Path"].as_str().map(str::to_owned));
            }
        }
    }

    fn apply(&mut self, entry: &Entry) {
        let Some((request, path)) = write_in(entry) else { return };
        match request.method.as_str() {
            "PUT" => drop(self.paths.insert(path)),
            "POST" => drop(self.paths.insert(format!("{path}/{}", entry.index))),
            // The root cannot be deleted, and a conditional delete may have failed.
            _ if path.len() <= KEYS.len() => {}
            _ if request.prev_index != 0 || !request.prev_value.is_empty() => {}
            _ if request.recursive => {
                let below = self.paths.range(format!("{path}/")..format!("{path}0"));
                for child in below.cloned().collect::<Vec<_>>() {
                    self.paths.remove(&child);
                }
                self.paths.remove(&path);
            }
            _ => drop(self.paths.remove(&path)),
        }
    }

    /// Whether version 2 holds nothing of its users.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }
}

impl fmt::Display for V2Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<&String> = self.paths.iter().filter(|path| path.starts_with(KEYS)).collect();
        write!(f, "up to {} keys of API version 2", keys.len())?;
        if let Some(key) = keys.first().and_then(|path| path.strip_prefix("/1")) {
            write!(f, ", such as {key:?}")?;
        }
        match self.paths.len() - keys.len() {
            0 => Ok(()),
            auth => write!(f, ", and up to {auth} records of its users and roles"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left_by(requests: &[(&str, &'static str, Request)]) -> Vec<String> {
        let mut content = V2Content::default();
        for (index, (method, path, rest)) in (1..).zip(requests) {
            let request =
                Request { method: (*method).to_owned(), path: (*path).into(), ..rest.clone() };
            content.apply(&Entry { kind: 0, term: 1, index, data: request.encode_to_vec().into() });
        }
        content.paths.into_iter().collect()
    }

    #[test]
    fn a_key_counts_unless_it_is_certainly_deleted() {
        let plain = Request::default;
        let left = left_by(&[
            ("PUT", "/0/version", plain()),
            ("QGET", "/1/read", plain()),
            ("PUT", "/1/deleted", plain()),
            ("DELETE", "/1/deleted", plain()),
            ("PUT", "/1/dir/key", plain()),
            ("PUT", "/1/dir2", plain()),
            ("DELETE", "/1/dir", Request { recursive: true, ..plain() }),
            ("DELETE", "/1/dir2", Request { prev_index: 7, ..plain() }),
            ("POST", "/1", plain()),
            ("DELETE", "/1", Request { recursive: true, ..plain() }),
            ("PUT", "/2/users/root", plain()),
        ]);
        assert_eq!(left, ["/1/9", "/1/dir2", "/2/users/root"]);
    }
}
