//! The apply thread, and how work comes to it.
//!
//! A thread of its own, because there may be much to apply, and records to read from a slow disk, and
//! neither heartbeats nor clients' connections may wait for that. To change threads twice costs small
//! requests more than to apply them, though. So what is [quick](Apply::is_quick) is applied where it was
//! committed, if nothing waits here that came before, and if another worker is there for the clients should
//! it take longer after all.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};

use super::apply::Apply;
use super::state_machine::Work;
use crate::consensus::propose::channel_wait;
use crate::consensus::raft::types::LogEntry;
#[cfg(test)]
use crate::consensus::simulation;
use crate::state::{StateError, Upkeep};
use crate::tasks::{Stage, Supervisor};

/// Commits that may wait for the thread. Proposals are refused long before it is full; it bounds a member
/// that follows.
const QUEUE: usize = 1024;
/// KiB of entries that may wait for the thread: a member that catches up is sent them faster than it applies
/// them. More than that comes alone.
const QUEUED_KIB: u32 = 64 << 10;
/// Writes between two turns of upkeep, so that compaction goes on under load.
const WRITES_PER_UPKEEP: u32 = 16;

/// Applying has ended.
pub(crate) struct Ended;

/// What queue and thread share.
struct Common {
    /// Nothing once applying has ended.
    apply: Mutex<Option<Box<Apply>>>,
    /// Messages with entries that are on their way to the thread, or being applied there.
    under_way: AtomicUsize,
}

/// Where entries are handed in.
pub(crate) struct ApplyQueue {
    common: Arc<Common>,
    work: mpsc::Sender<Work>,
    /// In KiB.
    room: Arc<Semaphore>,
    /// Whether anything may be applied here.
    may_apply: bool,
}

/// Does what was handed in.
pub(crate) struct ApplyThread {
    common: Arc<Common>,
    work: mpsc::Receiver<Work>,
}

/// Does something to the state, and ends applying if that fails, or panics: the state is unknown then and
/// must not be used.
fn act<T>(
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
    /// Has committed entries applied, in the order of the calls. There is one caller at a time.
    ///
    /// # Errors
    /// When the apply thread has ended.
    pub(crate) async fn apply(&self, entries: Vec<LogEntry>) -> Result<(), Ended> {
        let Some(entries) = self.apply_here(entries)? else { return Ok(()) };
        let bytes: usize = entries.iter().map(size).sum();
        let size = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).min(QUEUED_KIB);
        let room = Arc::clone(&self.room).acquire_many_owned(size).await.map_err(|_| Ended)?;
        self.common.under_way.fetch_add(1, Ordering::AcqRel);
        self.work.send(Work::Apply(entries, room)).await.map_err(|_| Ended)
    }

    /// For work that is not applying.
    pub(crate) fn work(&self) -> mpsc::Sender<Work> {
        self.work.clone()
    }

    /// Gives back what is not to be applied here.
    fn apply_here(&self, entries: Vec<LogEntry>) -> Result<Option<Vec<LogEntry>>, Ended> {
        if !self.may_apply || self.common.under_way.load(Ordering::Acquire) > 0 {
            return Ok(Some(entries));
        }
        #[cfg(test)]
        if entries.last().is_some_and(|last| simulation::sends_to_thread(last.log_id.index)) {
            return Ok(Some(entries));
        }
        let Some(mut apply) = self.common.apply.try_lock() else { return Ok(Some(entries)) };
        act(&mut apply, |apply| {
            if !apply.is_quick(&entries) {
                return Ok(Some(entries));
            }
            apply.entries(entries).map(|()| None)
        })
    }
}

impl ApplyThread {
    /// Starts the thread; entries are handed to the queue, other work is sent.
    ///
    /// # Errors
    /// When the system refuses another thread.
    pub(crate) fn start(apply: Apply) -> std::io::Result<ApplyQueue> {
        let (work, queue) = mpsc::channel(QUEUE);
        let supervisor = apply.supervisor.clone();
        let apply = Mutex::new(Some(Box::new(apply)));
        let common = Arc::new(Common { apply, under_way: AtomicUsize::new(0) });
        let thread = Self { common: Arc::clone(&common), work: queue };
        thread.spawn(&supervisor)?;
        let may_apply = Handle::current().metrics().num_workers() > 1;
        #[cfg(test)]
        let may_apply = may_apply || simulation::runs();
        let room = Arc::new(Semaphore::new(QUEUED_KIB as usize));
        Ok(ApplyQueue { common, work, room, may_apply })
    }

    fn spawn(self, supervisor: &Supervisor) -> std::io::Result<()> {
        #[cfg(test)]
        if simulation::runs() {
            supervisor.spawn("apply", Stage::Consensus, self.run());
            return Ok(());
        }
        supervisor.thread("apply", Stage::Consensus, move |_| channel_wait::block_on(self.run()))
    }

    /// Runs until all senders are gone.
    async fn run(mut self) {
        let _ = self.serve().await;
        let apply = self.common.apply.lock().take();
        // Senders must learn that their work is not done.
        drop(self.work);
        if let Some(apply) = apply {
            apply.shared.stop();
            apply.close();
        }
    }

    /// Ends early when the state has failed, here or where an entry was applied inline.
    async fn serve(&mut self) -> Result<(), Ended> {
        let mut upkeep = Upkeep::Done;
        let mut writes = 0;
        loop {
            let received = match upkeep {
                Upkeep::Done => self.work.recv().await.map(Some),
                Upkeep::More => channel_wait::at_once(&mut self.work),
                Upkeep::Rest(until) => self.received_until(until).await,
            };
            let Some(work) = received else { return Ok(()) };
            let idle = work.is_none();
            if let Some(work) = work {
                self.handle(work)?;
                writes += 1;
            }
            if idle || writes >= WRITES_PER_UPKEEP || self.work.is_empty() {
                writes = 0;
                upkeep = self.with_apply(Apply::maintain)?;
            }
        }
    }

    /// As [`receive::until`], which holds up the thread.
    #[cfg_attr(not(test), expect(clippy::unused_async, reason = "the simulation does not block"))]
    async fn received_until(&mut self, end: Instant) -> Option<Option<Work>> {
        #[cfg(test)]
        if simulation::runs() {
            let received = tokio::time::timeout_at(end.into(), self.work.recv()).await;
            return received.map_or(Some(None), |work| work.map(Some));
        }
        let clock = self.common.apply.lock().as_ref().map(|apply| apply.shared.clock)?;
        channel_wait::until(&mut self.work, clock, end)
    }

    fn with_apply<T>(
        &self,
        action: impl FnOnce(&mut Apply) -> Result<T, StateError>,
    ) -> Result<T, Ended> {
        act(&mut self.common.apply.lock(), action)
    }

    fn handle(&mut self, work: Work) -> Result<(), Ended> {
        // The waiter may have given up.
        match work {
            Work::Apply(entries, _room) => {
                self.with_apply(|apply| apply.entries(entries))?;
                self.common.under_way.fetch_sub(1, Ordering::AcqRel);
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
            Work::Answer(reply) => {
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
