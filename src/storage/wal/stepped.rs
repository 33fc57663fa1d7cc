//! A WAL without threads, for simulations that control when each write happens.

use std::path::Path;
use std::sync::Arc;

pub use super::disk::{Disk, DiskFile};
use super::segment_pool::SegmentPool;
use super::shared::{Batch, Shared, Task};
use super::writer::Writer;
use super::{Recovered, Wal, WalError, WalOptions};

/// Performs a stepped WAL's writes on demand. Nothing on the same thread may block on the WAL.
pub struct Stepper {
    writer: Writer,
    shared: Arc<Shared>,
    spares: Arc<SegmentPool>,
    taken: Option<Batch>,
}

impl Wal {
    /// Like [`Self::open`], but on the given disk, and written only through the returned
    /// [`Stepper`].
    pub fn open_stepped(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: WalOptions,
    ) -> Result<(Self, Recovered, Stepper), WalError> {
        let (wal, writer, recovered) = Self::assemble(disk, dir, options)?;
        let shared = Arc::clone(&wal.inner.shared);
        let spares = Arc::clone(&wal.inner.spares);
        Ok((wal, recovered, Stepper { writer, shared, spares, taken: None }))
    }

    /// Waits until a WAL operation may have been queued since the last wait.
    pub async fn queued(&self) {
        self.inner.shared.queued.notified().await;
    }
}

impl Stepper {
    /// Takes all queued WAL operations as the next batch. Returns whether there is a batch.
    pub fn begin(&mut self) -> bool {
        if self.taken.is_none() {
            self.taken = self.shared.take();
        }
        self.taken.is_some()
    }

    /// Whether a batch of WAL operations was taken from the queue and is not yet written.
    pub fn is_writing(&self) -> bool {
        self.taken.is_some()
    }

    /// Writes and syncs the batch taken from the WAL's queue, and runs its callbacks.
    pub fn complete(&mut self) {
        if let Some(batch) = self.taken.take() {
            self.writer.run_task(Task::Write(batch));
            self.spares.catch_up();
        }
    }

    /// Acknowledges a WAL batch before it is written: a deliberate bug, which the simulation's
    /// checks must detect.
    pub fn acknowledge_early(&mut self) {
        let done = self.taken.as_mut().map(|batch| std::mem::take(&mut batch.done));
        done.into_iter().flatten().for_each(|done| done(Ok(())));
    }

    /// Writes the marker frame that an idle WAL writes.
    pub fn confirm(&mut self) {
        self.writer.run_task(Task::Idle);
    }
}
