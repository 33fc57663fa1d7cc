//! Ends the watchers of a deleted user. A revoked permission ends none, as in etcd: scripts change a
//! role by revoking and then granting.

use super::event_source::Source;
use super::response;
use super::watcher_table::WatcherTable;

impl WatcherTable {
    /// Checks all watchers if users may have changed. Call this after reading revisions and before
    /// dispatching them, so that no watcher gets a write that followed the deletion.
    pub(super) fn cancel_forbidden(&mut self, source: &dyn Source) {
        if !self.auth_changes.has_changed().unwrap_or(false) {
            return;
        }
        self.auth_changes.borrow_and_update();
        let forbidden = self.watchers.values().filter(|watcher| {
            let user = self.streams.get(watcher.stream).and_then(|entry| entry.user.as_ref());
            user.is_some_and(|user| source.is_deleted(user))
        });
        let forbidden: Vec<_> = forbidden.map(|watcher| (watcher.stream, watcher.id)).collect();
        for (stream, id) in forbidden {
            self.cancel(stream, response::forbidden(source.revision(), id));
        }
    }

    /// Refuses a request whose user was deleted since the API checked it, and returns whether
    /// it did. [`Self::cancel_forbidden`] may have handled that deletion already.
    pub(super) fn refuse_forbidden(&self, stream: u32, source: &dyn Source) -> bool {
        let Some(entry) = self.streams.get(stream) else { return false };
        let is_forbidden = entry.user.as_ref().is_some_and(|user| source.is_deleted(user));
        if is_forbidden {
            let reason = response::PERMISSION_DENIED.to_owned();
            entry.send_queue.push_control(response::refused(source.revision(), reason));
        }
        is_forbidden
    }
}
