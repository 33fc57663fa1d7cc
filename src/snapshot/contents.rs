//! Reads the buckets of an etcd database in bbolt format: a snapshot file or a member's `snap/db`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use crate::Attachments;
use crate::error::SnapshotError;
use crate::schema::{LIMITS, V2_TRIMMED};
use etcd_base::types::go_formats::nil_as_empty;
use etcd_base::types::hash::Sha256;
use etcd_base::types::ids::MemberId;
use etcd_base::types::revision::Revision;
use etcd_consensus::Member;
use etcd_proto::authpb::{Role, User};
use etcd_proto::etcdserverpb::{AlarmMember, AlarmType};
use etcd_proto::internal::AllLimits;
use etcd_proto::load::Limit;
use etcd_state::lease::Lease;
use etcd_storage::bbolt::read::{Bolt, Pairs};
use etcd_storage::read_at::ReadAt;

/// A bbolt file's length is a multiple of this; a snapshot's is 32 bytes more, for the SHA-256.
const PAGE: u64 = 512;
/// Read size for computing the SHA-256.
const CHUNK: usize = 1 << 20;

/// An open etcd database in bbolt format. Clones share the file.
#[derive(Clone, Debug)]
pub struct Contents {
    bolt: Bolt,
    file: Arc<dyn ReadAt>,
    path: PathBuf,
    /// The offset of the SHA-256, if the file is a snapshot.
    hash_offset: Option<u64>,
}

/// A row of the bucket `members`.
#[derive(Debug, Deserialize)]
struct MemberRow {
    id: u64,
    #[serde(default, rename = "peerURLs", deserialize_with = "nil_as_empty")]
    peer_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
    #[serde(default)]
    name: String,
    #[serde(default, rename = "clientURLs", deserialize_with = "nil_as_empty")]
    client_urls: Vec<String>,
}

impl Contents {
    /// Opens a database; `path` is used in error messages. With `check_hash` it must be a snapshot
    /// with a matching SHA-256.
    pub fn read(file: impl ReadAt, path: &Path, check_hash: bool) -> Result<Self, SnapshotError> {
        let io_error = |what| SnapshotError::io(what, path);
        let size = file.size().map_err(io_error("open"))?;
        let hash_bytes = Sha256::BYTES as u64;
        let has_hash = size % PAGE == hash_bytes;
        let length = if has_hash { size - hash_bytes } else { size };
        let file = Arc::new(file);
        // Parse before checking the SHA-256, so that a non-bbolt file is reported as such.
        let bolt = Bolt::open(Arc::clone(&file), length, path)?;
        if check_hash {
            if !has_hash {
                return Err(SnapshotError::NoHash);
            }
            compare_hash(&file, length, &io_error("read"))?;
        }
        Ok(Self { bolt, file, path: path.to_owned(), hash_offset: has_hash.then_some(length) })
    }

    /// What the member has attached to this snapshot. A member's `snap/db` has nothing, although it
    /// may still end in the pages of the snapshot that it was restored from.
    pub fn attachments(&self) -> Result<Attachments, SnapshotError> {
        let Some(end) = self.hash_offset else { return Ok(Attachments::default()) };
        Attachments::read(&*self.file, self.bolt.bytes()..end).map_err(|error| {
            SnapshotError::File {
                path: self.path.clone(),
                why: format!(
                    "the CA certificates and certificate policy attached to the snapshot cannot be \
                 read: {error}"
                ),
            }
        })
    }

    pub fn bolt(&self) -> &Bolt {
        &self.bolt
    }

    /// The revision records of the bucket `key`, oldest first.
    pub fn records(&self) -> Result<Pairs, SnapshotError> {
        Ok(self.bolt.bucket(b"key")?)
    }

    /// The revision that a restore begins with. Reads all records.
    pub fn revision(&self) -> Result<i64, SnapshotError> {
        let mut newest = self.compactions()?.0.max(1);
        for pair in self.records()? {
            let key = pair?.0;
            let (at, _) =
                Revision::from_bytes(&key).ok_or_else(|| entry("key", &key, "no revision"))?;
            newest = newest.max(at.main);
        }
        Ok(newest)
    }

    /// Fails unless the file has etcd's buckets `key` and `meta`.
    pub fn check_is_etcds(&self, path: &Path) -> Result<(), SnapshotError> {
        for bucket in ["key", "meta"] {
            let found = self
                .bolt
                .buckets()
                .find(|one| one.as_ref().map_or(true, |(name, _)| name == bucket.as_bytes()));
            if found.transpose()?.is_none() {
                return Err(SnapshotError::NotEtcd { path: path.to_path_buf(), bucket });
            }
        }
        Ok(())
    }

    /// Finds a key by scanning its bucket, which must be small.
    fn get(&self, bucket: &str, key: &[u8]) -> Result<Option<Bytes>, SnapshotError> {
        for pair in self.bolt.bucket(bucket.as_bytes())? {
            let (found, value) = pair?;
            if found == key {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Reads a big-endian `u64` from a bucket; zero if the key is missing.
    fn number(&self, bucket: &'static str, key: &str) -> Result<u64, SnapshotError> {
        let Some(value) = self.get(bucket, key.as_bytes())? else { return Ok(0) };
        let number = <[u8; 8]>::try_from(&*value).map(u64::from_be_bytes);
        number.map_err(|_| entry(bucket, key.as_bytes(), "not a number"))
    }

    /// Term and index of the last log entry applied to the database.
    pub fn applied(&self) -> Result<(u64, u64), SnapshotError> {
        Ok((self.number("meta", "term")?, self.number("meta", "consistent_index")?))
    }

    /// The scheduled and the finished compaction revision; -1 for none.
    pub fn compactions(&self) -> Result<(i64, i64), SnapshotError> {
        let mark = |key: &str| -> Result<i64, SnapshotError> {
            let Some(value) = self.get("meta", key.as_bytes())? else { return Ok(-1) };
            let at = Revision::from_bytes(&value);
            at.map(|(at, _)| at.main).ok_or_else(|| entry("meta", key.as_bytes(), "no revision"))
        };
        let finished = mark("finishedCompactRev")?;
        Ok((mark("scheduledCompactRev")?.max(finished), finished))
    }

    /// The revision up to which the history of API version 2 was trimmed, zero for none.
    pub fn v2_trimmed(&self) -> Result<i64, SnapshotError> {
        self.number("meta", V2_TRIMMED).map(u64::cast_signed)
    }

    pub fn limits(&self) -> Result<Vec<Limit>, SnapshotError> {
        let all = AllLimits::decode(self.get("meta", LIMITS.as_bytes())?.unwrap_or_default());
        Ok(all.map_err(|error| entry("meta", LIMITS.as_bytes(), &error.to_string()))?.limits)
    }

    /// The database's storage version; etcd 3.5 writes none.
    pub fn storage_version(&self) -> Result<Option<String>, SnapshotError> {
        let version = self.get("meta", b"storageVersion")?;
        Ok(version.map(|text| String::from_utf8_lossy(&text).into_owned()))
    }

    fn all<T>(
        &self,
        bucket: &'static str,
        read: impl Fn(&[u8], Bytes) -> Result<T, String>,
    ) -> Result<Vec<T>, SnapshotError> {
        let pairs = self.bolt.bucket(bucket.as_bytes())?;
        let read = pairs.map(|pair| {
            let (key, value) = pair?;
            read(&key, value).map_err(|why| entry(bucket, &key, &why))
        });
        read.collect()
    }

    pub fn leases(&self) -> Result<Vec<Lease>, SnapshotError> {
        // etcd's `leasepb.Lease` has the same fields as ours.
        self.all("lease", |_, value| Lease::decode(value).map_err(|error| error.to_string()))
    }

    /// The active alarms, as member ID and type.
    pub fn alarms(&self) -> Result<Vec<(u64, AlarmType)>, SnapshotError> {
        let alarms = self.all("alarm", |key, _| {
            let alarm = AlarmMember::decode(key).map_err(|error| error.to_string())?;
            Ok((alarm.member_id, alarm.alarm()))
        })?;
        Ok(alarms.into_iter().filter(|(_, kind)| *kind != AlarmType::None).collect())
    }

    pub fn users_and_roles(&self) -> Result<(Vec<User>, Vec<Role>), SnapshotError> {
        let users =
            self.all("authUsers", |_, value| User::decode(value).map_err(|e| e.to_string()))?;
        let roles =
            self.all("authRoles", |_, value| Role::decode(value).map_err(|e| e.to_string()))?;
        Ok((users, roles))
    }

    /// Whether authentication is enabled, and the auth revision.
    pub fn auth_state(&self) -> Result<(bool, u64), SnapshotError> {
        let enabled = self.get("auth", b"authEnabled")?;
        Ok((enabled.is_some_and(|value| *value == [1]), self.number("auth", "authRevision")?))
    }

    /// The rows of the bucket `members`. Before 3.5.20 etcd does not keep them up to date.
    pub fn members(&self) -> Result<Vec<Member>, SnapshotError> {
        self.all("members", |_, value| {
            let row: MemberRow =
                serde_json::from_slice(&value).map_err(|error| error.to_string())?;
            let MemberRow { id, peer_urls, is_learner, name, .. } = row;
            Ok(Member { id: MemberId(id), name, peer_urls, is_learner })
        })
    }

    /// The members that have client URLs in the bucket `members`.
    pub fn published_members(&self) -> Result<Vec<MemberId>, SnapshotError> {
        let rows: Vec<MemberRow> = self.all("members", |_, value| {
            serde_json::from_slice(&value).map_err(|error| error.to_string())
        })?;
        let has_urls = |row: &MemberRow| !row.client_urls.is_empty();
        Ok(rows.into_iter().filter(has_urls).map(|row| MemberId(row.id)).collect())
    }

    /// The IDs in the bucket `members_removed`.
    pub fn removed_members(&self) -> Result<Vec<MemberId>, SnapshotError> {
        self.all("members_removed", |key, _| {
            let text = String::from_utf8_lossy(key);
            u64::from_str_radix(&text, 16).map(MemberId).map_err(|error| error.to_string())
        })
    }
}

pub(crate) fn entry(bucket: &'static str, key: &[u8], why: &str) -> SnapshotError {
    let key = key.escape_ascii().to_string();
    SnapshotError::Entry { bucket, key, why: why.to_owned() }
}

/// Verifies the SHA-256 that follows the first `length` bytes of a snapshot.
fn compare_hash(
    file: &impl ReadAt,
    length: u64,
    io_error: &impl Fn(std::io::Error) -> SnapshotError,
) -> Result<(), SnapshotError> {
    let mut sum = Sha256::new();
    let mut chunk = vec![0; CHUNK];
    let mut left = length;
    while left > 0 {
        let count = usize::try_from(left).unwrap_or(CHUNK).min(CHUNK);
        let target = chunk.get_mut(..count).unwrap_or_default();
        file.fill_at(target, length - left).map_err(io_error)?;
        sum.update(target);
        left -= count as u64;
    }
    let mut expected = [0; Sha256::BYTES];
    file.fill_at(&mut expected, length).map_err(io_error)?;
    let got = sum.finish();
    if got == expected { Ok(()) } else { Err(SnapshotError::Hash { expected, got }) }
}

/// The path of the database in a Go etcd's data directory.
pub fn database(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap/db")
}
