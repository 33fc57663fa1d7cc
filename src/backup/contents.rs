//! What a database of etcd holds: a snapshot file, or the file of a member.

use std::fs::File;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use super::error::BackupError;
use super::schema::V2_TRIMMED;
use crate::consensus::Member;
use crate::proto::authpb::{Role, User};
use crate::proto::etcdserverpb::{AlarmMember, AlarmType};
use crate::state::lease::Lease;
use crate::storage::bbolt::read::{Bolt, Pairs};
use crate::transport::Sha256;
use crate::types::ids::MemberId;
use crate::types::revision::Revision;

/// A file of whole pages has a length that this divides; a snapshot has a hash behind them.
const PAGE: u64 = 512;
/// Bytes read at a time for the hash.
const PIECE: usize = 1 << 20;

/// An open database of etcd. Clones share it.
#[derive(Clone, Debug)]
pub struct Contents {
    bolt: Bolt,
}

/// A row of the bucket `members`.
#[derive(Debug, Deserialize)]
struct MemberRow {
    id: u64,
    #[serde(default, rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
    #[serde(default)]
    name: String,
}

impl Contents {
    /// Opens a file. With `check_hash` it must be a snapshot that is as it was saved.
    ///
    /// # Errors
    /// It cannot be read, its hash is missing or wrong, or it is no bbolt file.
    pub fn open(path: &Path, check_hash: bool) -> Result<Self, BackupError> {
        let fault = |what| {
            let path = path.to_path_buf();
            move |source| BackupError::Open { what, path: path.clone(), source }
        };
        Self::read(File::open(path).map_err(fault("open"))?, path, check_hash)
    }

    /// As [`Self::open`], of a file that is open; `path` is what errors call it.
    ///
    /// # Errors
    /// The same.
    pub fn read(file: File, path: &Path, check_hash: bool) -> Result<Self, BackupError> {
        let fault = |what| {
            let path = path.to_path_buf();
            move |source| BackupError::Open { what, path: path.clone(), source }
        };
        let found = file.metadata().map_err(fault("stat"))?;
        if found.is_dir() {
            return Err(fault("open")(std::io::ErrorKind::IsADirectory.into()));
        }
        let hash_bytes = Sha256::BYTES as u64;
        let has_hash = found.len() % PAGE == hash_bytes;
        let length = if has_hash { found.len() - hash_bytes } else { found.len() };
        // Of another program's file that is said, not that it lacks a hash.
        let bolt = Bolt::open(file.try_clone().map_err(fault("open"))?, length, path)?;
        if check_hash {
            if !has_hash {
                return Err(BackupError::NoHash);
            }
            compare_hash(file, length, &fault("read"))?;
        }
        Ok(Self { bolt })
    }

    /// The file itself.
    pub fn bolt(&self) -> &Bolt {
        &self.bolt
    }

    /// The history of the keys, oldest first.
    ///
    /// # Errors
    /// The pages that lead there are damaged.
    pub fn records(&self) -> Result<Pairs, BackupError> {
        Ok(self.bolt.bucket(b"key")?)
    }

    /// Whether it has the buckets of etcd.
    ///
    /// # Errors
    /// It lacks one, or is damaged.
    pub fn check_is_etcds(&self, path: &Path) -> Result<(), BackupError> {
        for bucket in ["key", "meta"] {
            let found = self
                .bolt
                .buckets()
                .find(|one| one.as_ref().map_or(true, |(name, _)| name == bucket.as_bytes()));
            if found.transpose()?.is_none() {
                return Err(BackupError::NotEtcd { path: path.to_path_buf(), bucket });
            }
        }
        Ok(())
    }

    /// What a bucket has under a key; a bucket of a few entries, all of which are read.
    fn get(&self, bucket: &str, key: &[u8]) -> Result<Option<Bytes>, BackupError> {
        for pair in self.bolt.bucket(bucket.as_bytes())? {
            let (found, value) = pair?;
            if found == key {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// A number that a bucket has under a key, zero if there is none.
    fn number(&self, bucket: &'static str, key: &str) -> Result<u64, BackupError> {
        let Some(value) = self.get(bucket, key.as_bytes())? else { return Ok(0) };
        let number = <[u8; 8]>::try_from(&*value).map(u64::from_be_bytes);
        number.map_err(|_| entry(bucket, key.as_bytes(), "not a number"))
    }

    /// Term and position of the newest entry that it reflects.
    ///
    /// # Errors
    /// It is damaged.
    pub fn applied(&self) -> Result<(u64, u64), BackupError> {
        Ok((self.number("meta", "term")?, self.number("meta", "consistent_index")?))
    }

    /// The newest accepted compaction, and the newest that was carried out; -1 for none.
    ///
    /// # Errors
    /// It is damaged.
    pub fn compactions(&self) -> Result<(i64, i64), BackupError> {
        let mark = |key: &str| -> Result<i64, BackupError> {
            let Some(value) = self.get("meta", key.as_bytes())? else { return Ok(-1) };
            let at = Revision::from_bytes(&value);
            at.map(|(at, _)| at.main).ok_or_else(|| entry("meta", key.as_bytes(), "no revision"))
        };
        let finished = mark("finishedCompactRev")?;
        Ok((mark("scheduledCompactRev")?.max(finished), finished))
    }

    /// The revision up to which the history of API version 2 was trimmed, zero for none.
    ///
    /// # Errors
    /// It is damaged.
    pub fn v2_trimmed(&self) -> Result<i64, BackupError> {
        self.number("meta", V2_TRIMMED).map(u64::cast_signed)
    }

    /// The version of its layout; etcd 3.5 writes none.
    ///
    /// # Errors
    /// It is damaged.
    pub fn storage_version(&self) -> Result<Option<String>, BackupError> {
        let version = self.get("meta", b"storageVersion")?;
        Ok(version.map(|text| String::from_utf8_lossy(&text).into_owned()))
    }

    fn all<T>(
        &self,
        bucket: &'static str,
        read: impl Fn(&[u8], Bytes) -> Result<T, String>,
    ) -> Result<Vec<T>, BackupError> {
        let pairs = self.bolt.bucket(bucket.as_bytes())?;
        let read = pairs.map(|pair| {
            let (key, value) = pair?;
            read(&key, value).map_err(|why| entry(bucket, &key, &why))
        });
        read.collect()
    }

    /// The leases.
    ///
    /// # Errors
    /// It is damaged.
    pub fn leases(&self) -> Result<Vec<Lease>, BackupError> {
        // etcd's lease has the fields of ours.
        self.all("lease", |_, value| Lease::decode(value).map_err(|error| error.to_string()))
    }

    /// The alarms: member and kind.
    ///
    /// # Errors
    /// It is damaged.
    pub fn alarms(&self) -> Result<Vec<(u64, AlarmType)>, BackupError> {
        let alarms = self.all("alarm", |key, _| {
            let alarm = AlarmMember::decode(key).map_err(|error| error.to_string())?;
            Ok((alarm.member_id, alarm.alarm()))
        })?;
        Ok(alarms.into_iter().filter(|(_, kind)| *kind != AlarmType::None).collect())
    }

    /// The users and the roles.
    ///
    /// # Errors
    /// It is damaged.
    pub fn users_and_roles(&self) -> Result<(Vec<User>, Vec<Role>), BackupError> {
        let users =
            self.all("authUsers", |_, value| User::decode(value).map_err(|e| e.to_string()))?;
        let roles =
            self.all("authRoles", |_, value| Role::decode(value).map_err(|e| e.to_string()))?;
        Ok((users, roles))
    }

    /// Whether authentication is enabled, and how many changes of users and roles there were.
    ///
    /// # Errors
    /// It is damaged.
    pub fn auth_state(&self) -> Result<(bool, u64), BackupError> {
        let enabled = self.get("auth", b"authEnabled")?;
        Ok((enabled.is_some_and(|value| *value == [1]), self.number("auth", "authRevision")?))
    }

    /// The members as they are written here; etcd before 3.5.20 does not write what changed later.
    ///
    /// # Errors
    /// It is damaged.
    pub fn members(&self) -> Result<Vec<Member>, BackupError> {
        self.all("members", |_, value| {
            let row: MemberRow =
                serde_json::from_slice(&value).map_err(|error| error.to_string())?;
            let MemberRow { id, peer_urls, is_learner, name } = row;
            Ok(Member { id: MemberId(id), name, peer_urls, is_learner })
        })
    }

    /// The members that were removed.
    ///
    /// # Errors
    /// It is damaged.
    pub fn removed_members(&self) -> Result<Vec<MemberId>, BackupError> {
        self.all("members_removed", |key, _| {
            let text = String::from_utf8_lossy(key);
            u64::from_str_radix(&text, 16).map(MemberId).map_err(|error| error.to_string())
        })
    }
}

fn entry(bucket: &'static str, key: &[u8], why: &str) -> BackupError {
    let key = key.escape_ascii().to_string();
    BackupError::Entry { bucket, key, why: why.to_owned() }
}

/// Whether the hash behind the first `length` bytes is theirs.
fn compare_hash(
    mut file: File,
    length: u64,
    fault: &impl Fn(std::io::Error) -> BackupError,
) -> Result<(), BackupError> {
    use std::io::{Read, Seek, SeekFrom};

    file.seek(SeekFrom::Start(0)).map_err(fault)?;
    let (mut sum, mut piece, mut left) = (Sha256::new(), vec![0; PIECE], length);
    while left > 0 {
        let most = usize::try_from(left).unwrap_or(PIECE).min(PIECE);
        let place = piece.get_mut(..most).unwrap_or_default();
        file.read_exact(place).map_err(fault)?;
        sum.update(place);
        left -= most as u64;
    }
    let mut expected = [0; Sha256::BYTES];
    file.read_exact(&mut expected).map_err(fault)?;
    let got = sum.finish();
    if got == expected { Ok(()) } else { Err(BackupError::Hash { expected, got }) }
}

/// The database inside a member's data directory.
pub fn database(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap/db")
}
