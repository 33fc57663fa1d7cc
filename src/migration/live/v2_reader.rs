//! Reads a running Go etcd's v2 store over HTTP. Snapshots and v3 watches do not cover it, and a
//! freeze does not stop its writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;

use super::FollowError;
use super::v2_api::{V2Api, failed, unavailable};
use crate::MigrationError;
use crate::go::v2::{V2Auth, V2Content, V2Node, parse_expiry};
use etcd_base::types::go_formats::nil_as_empty;
use etcd_net::client::{Client, v2};
use etcd_snapshot::SnapshotError;

/// How long the v2 index must stay unchanged before the contents count as final.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// Wait for the body of a v2 watch. A past event follows the headers at once; without one the
/// server stays silent.
const EVENT_TIMEOUT: Duration = Duration::from_secs(2);
const KEY_NOT_FOUND: u64 = 100;
const NOT_A_DIRECTORY: u64 = 104;
const HISTORY_CLEARED: u64 = 401;

/// How a live migration treats the old cluster's v2 store.
#[derive(Clone, Default)]
pub struct V2Options {
    /// A client for each old member whose v2 store is read; empty to migrate no v2 data.
    pub members: Vec<Client>,
    /// User and password, if v2 authentication is enabled.
    pub credentials: Option<(String, String)>,
    /// Whether v2 users and roles may be dropped.
    pub drop_auth: bool,
    /// The paths of all hidden (`_`-prefixed) v2 nodes, which listings omit. If `None`, they are
    /// searched in the v2 event history.
    pub hidden: Option<Vec<String>>,
}

/// A node in a v2 API response.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ListedNode {
    #[serde(default)]
    key: String,
    value: Option<String>,
    #[serde(default)]
    dir: bool,
    expiration: Option<String>,
    #[serde(default, rename = "ttl")]
    _ttl: i64,
    #[serde(default, deserialize_with = "nil_as_empty")]
    nodes: Vec<Self>,
    #[serde(default)]
    modified_index: i64,
    #[serde(default)]
    created_index: i64,
}

pub(super) struct V2Reader<'a> {
    options: &'a V2Options,
    /// The paths whose last component is hidden, that is, starts with `_`.
    hidden: BTreeSet<String>,
    /// The v2 index up to which the event history was searched for hidden nodes.
    searched: i64,
    was_served: bool,
    is_used: bool,
}

impl<'a> V2Reader<'a> {
    pub(super) fn new(options: &'a V2Options) -> Self {
        let named = options.hidden.iter().flatten();
        let hidden = named.flat_map(|path| hidden_prefixes(path)).collect();
        Self { options, hidden, searched: 0, was_served: false, is_used: options.hidden.is_some() }
    }

    /// Reads the v2 store once, so that data that cannot be migrated is reported long before the
    /// freeze.
    pub(super) async fn inspect(&mut self) -> Result<V2Content, FollowError> {
        let Some(api) = self.connect().await? else { return Ok(V2Content::default()) };
        let content = self.read(&api).await?;
        let mut named = self.options.hidden.iter().flatten();
        match named.find(|path| !content.nodes.contains_key(path.trim_end_matches('/'))) {
            Some(path) => Err(FollowError::V2HiddenNotFound { path: path.clone() }),
            None => Ok(content),
        }
    }

    /// Reads the whole v2 store; `None` if clients are still writing to it.
    pub(super) async fn read_if_quiet(&mut self) -> Result<Option<V2Content>, FollowError> {
        let api = if self.was_served { self.connect().await? } else { None };
        let Some(api) = api else { return Ok(Some(V2Content::default())) };
        let content = self.read(&api).await?;
        if content.is_used {
            tokio::time::sleep(QUIET_PERIOD).await;
        }
        Ok(is_at(&api, content.index).await?.then_some(content))
    }

    /// Whether the v2 store is still as [`Self::read_if_quiet`] has returned it, at `index`.
    pub(super) async fn is_unchanged(&mut self, index: i64) -> Result<bool, FollowError> {
        let api = if self.was_served { self.connect().await? } else { None };
        let Some(api) = api else { return Ok(true) };
        is_at(&api, index).await
    }

    async fn connect(&mut self) -> Result<Option<V2Api<'a>>, FollowError> {
        if self.options.members.is_empty() {
            return Ok(None);
        }
        let found = V2Api::find(&self.options.members).await.map_err(|error| match error {
            // An endpoint that has never responded is more likely wrong than down.
            FollowError::Snapshot(SnapshotError::Rpc { status, .. }) if !self.was_served => {
                FollowError::V2Request(status.message().to_owned())
            }
            error => error,
        });
        let Some(mut api) = found? else {
            let gone = unavailable("/v2/keys", "no member serves the v2 API any more");
            return if self.was_served { Err(gone) } else { Ok(None) };
        };
        self.was_served = true;
        if api.json("/v2/auth/enable").await?["enabled"] == true {
            api.credentials =
                Some(self.options.credentials.as_ref().ok_or(FollowError::V2Unauthorized)?);
        }
        Ok(Some(api))
    }

    async fn read(&mut self, api: &V2Api<'_>) -> Result<V2Content, FollowError> {
        let users = api.json("/v2/auth/users").await?;
        let roles = api.json("/v2/auth/roles").await?;
        let roles = roles["roles"].as_array().into_iter().flatten();
        let auth = V2Auth {
            users: users["users"].as_array().map_or(0, Vec::len),
            roles: roles.filter(|role| role["role"] != "root").count(),
            enabled: api.credentials.is_some(),
        };
        if !auth.is_empty() && !self.options.drop_auth {
            return Err(MigrationError::V2Auth(auth.to_string()).into());
        }
        let mut nodes = BTreeMap::new();
        let index = list(api, "/", &mut nodes).await?;
        if self.options.hidden.is_none() {
            self.search_history(api, index).await?;
        }
        for path in &self.hidden {
            list(api, path, &mut nodes).await?;
        }
        self.is_used |= !nodes.is_empty();
        Ok(V2Content { nodes, index, is_used: self.is_used, auth, ..V2Content::default() })
    }

    /// Collects hidden nodes from past events, which unlike listings and live events include them.
    /// The Go etcd keeps the last 1000 events.
    async fn search_history(&mut self, api: &V2Api<'_>, index: i64) -> Result<(), FollowError> {
        while self.searched < index {
            let next = self.searched + 1;
            let target = format!("/v2/keys/?wait=true&recursive=true&waitIndex={next}");
            let reply = api.poll(&target, EVENT_TIMEOUT).await?;
            if reply.error_code() == Some(HISTORY_CLEARED) {
                return Err(FollowError::V2HiddenUnknown);
            }
            if reply.status.is_success() && reply.body.is_none() {
                self.searched = index;
                break;
            }
            let node = ListedNode::deserialize(&reply.success(&target)?["node"]);
            let node = node.map_err(|error| failed(&target, &error.to_string()))?;
            self.hidden.extend(hidden_prefixes(&node.key));
            // An event after `index` happened during the search, so all past v2 events were seen.
            self.searched = node.modified_index.clamp(next, index);
            self.is_used = true;
        }
        Ok(())
    }
}

/// Whether `index` is the newest v2 index. Every change of v2 keys, users and roles raises it.
async fn is_at(api: &V2Api<'_>, index: i64) -> Result<bool, FollowError> {
    let target = "/v2/keys/?quorum=true";
    let reply = api.get(target).await?;
    let newest = reply.index;
    reply.success(target)?;
    Ok(newest == Some(index))
}

/// Adds the node at `path` and its visible descendants to `nodes`, if it exists. Returns the v2
/// index.
async fn list(
    api: &V2Api<'_>,
    path: &str,
    nodes: &mut BTreeMap<String, V2Node>,
) -> Result<i64, FollowError> {
    let target = v2::target(path.as_bytes(), &["recursive=true&quorum=true".to_owned()]);
    let reply = api.get(&target).await?;
    let index = reply.index.ok_or_else(|| failed(&target, "the response has no index"));
    if matches!(reply.error_code(), Some(KEY_NOT_FOUND | NOT_A_DIRECTORY)) {
        return index;
    }
    let top = ListedNode::deserialize(&reply.success(&target)?["node"]);
    let mut unread = vec![top.map_err(|error| failed(&target, &error.to_string()))?];
    while let Some(listed) = unread.pop() {
        let expires = listed.expiration.as_deref().map_or(Ok(0), parse_expiry);
        let node = V2Node {
            value: (!listed.dir).then(|| listed.value.unwrap_or_default().into()),
            created: listed.created_index,
            modified: listed.modified_index,
            expires: expires.map_err(|why| failed(&target, &why))?,
        };
        // The v2 root directory is listed without a key, and is not stored.
        if !listed.key.is_empty() {
            nodes.insert(listed.key, node);
        }
        unread.extend(listed.nodes);
    }
    index
}

/// The prefixes of a path that end in a hidden name: `/a/_b` and `/a/_b/_c` for `/a/_b/_c/d`.
fn hidden_prefixes(path: &str) -> Vec<String> {
    let mut prefix = String::new();
    let mut hidden = Vec::new();
    for name in path.split('/').filter(|name| !name.is_empty()) {
        prefix.extend(["/", name]);
        if name.starts_with('_') {
            hidden.push(prefix.clone());
        }
    }
    hidden
}
