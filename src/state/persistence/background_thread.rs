//! Threads for background work that must not delay applying Raft entries.

use crate::error::StateError;
use etcd_base::tasks::{Stage, Supervisor};

/// Runs `work` on a new thread; an error from it stops the process. Logs a warning and returns
/// `false` if the thread cannot start.
pub(crate) fn spawn_or_warn(
    supervisor: &Supervisor,
    name: &'static str,
    work: impl FnOnce() -> Result<(), StateError> + Send + 'static,
) -> bool {
    let owner = supervisor.clone();
    let started = supervisor.thread(name, Stage::Storage, move |_| {
        if let Err(error) = work() {
            owner.fail(name, error.to_string());
        }
    });
    started.inspect_err(|error| tracing::warn!(name, %error, "cannot start a thread")).is_ok()
}
