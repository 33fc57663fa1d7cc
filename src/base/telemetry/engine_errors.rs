//! Counts the errors that fjall logs, by cause.
//!
//! When a background thread of fjall fails, callers only learn that the database is poisoned. Only
//! fjall's log line has the cause, which is needed to distinguish a full disk from a broken one.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use log::{Level, Record};

static NO_SPACE: AtomicU64 = AtomicU64::new(0);
static OTHER: AtomicU64 = AtomicU64::new(0);
static JOURNAL_SYNC: OnceLock<String> = OnceLock::new();

/// The errors that fjall has logged in this process, across all databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineErrors {
    /// Writes that failed with `ENOSPC` or `EDQUOT`.
    pub no_space: u64,
    /// fjall's errors other than a full disk, and its failed syncs whatever their cause.
    pub other: u64,
}

impl EngineErrors {
    pub fn now() -> Self {
        Self { no_space: NO_SPACE.load(Ordering::SeqCst), other: OTHER.load(Ordering::SeqCst) }
    }
}

/// Counts `record` if it is an error of fjall, which logs before it poisons the database.
pub(super) fn count(record: &Record<'_>) {
    if record.level() == Level::Error && record.target().starts_with("fjall") {
        let message = record.args().to_string();
        let counter = if is_no_space(&message) { &NO_SPACE } else { &OTHER };
        counter.fetch_add(1, Ordering::SeqCst);
        if message.starts_with("Failed to fsync journal") {
            JOURNAL_SYNC.get_or_init(|| message);
        }
    }
}

/// fjall's log message about a failed journal sync, from which there is no recovery.
pub fn failed_journal_sync() -> Option<&'static str> {
    JOURNAL_SYNC.get().map(String::as_str)
}

fn is_no_space(message: &str) -> bool {
    let kinds = ["kind: StorageFull", "kind: QuotaExceeded"];
    kinds.iter().any(|kind| message.contains(kind)) && !message.starts_with("Failed to fsync")
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_a_write_that_found_no_space_counts_as_a_full_disk() {
        let eio = 5;
        let enospc = 28;
        let edquot = 122;
        for (text, errno, expected) in [
            ("Worker #1 crashed", enospc, true),
            ("Worker #1 crashed", edquot, true),
            ("Worker #1 crashed", eio, false),
            ("Failed to fsync journal file at 0.jnl", enospc, false),
        ] {
            let error = io::Error::from_raw_os_error(errno);
            assert_eq!(is_no_space(&format!("{text}: Io({error:?})")), expected, "{text} {errno}");
        }
    }
}
