//! Tracks how far the Raft log is synced to disk.

use std::io;
use std::sync::Arc;

use tokio::sync::watch;

/// The synced end of the Raft log. Clones share it.
#[derive(Clone)]
pub(crate) struct OnDisk {
    /// The index after the last synced entry; `None` once the WAL has failed.
    end: Arc<watch::Sender<Option<u64>>>,
}

impl OnDisk {
    /// Creates a tracker for which all Raft log entries before index `end` are synced to disk.
    pub(super) fn before(end: u64) -> Self {
        Self { end: Arc::new(watch::Sender::new(Some(end))) }
    }

    /// Records the result of syncing the entries before `end`. Must be called in write order.
    pub(super) fn written(&self, end: u64, result: &io::Result<()>) {
        self.end.send_replace(result.is_ok().then_some(end));
    }

    /// Records that the Raft log entries from index `end` on were truncated.
    pub(super) fn truncated(&self, end: u64) {
        self.end.send_modify(|known| *known = known.map(|known| known.min(end)));
    }

    /// Waits until the entry at `index` is synced. Fails if the WAL has failed.
    pub(crate) async fn holds(&self, index: u64) -> io::Result<()> {
        let reached = |end: &Option<u64>| end.is_none_or(|end| end > index);
        let mut end = self.end.subscribe();
        match end.wait_for(reached).await.as_deref() {
            Ok(Some(_)) => Ok(()),
            Ok(None) | Err(_) => Err(io::Error::other("the Raft log has failed")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn an_entry_is_there_when_it_was_written_and_not_removed() {
        let on_disk = OnDisk::before(5);
        on_disk.holds(4).await.unwrap();
        let mut waits = pin!(on_disk.holds(5));
        assert!(poll!(&mut waits).is_pending());
        on_disk.written(7, &Ok(()));
        waits.await.unwrap();
        on_disk.truncated(6);
        on_disk.holds(5).await.unwrap();
        assert!(poll!(pin!(on_disk.holds(6))).is_pending());
        on_disk.truncated(9);
        assert!(poll!(pin!(on_disk.holds(6))).is_pending());
    }

    #[tokio::test]
    async fn nobody_waits_for_a_log_that_has_failed() {
        let on_disk = OnDisk::before(5);
        on_disk.written(7, &Err(io::Error::other("disk")));
        on_disk.holds(4).await.unwrap_err();
        on_disk.truncated(3);
        on_disk.holds(9).await.unwrap_err();
    }
}
