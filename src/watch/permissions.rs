//! Ends a watcher as soon as its user may no longer read its range.
//!
//! Each stream remembers the permissions that cover all of its watchers. A change to users or roles
//! therefore visits only the watchers of the users that it concerns.

use std::sync::Arc;

use super::event_source::Source;
use super::response;
use super::watcher_table::WatcherTable;
use etcd_base::types::range::UNBOUNDED;
use etcd_proto::etcdserverpb::WatchCreateRequest;
use etcd_state::auth::ReadAccess;
use etcd_state::lock_queue::bounds;

/// Whose permissions limit the watchers of a stream.
#[derive(Debug)]
pub(super) struct Grant {
    /// `None` for a client without a user, which may read only while authentication is disabled.
    pub(super) user: Option<Arc<str>>,
    /// Covers every watcher of the stream.
    checked: ReadAccess,
}

impl Grant {
    pub(super) fn of(user: Option<Arc<str>>) -> Self {
        Self { user, checked: ReadAccess::default() }
    }
}

impl WatcherTable {
    /// Checks the streams if users or roles have changed. Call this after reading revisions and
    /// before dispatching them, so that no watcher gets a write that followed the change.
    pub(super) fn cancel_forbidden(&mut self, source: &dyn Source) {
        if !self.auth_changes.has_changed().unwrap_or(false) {
            return;
        }
        self.auth_changes.borrow_and_update();
        let limited = self.streams.iter_mut().filter(|(_, entry)| entry.grant.is_some());
        let limited: Vec<u32> = limited.map(|(stream, _)| stream).collect();
        for stream in limited {
            self.apply_permissions(stream, source);
        }
    }

    /// Refuses a request whose permission was revoked since the API checked it, and returns whether
    /// it did. [`Self::cancel_forbidden`] may have handled that revocation already.
    pub(super) fn refuse_forbidden(
        &mut self,
        stream: u32,
        request: &WatchCreateRequest,
        source: &dyn Source,
    ) -> bool {
        self.apply_permissions(stream, source);
        let Some(entry) = self.streams.get(stream) else { return false };
        let Some(grant) = &entry.grant else { return false };
        let key = if request.key.is_empty() { UNBOUNDED } else { &request.key };
        let is_forbidden = !grant.checked.covers(key, &request.range_end);
        if is_forbidden {
            let reason = response::PERMISSION_DENIED.to_owned();
            entry.send_queue.push_control(response::refused(source.revision(), reason));
        }
        is_forbidden
    }

    /// Cancels the watchers of a stream that its user's present permissions do not cover.
    fn apply_permissions(&mut self, stream: u32, source: &dyn Source) {
        let Some(entry) = self.streams.get_mut(stream) else { return };
        let Some(grant) = &mut entry.grant else { return };
        let present = source.read_access(grant.user.as_ref());
        let earlier = std::mem::replace(&mut grant.checked, present.clone());
        if present.surely_includes(&earlier) {
            return;
        }
        let watchers = entry.ids.values().filter_map(|number| self.watchers.get(*number));
        let forbidden = watchers.filter(|watcher| {
            let (key, range_end) = bounds(&watcher.range);
            !present.covers(key, range_end)
        });
        let forbidden: Vec<i64> = forbidden.map(|watcher| watcher.id).collect();
        for id in forbidden {
            self.cancel(stream, response::forbidden(source.revision(), id));
        }
    }
}
