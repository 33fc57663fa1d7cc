//! The apply thread and its work queue.
//!
//! Applying has its own thread because large batches and reads from a slow disk must not delay
//! heartbeats or client connections. For small requests, however, two thread switches cost more
//! than applying. So [quick](Apply::is_quick) entries are applied inline by the task that commits
//! them, provided that the queue is empty and another tokio worker can serve clients meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::apply::{Apply, Persist};
use crate::propose::channel_wait;
use crate::raft::types::LogEntry;
#[cfg(test)]
use crate::simulation;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_state::{Image, Maintenance, Received, StateError};

/// Capacity of the apply queue, in groups of committed entries. A leader refuses proposals long
/// before it is full, so the limit matters only on followers.
const QUEUE: usize = 1024;
/// Maximum KiB of entries in the apply queue: a follower that catches up receives entries faster
/// than it applies them. A larger group is admitted when the queue is empty.
const QUEUED_KIB: u32 = 64 << 10;
/// State maintenance runs at least once per this many writes, so that compaction progresses under
/// load.
const WRITES_PER_MAINTENANCE: u32 = 16;

pub(crate) enum Work {
    /// Apply committed entries. The permit bounds the bytes in the queue.
    Apply(Vec<LogEntry>, OwnedSemaphorePermit),
    /// Return a job that makes everything applied so far durable.
    Persist(oneshot::Sender<Persist>),
    /// Capture a consistent view of the whole state machine, for sending as a snapshot.
    Image(oneshot::Sender<Image>),
    /// Reply at once, to show that the apply thread is not stuck.
    Ping(oneshot::Sender<()>),
    /// Install a snapshot received from the leader, then reply.
    InstallSnapshot(Box<Received>, oneshot::Sender<()>),
}

/// Error: the state machine has failed or was closed, and applies nothing more.
pub(crate) struct Ended;

struct ApplyShared {
    /// The state machine; `None` after it has failed or was closed.
    apply: Mutex<Option<Box<Apply>>>,
    /// Groups of entries that are queued for the apply thread or being applied by it.
    in_flight: AtomicUsize,
}

/// The sending side of the apply thread's queue.
pub(crate) struct ApplyQueue {
    common: Arc<ApplyShared>,
    work: mpsc::Sender<Work>,
    /// Limits the size of the apply queue: queued Raft entries hold one permit per KiB.
    permits: Arc<Semaphore>,
    /// Whether cheap Raft entries may bypass the apply thread; needs a second tokio worker.
    may_apply_inline: bool,
}

/// The receiving side of the apply queue, which runs on its own thread.
pub(crate) struct ApplyThread {
    common: Arc<ApplyShared>,
    work: mpsc::Receiver<Work>,
}

/// Runs `action` on the state machine. After an error or a panic the state is unknown, so `apply`
/// is left `None` and never used again.
fn use_or_poison<T>(
    apply: &mut Option<Box<Apply>>,
    action: impl FnOnce(&mut Apply) -> Result<T, StateError>,
) -> Result<T, Ended> {
    let mut taken = apply.take().ok_or(Ended)?;
    let Ok(done) = action(&mut taken) else {
        taken.shared.stop();
        return Err(Ended);
    };
    *apply = Some(taken);
    Ok(done)
}

fn size(entry: &LogEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl ApplyQueue {
    /// Applies committed entries inline or queues them, in call order. Calls must not overlap.
    pub(crate) async fn apply(&self, entries: Vec<LogEntry>) -> Result<(), Ended> {
        let Some(entries) = self.apply_inline(entries)? else { return Ok(()) };
        let bytes: usize = entries.iter().map(size).sum();
        let size = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).min(QUEUED_KIB);
        let permits =
            Arc::clone(&self.permits).acquire_many_owned(size).await.map_err(|_| Ended)?;
        self.common.in_flight.fetch_add(1, Ordering::AcqRel);
        self.work.send(Work::Apply(entries, permits)).await.map_err(|_| Ended)
    }

    /// A sender for the apply thread's other jobs, such as building or installing a snapshot.
    pub(crate) fn work(&self) -> mpsc::Sender<Work> {
        self.work.clone()
    }

    /// Applies Raft entries on the calling task if that is allowed; otherwise returns them, to be
    /// queued for the apply thread.
    fn apply_inline(&self, entries: Vec<LogEntry>) -> Result<Option<Vec<LogEntry>>, Ended> {
        if !self.may_apply_inline || self.common.in_flight.load(Ordering::Acquire) > 0 {
            return Ok(Some(entries));
        }
        #[cfg(test)]
        if entries.last().is_some_and(|last| simulation::sends_to_thread(last.log_id.index)) {
            return Ok(Some(entries));
        }
        let Some(mut apply) = self.common.apply.try_lock() else { return Ok(Some(entries)) };
        use_or_poison(&mut apply, |apply| {
            if !apply.is_quick(&entries) {
                return Ok(Some(entries));
            }
            apply.entries(entries).map(|()| None)
        })
    }
}

impl ApplyThread {
    pub(crate) fn start(apply: Apply) -> std::io::Result<ApplyQueue> {
        let (work, queue) = mpsc::channel(QUEUE);
        let supervisor = apply.supervisor.clone();
        let apply = Mutex::new(Some(Box::new(apply)));
        let common = Arc::new(ApplyShared { apply, in_flight: AtomicUsize::new(0) });
        let thread = Self { common: Arc::clone(&common), work: queue };
        thread.spawn(&supervisor)?;
        let may_apply_inline = Handle::current().metrics().num_workers() > 1;
        #[cfg(test)]
        let may_apply_inline = may_apply_inline || simulation::runs();
        let permits = Arc::new(Semaphore::new(QUEUED_KIB as usize));
        Ok(ApplyQueue { common, work, permits, may_apply_inline })
    }

    fn spawn(self, supervisor: &Supervisor) -> std::io::Result<()> {
        #[cfg(test)]
        if simulation::runs() {
            supervisor.spawn("apply", Stage::Consensus, self.run());
            return Ok(());
        }
        supervisor.thread("apply", Stage::Consensus, move |_| channel_wait::block_on(self.run()))
    }

    /// Runs the apply thread until every sender of its queue is dropped.
    async fn run(mut self) {
        let _ = self.serve().await;
        let apply = self.common.apply.lock().take();
        // Close the apply queue first, so that senders see that their work will not be done.
        drop(self.work);
        if let Some(apply) = apply {
            apply.shared.stop();
            apply.close();
        }
    }

    /// Processes the queue. Returns early if the state machine has failed, on this thread or
    /// inline.
    async fn serve(&mut self) -> Result<(), Ended> {
        let mut maintenance = Maintenance::Done;
        let mut writes = 0;
        loop {
            let received = match maintenance {
                Maintenance::Done => self.work.recv().await.map(Some),
                Maintenance::More => channel_wait::at_once(&mut self.work),
                Maintenance::Rest(until) => self.received_until(until).await,
            };
            let Some(work) = received else { return Ok(()) };
            let idle = work.is_none();
            if let Some(work) = work {
                self.handle(work)?;
                writes += 1;
            }
            if idle || writes >= WRITES_PER_MAINTENANCE || self.work.is_empty() {
                writes = 0;
                maintenance = self.with_apply(Apply::maintain)?;
            }
        }
    }

    /// Waits for work until `end`, like [`channel_wait::until`], but without blocking in the
    /// simulation.
    #[cfg_attr(not(test), expect(clippy::unused_async, reason = "the simulation does not block"))]
    async fn received_until(&mut self, end: Instant) -> Option<Option<Work>> {
        #[cfg(test)]
        if simulation::runs() {
            let received = tokio::time::timeout_at(end.into(), self.work.recv()).await;
            return received.map_or(Some(None), |work| work.map(Some));
        }
        self.common.apply.lock().as_ref()?;
        channel_wait::until(&mut self.work, end)
    }

    fn with_apply<T>(
        &self,
        action: impl FnOnce(&mut Apply) -> Result<T, StateError>,
    ) -> Result<T, Ended> {
        use_or_poison(&mut self.common.apply.lock(), action)
    }

    fn handle(&mut self, work: Work) -> Result<(), Ended> {
        // Errors of sending a reply are ignored: the requester may have timed out.
        match work {
            Work::Apply(entries, _permits) => {
                self.with_apply(|apply| apply.entries(entries))?;
                self.common.in_flight.fetch_sub(1, Ordering::AcqRel);
                Ok(())
            }
            Work::Persist(done) => {
                let _ = done.send(self.with_apply(Apply::persist)?);
                Ok(())
            }
            Work::Image(reply) => {
                let _ = reply.send(self.with_apply(Apply::image)?);
                Ok(())
            }
            Work::Ping(reply) => {
                let _ = reply.send(self.with_apply(|_| Ok(()))?);
                Ok(())
            }
            Work::InstallSnapshot(received, done) => {
                let _ = done.send(self.with_apply(|apply| apply.install_snapshot(*received))?);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests;
