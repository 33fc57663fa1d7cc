//! Callbacks by which the simulation learns that a member's state was synced.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use etcd_base::types::ids::MemberId;

type Watcher = Box<dyn Fn() + Send>;

static WATCHERS: Mutex<BTreeMap<u64, Watcher>> = Mutex::new(BTreeMap::new());

/// Registers `watcher` to be called whenever the state of `member` is synced.
pub(super) fn watch(member: MemberId, watcher: impl Fn() + Send + 'static) {
    WATCHERS.lock().insert(member.0, Box::new(watcher));
}

pub(super) fn forget(member: MemberId) {
    WATCHERS.lock().remove(&member.0);
}

/// Reports that everything `member` has applied is synced.
pub(crate) fn is_durable(member: MemberId) {
    if let Some(watcher) = WATCHERS.lock().get(&member.0) {
        watcher();
    }
}
