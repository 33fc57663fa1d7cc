//! Remembers in an empty data directory that its member has lost data, so that the refusal holds at
//! a later start which reaches no other member.

use crate::config::Config;
use crate::storage::history_file::{HistoryFile, HistoryRecord};
use crate::types::history::History;
use crate::types::identity::Identity;

pub(super) fn mark(config: &Config, identity: Identity) {
    let record = HistoryRecord::new(identity, History::Blank);
    let mut record = stored(config, identity).unwrap_or(record);
    record.lost = true;
    if let Err(error) = HistoryFile::of(&config.member.data_dir).write(&record) {
        tracing::warn!(%error, "failed to record that this member has lost data");
    }
}

pub(super) fn is_marked(config: &Config, identity: Identity) -> bool {
    stored(config, identity).is_some_and(|record| record.lost)
}

/// An unreadable file is reported when Raft starts.
fn stored(config: &Config, identity: Identity) -> Option<HistoryRecord> {
    let record = HistoryFile::of(&config.member.data_dir).read().ok()?;
    record.filter(|record| record.identity() == Some(identity))
}
