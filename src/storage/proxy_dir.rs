//! The data directory of a v2 proxy. It holds the members' peer URLs in `proxy/cluster`, in the Go
//! etcd's format.

use std::io::Read;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::datadir::{Lock, PROXY, claim, create_private, discard_first_start};
use super::error::StorageError;
use super::format;
use etcd_base::files;
use etcd_base::types::go_formats::nil_as_empty;

/// Size limit for reading `proxy/cluster`; enough for thousands of members.
const MAX_BYTES: u64 = 1 << 20;

/// A proxy's data directory, locked until this value is dropped.
#[derive(Debug)]
pub struct ProxyDir {
    file: PathBuf,
    _lock: Lock,
}

#[derive(Deserialize, Serialize)]
struct Cluster {
    #[serde(rename = "PeerURLs", deserialize_with = "nil_as_empty")]
    peer_urls: Vec<String>,
}

/// The file whose existence marks a directory as a proxy's.
pub(super) fn file(root: &Path) -> PathBuf {
    root.join(PROXY).join("cluster")
}

impl ProxyDir {
    /// Opens or creates a proxy's data directory. Removes the remains of a first start that failed
    /// to join a cluster as a member.
    pub fn open(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let lock = claim(root, "data-dir")?;
        discard_first_start(root, wal_dir)?;
        create_private(&root.join(PROXY))?;
        Ok(Self { file: file(root), _lock: lock })
    }

    /// The path of `proxy/cluster`, whose existence marks the directory as a proxy's.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// The members' last known peer URLs; empty if the file is missing or unreadable.
    pub fn peer_urls(&self) -> Vec<String> {
        let mut text = Vec::new();
        let read =
            files::open(&self.file).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut text));
        match read.map(|_| serde_json::from_slice::<Cluster>(&text)) {
            Ok(Ok(cluster)) => cluster.peer_urls,
            Ok(Err(error)) => {
                tracing::warn!(
                    path = %self.file.display(),
                    %error,
                    "cannot read the proxy's cluster file; using the flags to find the members"
                );
                Vec::new()
            }
            // The file of stored peer URLs does not exist before the proxy's first start.
            Err(_) => Vec::new(),
        }
    }

    /// Atomically replaces the stored peer URLs.
    pub fn remember(&self, peer_urls: &[String]) -> Result<(), StorageError> {
        // Serializing a list of strings cannot fail.
        let cluster = Cluster { peer_urls: peer_urls.to_vec() };
        let text = serde_json::to_vec(&cluster).unwrap_or_default();
        format::write_atomically(&self.file, &text)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::datadir::{DataDir, MEMBER, inspect};
    use etcd_lifecycle::Contents;

    #[test]
    fn the_members_are_remembered_in_etcds_form() {
        let home = tempfile::tempdir().unwrap();
        let urls = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];
        // Leave behind the files of a member that was refused at its first start.
        drop(DataDir::open(home.path(), None).unwrap());
        assert!(matches!(inspect(home.path(), None), Ok(Contents::Empty(_))));
        let dir = ProxyDir::open(home.path(), None).unwrap();
        assert!(matches!(ProxyDir::open(home.path(), None), Err(StorageError::Locked { .. })));
        assert!(dir.peer_urls().is_empty() && !home.path().join(MEMBER).exists());
        dir.remember(&urls).unwrap();
        let text = fs::read_to_string(dir.file()).unwrap();
        assert_eq!(text, r#"{"PeerURLs":["http://a:1","http://b:1"]}"#);
        assert_eq!(dir.peer_urls(), urls);
        assert_eq!(inspect(home.path(), None).unwrap(), Contents::Proxy);
        for damaged in ["", "{}", r#"{"PeerURLs":3}"#, "\0\0"] {
            fs::write(dir.file(), damaged).unwrap();
            assert!(dir.peer_urls().is_empty(), "{damaged:?}");
        }
    }

    #[test]
    fn the_log_of_a_running_member_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let [refused, running, wal] =
            ["refused", "running", "wal"].map(|name| home.path().join(name));
        drop(DataDir::open(&refused, Some(&wal)).unwrap());
        let _running = DataDir::open(&running, Some(&wal)).unwrap();
        let segment = wal.join("0000000000000001.wal");
        fs::write(&segment, "x").unwrap();
        let opened = ProxyDir::open(&refused, Some(&wal));
        assert!(matches!(opened, Err(StorageError::Locked { .. })) && segment.exists());
    }

    #[test]
    fn a_store_of_the_go_etcd_is_kept() {
        let home = tempfile::tempdir().unwrap();
        drop(DataDir::open(home.path(), None).unwrap());
        let store = home.path().join(MEMBER).join("snap/db");
        fs::create_dir_all(store.parent().unwrap()).unwrap();
        fs::write(&store, "x").unwrap();
        assert!(matches!(inspect(home.path(), None), Err(StorageError::Foreign { .. })));
        let opened = ProxyDir::open(home.path(), None);
        assert!(matches!(opened, Err(StorageError::Foreign { .. })) && store.exists());
    }

    #[test]
    fn a_member_stays_one() {
        let home = tempfile::tempdir().unwrap();
        DataDir::open(home.path(), None).unwrap().mark_started(b"member=1 cluster=2").unwrap();
        fs::create_dir(home.path().join(PROXY)).unwrap();
        fs::write(file(home.path()), "{}").unwrap();
        assert!(matches!(inspect(home.path(), None), Ok(Contents::Member(_))));
    }
}
