//! Rebuilds the Go etcd's v2 store from its `.snap` file and WAL (etcd's `v2store/store.go`).
//!
//! The WAL also holds failed requests, and a request can be conditional on an index. So the v2
//! index is counted exactly as etcd does, including the cluster's own writes below `/0`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;

use super::entry::{V2Request, v2_request};
use super::log::Entry;
use super::members::MemberChange;
use super::v2::{V2Auth, V2Content, V2Node, parse_expiry};

const CLUSTER: &str = "/0";
const KEYS: &str = "/1";
const AUTH: &str = "/2";
/// A key by which `etcdutl revert` marks the store. No client sees it.
pub(crate) const REVERTED: &str = "/0/reverted";

/// A v2 store node as saved in a Go etcd's `.snap` file.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct SavedNode {
    path: String,
    created_index: i64,
    modified_index: i64,
    expire_time: String,
    value: String,
    children: Option<BTreeMap<String, Self>>,
}

/// All v2 nodes by path; the root's path is empty.
pub(crate) struct V2Tree {
    nodes: BTreeMap<String, V2Node>,
    expiries: BTreeSet<(u64, String)>,
    index: i64,
    is_used: bool,
    /// The last cluster version in the WAL. Each start replays all of it by the rules of its release.
    pub(crate) last_version: Option<Bytes>,
}

impl V2Tree {
    pub(crate) fn new() -> Self {
        let nodes = ["", CLUSTER, KEYS].map(|path| (path.to_owned(), V2Node::default())).into();
        Self { nodes, expiries: BTreeSet::new(), index: 0, is_used: false, last_version: None }
    }

    pub(crate) fn of(content: &V2Content) -> Self {
        let mut tree = Self { index: content.index, ..Self::new() };
        content
            .nodes
            .iter()
            .for_each(|(path, node)| tree.insert(format!("{KEYS}{path}"), node.clone()));
        tree
    }

    /// Reads the v2 store's JSON tree from a `.snap` file.
    pub(crate) fn parse(saved: &Value) -> Result<Self, String> {
        let root = SavedNode::deserialize(&saved["Root"]).map_err(|error| error.to_string())?;
        let index = saved["CurrentIndex"].as_i64().ok_or("it has no index")?;
        let events = saved.pointer("/WatcherHub/EventHistory/Queue/Events");
        let events = events.and_then(Value::as_array).into_iter().flatten();
        let is_used = events.filter_map(|event| event["node"]["key"].as_str()).any(is_key);
        let mut tree = Self { index, is_used, ..Self::new() };
        let mut unread: Vec<SavedNode> = root.children.unwrap_or_default().into_values().collect();
        if let Some(node) = unread.iter().find(|it| ![CLUSTER, KEYS, AUTH].contains(&&*it.path)) {
            return Err(format!("the v2 store has the unknown part {:?}", node.path));
        }
        while let Some(saved) = unread.pop() {
            let node = V2Node {
                value: saved.children.is_none().then(|| saved.value.into()),
                created: saved.created_index,
                modified: saved.modified_index,
                expires: parse_expiry(&saved.expire_time)?,
            };
            tree.insert(saved.path, node);
            unread.extend(saved.children.unwrap_or_default().into_values());
        }
        Ok(tree)
    }

    /// Extracts the keys, users and roles that clients have stored.
    pub(crate) fn into_content(self) -> V2Content {
        let enabled = self.value("/2/enabled").is_some_and(|value| value == b"true");
        let is_reverted = self.value(REVERTED).is_some();
        let is_of_3_3 = self.value("/0/version").is_some_and(|it| it.starts_with(b"3.3."));
        let has_version = self.value("/0/version").is_some();
        let users = self.below("/2/users").count();
        let roles = self.below("/2/roles").count();
        let nodes = self.nodes.into_iter().filter(|(path, _)| is_key(path));
        let nodes: BTreeMap<_, _> =
            nodes.map(|(mut path, node)| (path.split_off(KEYS.len()), node)).collect();
        let is_used = self.is_used || is_reverted || !nodes.is_empty();
        V2Content {
            nodes,
            index: self.index,
            is_used,
            auth: V2Auth { users, roles, enabled },
            is_reverted,
            is_converted: false,
            is_of_3_3,
            has_version,
        }
    }

    /// Applies an accepted membership change.
    pub(crate) fn change_members(&mut self, change: MemberChange) {
        match change {
            MemberChange::Added(id) => {
                self.create(format!("/0/members/{id:x}"), None, 0);
            }
            MemberChange::Updated => self.index += 1,
            MemberChange::Removed(id) => {
                self.remove(&format!("/0/members/{id:x}"));
                // etcd makes a second write to list the member as removed.
                self.index += 2;
            }
        }
    }

    /// Applies an entry's v2 request, if it has one.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        if let Some(request) = v2_request(entry) {
            self.execute(&request);
        }
    }

    /// Returns whether the request has changed anything.
    pub(crate) fn execute(&mut self, request: &V2Request) -> bool {
        let path = clean(&request.path);
        let is_read_only = ["", CLUSTER, KEYS].contains(&&*path);
        let index = self.index;
        let is_of_keys = path == KEYS || is_key(&path);
        match request.method.as_str() {
            "POST" => {
                let path = format!("{path}/{:020}", self.index + 1);
                if !self.nodes.contains_key(&path) {
                    self.create(path, request.new_value(), request.expires());
                }
            }
            "PUT" if !is_read_only => self.put(path, request),
            "DELETE" if !is_read_only => self.delete(&path, request),
            "SYNC" => self.expire(request.time),
            _ => {}
        }
        self.is_used |= is_of_keys && self.index != index;
        self.index != index
    }

    fn put(&mut self, path: String, request: &V2Request) {
        let member = path.strip_suffix("/attributes").filter(|_| path.starts_with("/0/members/"));
        if member.is_some_and(|member| !self.nodes.contains_key(member)) {
            return;
        }
        let old = self.nodes.get(&path).cloned();
        let is_directory = old.as_ref().is_some_and(|old| old.value.is_none());
        let value = match &old {
            Some(V2Node { value: Some(kept), .. }) if request.refresh => kept.clone(),
            _ => request.value.clone(),
        };
        let expires = request.expires();
        match (request.prev_exist, old) {
            (Some(false), None) => self.create(path, request.new_value(), expires),
            (Some(false), Some(_)) => {}
            (_, Some(old)) if request.has_condition() => {
                if holds(request, &old) {
                    self.update(path, V2Node { value: Some(value), expires, ..old });
                }
            }
            (Some(true), Some(old)) if !is_directory => {
                self.update(path, V2Node { value: Some(value), expires, ..old });
            }
            (Some(true), Some(old)) => {
                if request.value.is_empty() && self.can_update_directories() {
                    self.index += 1;
                    self.insert(path, V2Node { expires, ..old });
                }
            }
            (Some(true), None) => {}
            (None, None) if request.has_condition() || request.refresh => {}
            (None, _) if is_directory => {}
            (None, _) => self.create(path, (!request.dir).then_some(value), expires),
        }
    }

    /// From 3.5 on the Go etcd refuses a new TTL for a directory.
    fn can_update_directories(&self) -> bool {
        let version = self.last_version.as_deref().or(self.value("/0/version")).unwrap_or_default();
        [&b"2."[..], b"3.0.", b"3.1.", b"3.2.", b"3.3.", b"3.4."]
            .iter()
            .any(|old| version.starts_with(old))
    }

    fn update(&mut self, path: String, node: V2Node) {
        self.index += 1;
        self.insert(path, V2Node { modified: self.index, ..node });
    }

    /// Creates or replaces a node and its missing parent directories. Does nothing if a parent is a
    /// key.
    fn create(&mut self, path: String, value: Option<Bytes>, expires: u64) {
        let index = self.index + 1;
        let directory = V2Node { value: None, created: index, modified: index, expires: 0 };
        for above in path.match_indices('/').filter_map(|(end, _)| path.get(..end)) {
            let node = self.nodes.entry(above.to_owned()).or_insert_with(|| directory.clone());
            if node.value.is_some() {
                return;
            }
        }
        self.index = index;
        self.insert(path, V2Node { value, expires, ..directory });
    }

    fn delete(&mut self, path: &str, request: &V2Request) {
        let Some(node) = self.nodes.get(path) else { return };
        let is_allowed = if request.has_condition() {
            holds(request, node)
        } else {
            let is_empty = self.below(path).next().is_none();
            node.value.is_some() || request.recursive || request.dir && is_empty
        };
        if is_allowed {
            self.index += 1;
            self.remove(path);
        }
    }

    fn expire(&mut self, now: i64) {
        let now = u64::try_from(now).unwrap_or_default();
        while self.expiries.first().is_some_and(|(expires, _)| *expires <= now) {
            let Some((_, path)) = self.expiries.pop_first() else { return };
            self.index += 1;
            self.remove(&path);
        }
    }

    fn insert(&mut self, path: String, node: V2Node) {
        let expires = node.expires;
        if let Some(old) = self.nodes.insert(path.clone(), node) {
            self.expiries.remove(&(old.expires, path.clone()));
        }
        if expires != 0 {
            self.expiries.insert((expires, path));
        }
    }

    /// Removes a node and all below it.
    fn remove(&mut self, path: &str) {
        let paths: Vec<String> = self.below(path).cloned().chain([path.to_owned()]).collect();
        for path in paths {
            if let Some(old) = self.nodes.remove(&path) {
                self.expiries.remove(&(old.expires, path));
            }
        }
    }

    fn below(&self, path: &str) -> impl Iterator<Item = &String> {
        self.nodes.range(format!("{path}/")..format!("{path}0")).map(|(path, _)| path)
    }

    fn value(&self, path: &str) -> Option<&[u8]> {
        self.nodes.get(path)?.value.as_deref()
    }
}

fn is_key(path: &str) -> bool {
    path.starts_with("/1/")
}

/// Whether a request's `prevValue` and `prevIndex` match a node. They never match a directory.
fn holds(request: &V2Request, node: &V2Node) -> bool {
    let is_same = |value: &Bytes| request.prev_value.is_empty() || *value == request.prev_value;
    node.value.as_ref().is_some_and(is_same)
        && [0, node.modified].contains(&request.prev_index.cast_signed())
}

/// Removes empty path components. The Go etcd has resolved `.` and `..` before it logs a request.
fn clean(path: &[u8]) -> String {
    let path = super::v2_writes::to_text(path);
    path.split('/').filter(|name| !name.is_empty()).flat_map(|name| ["/", name]).collect()
}
