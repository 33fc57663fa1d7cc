//! Ends the watchers whose user may no longer read their range.

use super::event_source::Source;
use super::response;
use super::watcher::range_of;
use super::watcher_table::WatcherTable;
use etcd_proto::etcdserverpb::WatchCreateRequest;

impl WatcherTable {
    /// Checks all watchers if permissions have changed. Call this after reading revisions and before
    /// dispatching them, so that no watcher gets a write that followed its revocation.
    pub(super) fn cancel_forbidden(&mut self, source: &dyn Source) {
        if !self.auth_changes.has_changed().unwrap_or(false) {
            return;
        }
        self.auth_changes.borrow_and_update();
        let forbidden = self.watchers.values().filter(|watcher| {
            let user = self.streams.get(watcher.stream).and_then(|entry| entry.user.as_ref());
            user.is_some_and(|user| !source.may_read(user, &watcher.range))
        });
        let forbidden: Vec<_> = forbidden.map(|watcher| (watcher.stream, watcher.id)).collect();
        for (stream, id) in forbidden {
            self.cancel(stream, response::forbidden(source.revision(), id));
        }
    }

    /// Refuses a request whose permission was revoked since the API checked it, and returns whether
    /// it did. [`Self::cancel_forbidden`] may have handled that revocation already.
    pub(super) fn refuse_forbidden(
        &self,
        stream: u32,
        request: &WatchCreateRequest,
        source: &dyn Source,
    ) -> bool {
        let Some(entry) = self.streams.get(stream) else { return false };
        let Some(user) = &entry.user else { return false };
        let is_forbidden = range_of(request).is_some_and(|range| !source.may_read(user, &range));
        if is_forbidden {
            let reason = response::PERMISSION_DENIED.to_owned();
            entry.send_queue.push_control(response::refused(source.revision(), reason));
        }
        is_forbidden
    }
}
