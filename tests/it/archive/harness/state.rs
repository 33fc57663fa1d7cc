//! Everything that a restore must bring back, as a client sees it.

use std::collections::BTreeMap;

use etcd::client::{Client, Options};
use etcd::proto::authpb::Permission;
use etcd::proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthStatusRequest, AuthUserGetRequest,
    AuthUserListRequest, CompactionRequest, HashKvRequest, LeaseLeasesRequest, RangeRequest,
};
use etcd::proto::mvccpb::KeyValue;

use crate::support::cluster::requests::{one, range, rpc, time_to_live};
use crate::support::cluster::retrying::is_transient;
use crate::support::wait::{LIMIT, comes_true};

/// The keys at a revision, and the hash of the history up to it.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::archive) struct History {
    pub(in crate::archive) revision: i64,
    pub(in crate::archive) compacted: i64,
    pub(in crate::archive) hash: u32,
    pub(in crate::archive) keys: Vec<KeyValue>,
}

impl History {
    pub(in crate::archive) async fn of(client: &Client) -> Self {
        Self::at(client, revision(client).await).await
    }

    pub(in crate::archive) async fn at(client: &Client, revision: i64) -> Self {
        // The linearizable read comes first: it makes the member apply the revision.
        let all = RangeRequest { range_end: vec![0].into(), revision, ..one("\0") };
        let keys = range(client, all).await.kvs;
        let hashed = rpc(client.maintenance().hash_kv(HashKvRequest { revision })).await.unwrap();
        Self { revision, compacted: hashed.compact_revision, hash: hashed.hash, keys }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(in crate::archive) struct State {
    pub(in crate::archive) history: History,
    /// The granted TTL of each lease.
    pub(in crate::archive) leases: BTreeMap<i64, i64>,
    pub(in crate::archive) is_auth_enabled: bool,
    /// The roles of each user.
    pub(in crate::archive) users: BTreeMap<String, Vec<String>>,
    pub(in crate::archive) roles: BTreeMap<String, Vec<Permission>>,
}

impl State {
    pub(in crate::archive) async fn of(client: &Client) -> Self {
        let history = History::of(client).await;
        let (mut leases, mut users, mut roles) =
            <(BTreeMap<_, _>, BTreeMap<_, _>, BTreeMap<_, _>)>::default();
        for lease in rpc(client.lease().lease_leases(LeaseLeasesRequest {})).await.unwrap().leases {
            leases.insert(lease.id, time_to_live(client, lease.id).await.granted_ttl);
        }
        let mut auth = client.auth();
        for name in rpc(auth.user_list(AuthUserListRequest {})).await.unwrap().users {
            let request = AuthUserGetRequest { name: name.clone() };
            users.insert(name, rpc(auth.user_get(request)).await.unwrap().roles);
        }
        for role in rpc(auth.role_list(AuthRoleListRequest {})).await.unwrap().roles {
            let request = AuthRoleGetRequest { role: role.clone() };
            roles.insert(role, rpc(auth.role_get(request)).await.unwrap().perm);
        }
        let is_auth_enabled = rpc(auth.auth_status(AuthStatusRequest {})).await.unwrap().enabled;
        Self { history, leases, is_auth_enabled, users, roles }
    }
}

/// A client of a plaintext server, which logs in as root if authentication is enabled.
pub(in crate::archive) async fn connect(url: &str) -> Client {
    let user = Some(("root".to_owned(), "root-password".to_owned()));
    let options = Options {
        endpoints: vec![url.to_owned()],
        user,
        dial_timeout: LIMIT,
        ..Options::default()
    };
    Client::connect(&options).await.unwrap()
}

pub(in crate::archive) async fn revision(client: &Client) -> i64 {
    range(client, one("x")).await.header.unwrap().revision
}

pub(in crate::archive) async fn compact(client: &Client, revision: i64) {
    let request = CompactionRequest { revision, physical: true };
    comes_true("a compaction", async || match rpc(client.kv().compact(request)).await {
        Ok(_) => Some(()),
        // An attempt that a change of leader ended may have taken effect.
        Err(status) if status.message().ends_with("has been compacted") => Some(()),
        Err(status) if is_transient(&status) => None,
        Err(status) => panic!("{status}"),
    })
    .await;
}
