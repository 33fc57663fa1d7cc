//! Cleanup of the databases that a snapshot has replaced.

use std::time::Duration;

use crate::persistence::background_thread::spawn_or_warn;
use etcd_base::tasks::Supervisor;
use etcd_storage::engine::Engine;

/// Interval for checking whether a replaced database still has readers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps replaced engines open until their last reader is gone, then removes their directories.
/// Leftovers are removed at the next start.
pub(crate) struct ReplacedStates {
    engines: Vec<Engine>,
    supervisor: Option<Supervisor>,
}

impl ReplacedStates {
    pub(crate) fn new(supervisor: Option<Supervisor>) -> Self {
        Self { engines: Vec::new(), supervisor }
    }

    pub(crate) fn add(&mut self, engine: Engine) {
        self.engines.push(engine);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.engines.is_empty()
    }

    /// Deletes replaced databases without readers. Returns when to check again, if any remain.
    pub(crate) fn tidy(&mut self) -> Option<Duration> {
        let (free, used) = self.engines.drain(..).partition(Engine::is_alone);
        self.engines = used;
        free.into_iter().for_each(|engine| self.remove(engine));
        (!self.engines.is_empty()).then_some(POLL_INTERVAL)
    }

    /// Removes an engine on a background thread: closing waits for running fjall compactions, and
    /// deleting large files is slow.
    fn remove(&self, engine: Engine) {
        let Some(supervisor) = &self.supervisor else { return engine.remove() };
        spawn_or_warn(supervisor, "replaced-state", || {
            engine.remove();
            Ok(())
        });
    }
}
