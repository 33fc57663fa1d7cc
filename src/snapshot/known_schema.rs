//! Refuses a database with buckets or keys that a conversion would silently drop.

use prost::Message;

use crate::contents::Contents;
use crate::error::SnapshotError;
use etcd_base::types::version::Minor;
use etcd_proto::etcdserverpb::{AlarmMember, AlarmType};

/// The newest storage version that this release can import.
const MAX_STORAGE_VERSION: &str = "3.7";

/// etcd's buckets, with the key names of those that have a fixed set.
const BUCKETS: [(&str, &[&str]); 10] = [
    ("alarm", &[]),
    ("auth", &["authEnabled", "authRevision"]),
    ("authRoles", &[]),
    ("authUsers", &[]),
    ("cluster", &["clusterVersion", "downgrade"]),
    ("key", &[]),
    ("lease", &[]),
    ("members", &[]),
    ("members_removed", &[]),
    (
        "meta",
        &[
            "confState",
            "consistent_index",
            "finishedCompactRev",
            "limits",
            "scheduledCompactRev",
            "storageVersion",
            "term",
            "v2TrimmedRev",
        ],
    ),
];

pub fn check(contents: &Contents) -> Result<(), SnapshotError> {
    let unknown = |what: String| Err(SnapshotError::Unknown { what });
    if let Some(version) = contents.storage_version()?
        && Minor::read(&version).is_none_or(|it| Some(it) > Minor::read(MAX_STORAGE_VERSION))
    {
        return unknown(format!("the database has storage version {version:?}"));
    }
    for bucket in contents.bolt().buckets() {
        let (name, mut pairs) = bucket?;
        let Some((name, keys)) = BUCKETS.iter().find(|(known, _)| name == known.as_bytes()) else {
            if pairs.next().is_some() {
                return unknown(format!("the database has a bucket \"{}\"", name.escape_ascii()));
            }
            continue;
        };
        if keys.is_empty() && *name != "alarm" {
            continue;
        }
        for pair in pairs {
            let (key, _) = pair?;
            let is_known = match *name {
                "alarm" => is_known_alarm(&key),
                _ => keys.iter().any(|known| key == known.as_bytes()),
            };
            if !is_known {
                return unknown(format!(
                    "the bucket {name:?} has a key \"{}\"",
                    key.escape_ascii()
                ));
            }
        }
    }
    Ok(())
}

fn is_known_alarm(key: &[u8]) -> bool {
    AlarmMember::decode(key).is_ok_and(|it| AlarmType::try_from(it.alarm).is_ok())
}
