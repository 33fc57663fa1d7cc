//! Everything that etcd 3.3 to 3.7 define for their data directories, and which of it a member has.
//!
//! The sources are etcd's `raft_internal.proto`, `etcdserver.proto`, `schema/bucket.go` and
//! `membership/storev2.go`, and Raft's `raft.proto`. No release writes Raft's `EntryConfChangeV2`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::Path;

use etcd_snapshot::contents::{Contents, database};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use super::go_wal::{Entry, GoWal, files};

/// The minor versions of etcd 3 that have a kind.
type Minors = RangeInclusive<u32>;

const ALL: Minors = 3..=7;

/// The fields of `InternalRaftRequest`, without its ID and its header.
const REQUESTS: [(u32, &str, Minors); 31] = [
    (2, "v2", 3..=5),
    (3, "range", ALL),
    (4, "put", ALL),
    (5, "delete_range", ALL),
    (6, "txn", ALL),
    (7, "compaction", ALL),
    (8, "lease_grant", ALL),
    (9, "lease_revoke", ALL),
    (10, "alarm", ALL),
    (11, "lease_checkpoint", 4..=7),
    (1000, "auth_enable", ALL),
    (1011, "auth_disable", ALL),
    (1012, "authenticate", ALL),
    (1013, "auth_status", 5..=7),
    (1100, "auth_user_add", ALL),
    (1101, "auth_user_delete", ALL),
    (1102, "auth_user_get", ALL),
    (1103, "auth_user_change_password", ALL),
    (1104, "auth_user_grant_role", ALL),
    (1105, "auth_user_revoke_role", ALL),
    (1106, "auth_user_list", ALL),
    (1107, "auth_role_list", ALL),
    (1200, "auth_role_add", ALL),
    (1201, "auth_role_delete", ALL),
    (1202, "auth_role_get", ALL),
    (1203, "auth_role_grant_permission", ALL),
    (1204, "auth_role_revoke_permission", ALL),
    (1300, "cluster_version_set", 5..=7),
    (1301, "cluster_member_attr_set", 5..=7),
    (1302, "downgrade_info_set", 5..=7),
    (9900, "downgrade_version_test", 6..=7),
];

const OTHER_ENTRIES: [(&str, Minors); 13] = [
    ("empty", ALL),
    ("v2 PUT", 3..=5),
    ("v2 POST", 3..=5),
    ("v2 DELETE", 3..=5),
    ("v2 QGET", 3..=5),
    ("v2 SYNC", 3..=5),
    ("v2 PUT of attributes", 3..=5),
    ("v2 PUT of the version", 3..=5),
    ("AddNode", ALL),
    ("RemoveNode", ALL),
    ("UpdateNode", ALL),
    ("AddLearnerNode", 4..=7),
    ("promotion", 4..=7),
];

/// Buckets with records, and the keys of those that have fixed ones.
const RECORDS: [(&str, Minors); 17] = [
    ("alarm", ALL),
    ("auth authEnabled", ALL),
    ("auth authRevision", ALL),
    ("authRoles", ALL),
    ("authUsers", ALL),
    ("cluster clusterVersion", ALL),
    ("cluster downgrade", 5..=7),
    ("key", ALL),
    ("lease", ALL),
    ("members", ALL),
    ("members_removed", ALL),
    ("meta confState", 5..=7),
    ("meta consistent_index", ALL),
    ("meta finishedCompactRev", ALL),
    ("meta scheduledCompactRev", ALL),
    ("meta storageVersion", 6..=7),
    ("meta term", 5..=7),
];

/// What the v2 tree of a `.snap` file says of the members, by its text there.
const MEMBER_RECORDS: [(&str, Minors); 5] = [
    ("/raftAttributes\"", ALL),
    ("/attributes\"", ALL),
    (r#"\"isLearner\":true"#, 4..=7),
    ("\"/0/removed_members/", ALL),
    ("\"/0/version\"", ALL),
];

pub(super) type Kinds = BTreeSet<String>;

/// What a member of this release can have.
pub(super) fn defined(minor: u32) -> Kinds {
    let requests = REQUESTS.map(|(_, name, minors)| (name, minors));
    let entries = || requests.iter().chain(&OTHER_ENTRIES);
    let mut kinds = Kinds::new();
    for (side, listed) in [
        ("before", Vec::from_iter(entries())),
        ("after", Vec::from_iter(entries())),
        ("database", Vec::from_iter(&RECORDS)),
        ("snap", Vec::from_iter(&MEMBER_RECORDS)),
    ] {
        let known = listed.into_iter().filter(|(_, minors)| minors.contains(&minor));
        kinds.extend(known.map(|(name, _)| format!("{side}: {name}")));
    }
    kinds
}

/// What a stopped member has. Fails on anything that no release is known to have.
pub(super) fn found(data: &Path) -> Kinds {
    let wal = GoWal::read(data);
    let side = |entry: &Entry| if entry.index <= wal.snapshot { "before" } else { "after" };
    let mut kinds =
        Kinds::from_iter(wal.entries.iter().map(|it| format!("{}: {}", side(it), kind_of(it))));
    let path = database(data);
    let contents = Contents::read(File::open(&path).unwrap(), &path, false).unwrap();
    for bucket in contents.bolt().buckets() {
        let (name, pairs) = bucket.unwrap();
        let name = name.escape_ascii().to_string();
        let has_fixed_keys = ["auth", "cluster", "meta"].contains(&&*name);
        kinds.extend(pairs.map(|pair| match pair.unwrap().0 {
            key if has_fixed_keys => format!("database: {name} {}", key.escape_ascii()),
            _ => format!("database: {name}"),
        }));
    }
    let tree = files(data, "snap").pop().map(|path| fs::read(path).unwrap()).unwrap_or_default();
    let tree = String::from_utf8_lossy(&tree);
    let records = MEMBER_RECORDS.iter().filter(|(text, _)| tree.contains(text));
    kinds.extend(records.map(|(text, _)| format!("snap: {text}")));
    let unknown = &kinds - &ALL.flat_map(defined).collect();
    assert!(unknown.is_empty(), "etcd has written what the lists lack: {unknown:?}");
    kinds
}

#[derive(Message)]
struct ConfChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(string, tag = "4")]
    context: String,
}

/// `etcdserverpb.Request`.
#[derive(Message)]
pub(super) struct V2Request {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(string, tag = "2")]
    pub(super) method: String,
    #[prost(string, tag = "3")]
    pub(super) path: String,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) value: Vec<u8>,
}

fn kind_of(entry: &Entry) -> String {
    let mut data = &*entry.data;
    if entry.kind == 1 {
        let ConfChange { kind, context } = ConfChange::decode(data).unwrap();
        let names = ["AddNode", "RemoveNode", "UpdateNode", "AddLearnerNode"];
        let is_promotion = context.contains(r#""isPromote":true"#);
        return if is_promotion { "promotion" } else { names[usize::try_from(kind).unwrap()] }
            .into();
    }
    assert_eq!(entry.kind, 0, "the type of entry {}", entry.index);
    let is_method = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_uppercase());
    if let Some(request) = V2Request::decode(data).ok().filter(|it| is_method(&it.method)) {
        let object = match &*request.path {
            "/0/version" => " of the version",
            path if path.starts_with("/0/members/") => " of attributes",
            _ => "",
        };
        return format!("v2 {}{object}", request.method);
    }
    while !data.is_empty() {
        let (tag, wire) = decode_key(&mut data).unwrap();
        if tag != 1 && tag != 100 {
            let known = REQUESTS.iter().find(|(known, ..)| *known == tag);
            return known.map_or_else(|| format!("field {tag}"), |(_, name, _)| (*name).to_owned());
        }
        skip_field(wire, tag, &mut data, DecodeContext::default()).unwrap();
    }
    "empty".to_owned()
}
