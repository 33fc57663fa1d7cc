//! The settings that an archive keeps for all its agents and commands, so that a forgotten flag
//! exposes and deletes nothing.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::folder::Listing;
use super::moment::display_length;
use super::names::{SETTINGS, Time};
use super::retention::Retention;
use super::store::Store;
use super::{ArchiveError, catalog};
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_snapshot::encryption::Recipients;

const DAY: u64 = 86_400;
const DEFAULT_KEEP_FOR: u64 = 7 * DAY;
const DEFAULT_KEEP_SNAPSHOTS: usize = 2;
/// Stands for the fingerprints of the members' backup keys, which change without an operator.
const MEMBER_KEYS: &str = "members";

/// The retention flags that were given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    pub age: Option<Duration>,
    pub count: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub encrypted: bool,
    /// Fingerprints of the public keys; empty if the archive is of format 1. The keys themselves
    /// are not stored: whoever may write to the store could replace them, and they salt the digests
    /// in the names of segments.
    keys: Vec<String>,
    /// Fingerprints of the keys that were replaced or removed.
    former_keys: Vec<String>,
    pub keep_for_seconds: u64,
    pub keep_snapshots: usize,
    /// The ID of the archive's cluster, and since when it is that.
    pub cluster: Option<u64>,
    cluster_since: Time,
}

impl Settings {
    /// The stored settings, or else those that the archive's objects suggest.
    pub async fn read(store: &Store) -> Result<Self, ArchiveError> {
        store.check().await?;
        match Self::stored(store).await? {
            Some(stored) => Ok(stored),
            None => Self::infer(store).await,
        }
    }

    pub(super) async fn stored(store: &Store) -> Result<Option<Self>, ArchiveError> {
        store.get_json(SETTINGS).await.map_err(|error| match error {
            ArchiveError::Damaged { object, why } => {
                let why = format!(
                    "{why}; to replace the archive's damaged settings, run `etcdctl archive \
                     configure` with at least one setting, such as --keep-for"
                );
                ArchiveError::Damaged { object, why }
            }
            error => error,
        })
    }

    /// Settings under which nothing that the archive holds is lost or exposed.
    pub async fn infer(store: &Store) -> Result<Self, ArchiveError> {
        let ids = catalog::timelines(store).await?;
        let newest = catalog::active(store).await?.map(|(id, _)| id).or(ids.last().copied());
        let mut times = Vec::new();
        let mut encrypted = false;
        for id in ids {
            let snapshots = catalog::snapshots(store, id).await?;
            times.extend(snapshots.iter().map(|it| it.name.time));
            if Some(id) == newest {
                encrypted = snapshots.iter().any(|it| it.name.is_encrypted);
                if let Some(folder) = catalog::folders(store, id).await?.pop() {
                    let segments = Listing::read(store, id, folder).await?.segments();
                    encrypted |= segments.iter().any(|it| it.name.is_encrypted);
                }
            }
        }
        times.sort_unstable();
        // Pruning leaves one snapshot from before the oldest moment that is kept.
        let held = times.last().zip(times.get(1)).map(|(last, second)| last.since(*second));
        let held = held.unwrap_or_default().as_secs().next_multiple_of(DAY);
        Ok(Self {
            encrypted,
            keys: Vec::new(),
            former_keys: Vec::new(),
            keep_for_seconds: held.max(DEFAULT_KEEP_FOR),
            keep_snapshots: DEFAULT_KEEP_SNAPSHOTS,
            cluster: newest.map(|id| id.cluster),
            cluster_since: newest.map(|id| id.began).unwrap_or_default(),
        })
    }

    /// Stores the settings, unless the archive has them already.
    pub async fn write(&self, store: &Store) -> Result<(), ArchiveError> {
        let stored = catalog::unless_damaged(Self::stored(store).await, &mut Vec::new())?;
        if stored.as_ref() != Some(self) {
            store.upgrade().await?;
            let json = serde_json::to_vec(self).unwrap_or_default();
            store.put_as_owner(SETTINGS, json.into()).await?;
        }
        Ok(())
    }

    pub fn retention(&self) -> Retention {
        Retention { age: Duration::from_secs(self.keep_for_seconds), count: self.keep_snapshots }
    }

    pub fn set_retention(&mut self, keep: Keep) {
        let seconds = |age: Duration| age.as_secs() + u64::from(age.subsec_nanos() > 0);
        self.keep_for_seconds = keep.age.map_or(self.keep_for_seconds, seconds);
        self.keep_snapshots = keep.count.unwrap_or(self.keep_snapshots);
    }

    pub fn set_keys(&mut self, recipients: &Recipients) {
        let replaced = std::mem::replace(&mut self.keys, fingerprints(recipients));
        self.former_keys.extend(replaced);
        self.former_keys.retain(|key| !self.keys.contains(key));
        self.encrypted = !self.keys.is_empty();
    }

    /// Whether the archive is encrypted to the members' backup keys.
    pub(super) fn has_member_keys(&self) -> bool {
        self.keys == [MEMBER_KEYS]
    }

    /// Takes over the members' backup keys, unless an operator has chosen others.
    pub(super) fn admit_member_keys(&mut self) -> Result<(), ArchiveError> {
        if !self.keys.is_empty() && !self.has_member_keys() {
            return self.admit_keys(&Recipients::default());
        }
        self.keys = vec![MEMBER_KEYS.to_owned()];
        self.encrypted = true;
        Ok(())
    }

    /// Takes over an agent's keys if one of them is new to the archive. Fewer keys, or a former one,
    /// are what a forgotten flag or a forgotten machine looks like, and are refused.
    pub(super) fn admit_keys(&mut self, recipients: &Recipients) -> Result<(), ArchiveError> {
        let given = fingerprints(recipients);
        let has_former = given.iter().any(|key| self.former_keys.contains(key));
        let has_new = given.iter().any(|key| !self.keys.contains(key));
        if !self.encrypted || (has_new && !has_former) || (given == self.keys && !given.is_empty())
        {
            self.set_keys(recipients);
            return Ok(());
        }
        Err(ArchiveError::Mismatch(if given.is_empty() {
            "the archive is encrypted, and this agent has no --encrypt-to (ETCDCTL_ENCRYPT_TO in \
             /etc/etcd/archive.conf): give the agent the archive's public keys, or turn \
             encryption off with `etcdctl archive configure --no-encryption`"
                .to_owned()
        } else {
            format!(
                "--encrypt-to does not match the public keys that the archive is encrypted to: \
                 give this agent the archive's {} public keys, or change the keys with `etcdctl \
                 archive configure --encrypt-to`",
                self.keys.len()
            )
        }))
    }

    pub fn set_cluster(&mut self, id: u64) {
        if self.cluster.replace(id) != Some(id) {
            self.cluster_since = Time::now();
        }
    }

    /// Refuses another cluster than the archive's, unless our tools have restored it since. They
    /// give it a new ID, and the Unix time as its Raft term.
    pub(super) fn check_cluster(&self, header: &ResponseHeader) -> Result<(), ArchiveError> {
        let is_restored = header.raft_term >= (self.cluster_since.0 / 1000).cast_unsigned();
        match self.cluster.filter(|ours| *ours != header.cluster_id && !is_restored) {
            None => Ok(()),
            Some(ours) => Err(ArchiveError::Mismatch(format!(
                "the archive belongs to cluster {ours:x}, but the endpoints belong to cluster \
                 {other:x}: give each cluster an archive of its own; if the new cluster replaces \
                 the old cluster, run `etcdctl archive configure --cluster-id {other:x}`",
                other = header.cluster_id
            ))),
        }
    }
}

fn fingerprints(recipients: &Recipients) -> Vec<String> {
    let text = recipients.text();
    let keys = text.split(',').filter(|key| !key.is_empty());
    keys.map(|key| hex(&sha256(format!("etcd archive key {key}").as_bytes()))).collect()
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Retention { age, count } = self.retention();
        match (self.encrypted, self.keys.len()) {
            (false, _) => f.write_str("not encrypted")?,
            _ if self.has_member_keys() => f.write_str("encrypted with the master keys")?,
            (true, 0 | 1) => f.write_str("encrypted")?,
            (true, keys) => write!(f, "encrypted to {keys} keys")?,
        }
        write!(f, ", keeps {} and {count} snapshots", display_length(age))?;
        self.cluster.map_or(Ok(()), |id| write!(f, ", belongs to cluster {id:x}"))
    }
}
