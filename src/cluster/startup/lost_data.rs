//! Remembers in an empty data directory that its member has lost data, so that the refusal holds at
//! a later start which reaches no other member.

use std::path::Path;

use etcd_base::files::{Reading, pinned};
use etcd_base::types::identity::Identity;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_lifecycle::HistoryRecord;
use etcd_lifecycle::history::History;
use etcd_storage::StorageError;
use etcd_storage::datadir::{DataDir, as_owner};
use etcd_storage::encryption::MasterKeys;
use etcd_storage::history_file::HistoryFile;

/// `peer_urls` are those of the members that have the data, if this start has found them out.
pub fn mark_lost(data_dir: &DataDir, identity: Identity, peer_urls: Option<Vec<String>>) {
    let file = HistoryFile::of(data_dir.root());
    let stored = file.read().ok().flatten().filter(|record| record.identity == identity);
    let mut record = stored.unwrap_or_else(|| HistoryRecord::new(identity, History::Blank));
    if let Some(peer_urls) = peer_urls {
        record.departure.peer_urls = peer_urls;
    }
    if let Err(error) = file.write(&HistoryRecord { lost: true, ..record }) {
        tracing::warn!(%error, "failed to record that this member has lost data");
    }
}

/// Lets a member whose store was set aside find its cluster at `contact`, instead of bootstrapping
/// one by its `--initial-cluster`.
pub fn remember_contact(
    config: &Config,
    former: Identity,
    contact: &Url,
) -> Result<(), StorageError> {
    let root = pinned(&config.member.data_dir);
    // Nothing is written to the WAL directory, which may have another owner.
    let _owner = as_owner(root, None, Reading::All)?;
    // This is an unfinished first start, which the member begins anew with its own master key.
    let _begun = DataDir::open_without_log(root, None, &MasterKeys::default())?;
    let mut record = HistoryRecord { lost: true, ..HistoryRecord::new(former, History::Blank) };
    record.departure.peer_urls = vec![contact.to_string()];
    HistoryFile::of(root).write(&record)
}

/// The peer URLs that a refused or replaced directory remembers.
pub(super) fn former_peers(data_dir: &Path) -> Vec<String> {
    let record = HistoryFile::of(data_dir).verified().ok().flatten().filter(|record| record.lost);
    record.map(|record| record.departure.peer_urls).unwrap_or_default()
}
