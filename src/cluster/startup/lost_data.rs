//! Remembers in an empty data directory that its member has lost data, so that the refusal holds at
//! a later start which reaches no other member.

use etcd_base::types::history::History;
use etcd_base::types::identity::Identity;
use etcd_lifecycle::HistoryRecord;
use etcd_storage::datadir::DataDir;
use etcd_storage::history_file::HistoryFile;

pub fn mark_lost(data_dir: &DataDir, identity: Identity) {
    let file = HistoryFile::of(data_dir.root());
    let stored = file.read().ok().flatten().filter(|record| record.identity == identity);
    let record = stored.unwrap_or_else(|| HistoryRecord::new(identity, History::Blank));
    if let Err(error) = file.write(&HistoryRecord { lost: true, ..record }) {
        tracing::warn!(%error, "failed to record that this member has lost data");
    }
}
