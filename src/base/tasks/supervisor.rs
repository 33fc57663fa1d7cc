//! Starts tasks and threads under a name, stops them stage by stage, and notices when one fails.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::{Repoll, StallTimer, Stop, stuck_thread};

/// The stages of a shutdown, in the order they stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Listeners and client connections stop first, so that no new requests arrive.
    Serving,
    /// Watch delivery stops after the connections, so that watch streams end with a proper status.
    Watching,
    /// The lessor, compaction and alarms stop before Raft, so that nothing new is proposed.
    Maintenance,
    /// Raft and applying stop after all proposers, so that accepted requests still get a response.
    Consensus,
    /// The sync and flush threads stop last, so that everything applied reaches the disk.
    Storage,
}

impl Stage {
    const ALL: [Self; 5] =
        [Self::Serving, Self::Watching, Self::Maintenance, Self::Consensus, Self::Storage];
}

/// The owner of every task and thread of a node; clones share one set.
#[derive(Clone)]
pub struct Supervisor {
    inner: Arc<Inner>,
}

struct Inner {
    stages: [StageTasks; Stage::ALL.len()],
    failure: watch::Sender<Option<String>>,
    /// The runtime in which the supervisor was created, so that plain threads can spawn tasks too.
    runtime: Option<Handle>,
}

struct StageTasks {
    stop: Stop,
    running: Mutex<Running>,
    count: watch::Sender<usize>,
}

#[derive(Default)]
struct Running {
    next: u64,
    /// The name and abort handle of each task by ID. Threads have no abort handle.
    tasks: HashMap<u64, (&'static str, Option<AbortHandle>)>,
}

impl StageTasks {
    fn new() -> Self {
        let running = Mutex::new(Running::default());
        Self { stop: Stop::new(), running, count: watch::Sender::new(0) }
    }

    fn enter(&self, name: &'static str) -> u64 {
        let mut running = self.running.lock();
        running.next += 1;
        let id = running.next;
        running.tasks.insert(id, (name, None));
        self.count.send_replace(running.tasks.len());
        id
    }

    fn leave(&self, id: u64) {
        let mut running = self.running.lock();
        running.tasks.remove(&id);
        self.count.send_replace(running.tasks.len());
    }

    /// Aborts the remaining tasks and returns their names, with a count for repeated names.
    fn abort(&self) -> Vec<String> {
        let running = self.running.lock();
        let mut names: BTreeMap<&'static str, usize> = BTreeMap::new();
        for (name, abort) in running.tasks.values() {
            *names.entry(name).or_default() += 1;
            if let Some(abort) = abort {
                abort.abort();
            }
        }
        let label = |(name, n)| if n == 1 { String::from(name) } else { format!("{name} (x{n})") };
        names.into_iter().map(label).collect()
    }
}

/// A guard that unregisters its task on return, panic or abort.
struct Entry {
    inner: Arc<Inner>,
    stage: Stage,
    id: u64,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.inner.stage(self.stage).leave(self.id);
    }
}

impl Inner {
    fn stage(&self, stage: Stage) -> &StageTasks {
        // The array is indexed by the discriminant of `Stage`.
        &self.stages[stage as usize]
    }

    fn fail(&self, name: &str, error: &str) {
        tracing::error!(task = name, error, "task failed; the server must stop");
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                *failure = Some(format!("{name}: {error}"));
            }
            first
        });
    }
}

impl Default for Supervisor {
    fn default() -> Self {
        Self::new()
    }
}

impl Supervisor {
    /// Creates a supervisor that remembers the current tokio runtime, if any, for [`Self::spawn`].
    pub fn new() -> Self {
        let stages = std::array::from_fn(|_| StageTasks::new());
        let runtime = Handle::try_current().ok();
        Self { inner: Arc::new(Inner { stages, failure: watch::Sender::new(None), runtime }) }
    }

    /// Like [`Self::new`], and starts the thread that keeps the current runtime polling for I/O
    /// while a worker is blocked.
    pub fn with_stall_monitor() -> io::Result<Self> {
        Self::with_stall_timer(StallTimer::new()?)
    }

    /// Like [`Self::with_stall_monitor`], with a timer that may follow the runtime's workers.
    pub fn with_stall_timer(timer: Arc<StallTimer>) -> io::Result<Self> {
        let supervisor = Self::new();
        stuck_thread::start(&supervisor, timer)?;
        Ok(supervisor)
    }

    /// Spawns a task, which should watch [`Self::stop_token`]. A panic is reported through
    /// [`Self::failed`], and so is a call when no tokio runtime is known.
    pub fn spawn<F>(&self, name: &'static str, stage: Stage, fut: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(name, stage, Box::pin(fut));
    }

    /// Like [`Self::spawn`], for a task that may be dropped at any await point when `stage` stops.
    pub fn spawn_until_stop<F>(&self, name: &'static str, stage: Stage, fut: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let stop = self.stop_token(stage);
        // Unboxed, the future would take its space once in each future that passes it on.
        let fut = fut.boxed();
        self.spawn(name, stage, async move {
            stop.until(fut).await;
        });
    }

    // Not generic: tokio's task machinery would be compiled again for every caller.
    fn spawn_boxed(&self, name: &'static str, stage: Stage, fut: BoxFuture<'static, ()>) {
        let Some(runtime) = Handle::try_current().ok().or_else(|| self.inner.runtime.clone())
        else {
            self.fail(name, String::from("cannot start the task: no runtime is running"));
            return;
        };
        let tasks = self.inner.stage(stage);
        let id = tasks.enter(name);
        let entry = Entry { inner: Arc::clone(&self.inner), stage, id };
        let task = runtime.spawn(Repoll::new(async move {
            if let Err(panic) = AssertUnwindSafe(fut).catch_unwind().await {
                entry.inner.fail(name, &panic_text(&*panic));
            }
        }));
        if let Some(slot) = tasks.running.lock().tasks.get_mut(&id) {
            slot.1 = Some(task.abort_handle());
        }
    }

    /// Starts a named thread and passes it the stop token of its stage.
    pub fn thread<F>(&self, name: &'static str, stage: Stage, f: F) -> io::Result<()>
    where
        F: FnOnce(Stop) + Send + 'static,
    {
        self.thread_boxed(name, stage, Box::new(f))
    }

    fn thread_boxed(
        &self,
        name: &'static str,
        stage: Stage,
        f: Box<dyn FnOnce(Stop) + Send>,
    ) -> io::Result<()> {
        let tasks = self.inner.stage(stage);
        let stop = tasks.stop.clone();
        let id = tasks.enter(name);
        // Created outside the closure, so that it unregisters the thread even if spawning fails.
        let entry = Entry { inner: Arc::clone(&self.inner), stage, id };
        std::thread::Builder::new().name(String::from(name)).spawn(move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| f(stop))) {
                entry.inner.fail(name, &panic_text(&*panic));
            }
            drop(entry);
        })?;
        Ok(())
    }

    /// The token that fires when `stage` is to stop.
    pub fn stop_token(&self, stage: Stage) -> Stop {
        self.inner.stage(stage).stop.clone()
    }

    /// Reports a failure that must stop the process. Only the first one is kept.
    #[expect(clippy::needless_pass_by_value, reason = "callers hand over a message they made")]
    pub fn fail(&self, name: &str, error: String) {
        self.inner.fail(name, &error);
    }

    /// Waits for the first failure and returns it as `name: error`.
    pub async fn failed(&self) -> String {
        let mut failure = self.inner.failure.subscribe();
        let first = failure.wait_for(Option::is_some).await.map(|failure| failure.clone());
        match first {
            Ok(failure) => failure.unwrap_or_default(),
            // Unreachable while `self` owns the sender; with no sender, no failure can arrive.
            Err(_) => std::future::pending().await,
        }
    }

    /// Stops all stages in order, each within `deadline_per_stage`; returns the names of the tasks
    /// that overran it. Those are aborted; overrunning threads are left to end with the process.
    pub async fn shutdown(&self, deadline_per_stage: Duration) -> Vec<String> {
        let mut overrun = Vec::new();
        for stage in Stage::ALL {
            let tasks = self.inner.stage(stage);
            tasks.stop.stop();
            let mut count = tasks.count.subscribe();
            let idle = count.wait_for(|n| *n == 0);
            if tokio::time::timeout(deadline_per_stage, idle).await.is_err() {
                let names = tasks.abort();
                tracing::warn!(?stage, tasks = ?names, "background tasks did not stop before their deadline");
                overrun.extend(names);
            }
        }
        overrun
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("panicked: {}", text.unwrap_or("the panic carried no message"))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const LONG: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn stages_stop_one_after_the_other() {
        let supervisor = Supervisor::new();
        let order = Arc::new(Mutex::new(Vec::new()));
        for stage in Stage::ALL.into_iter().rev() {
            let stop = supervisor.stop_token(stage);
            let order = Arc::clone(&order);
            supervisor.spawn("step", stage, async move {
                stop.stopped().await;
                order.lock().push(stage);
            });
        }
        assert!(supervisor.shutdown(LONG).await.is_empty());
        assert_eq!(*order.lock(), Stage::ALL);
    }

    #[tokio::test]
    async fn an_endless_task_is_dropped_when_its_stage_stops() {
        let supervisor = Supervisor::new();
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        supervisor.spawn_until_stop("endless", Stage::Maintenance, async move {
            sender.send(()).await.unwrap();
            sender.closed().await;
        });
        supervisor.stop_token(Stage::Serving).stop();
        assert_eq!(receiver.recv().await, Some(()));
        assert!(supervisor.shutdown(LONG).await.is_empty());
        assert_eq!(receiver.recv().await, None);
    }

    #[tokio::test]
    async fn an_overrun_is_named_and_does_not_hold_up_later_stages() {
        let supervisor = Supervisor::new();
        for _ in 0..3 {
            supervisor.spawn("deaf", Stage::Serving, std::future::pending());
        }
        let (sender, receiver) = mpsc::channel();
        supervisor
            .thread("writer", Stage::Storage, move |stop| {
                assert!(stop.wait(LONG), "the stop token of the stage is handed over");
                sender.send(()).unwrap();
            })
            .unwrap();
        assert_eq!(supervisor.shutdown(Duration::from_millis(20)).await, ["deaf (x3)"]);
        receiver.recv_timeout(LONG).unwrap();
    }

    #[tokio::test]
    async fn a_panic_is_a_failure_and_the_first_failure_is_kept() {
        let supervisor = Supervisor::new();
        supervisor.thread("apply", Stage::Consensus, |_| panic!("disk {}", "gone")).unwrap();
        assert_eq!(supervisor.failed().await, "apply: panicked: disk gone");
        supervisor.spawn("late", Stage::Maintenance, async { panic!("second") });
        assert!(supervisor.shutdown(LONG).await.is_empty());
        assert_eq!(supervisor.failed().await, "apply: panicked: disk gone");
    }

    #[tokio::test]
    async fn threads_can_spawn_tasks() {
        let supervisor = Supervisor::new();
        let (sent, received) = tokio::sync::oneshot::channel();
        let inner = supervisor.clone();
        let spawn =
            move |_| {
                inner.spawn("child", Stage::Maintenance, async move {
                    sent.send(7).unwrap_or_default()
                });
            };
        supervisor.thread("parent", Stage::Maintenance, spawn).unwrap();
        assert_eq!(received.await.unwrap(), 7);
    }

    #[test]
    fn spawning_without_a_runtime_is_a_failure() {
        let supervisor = Supervisor::new();
        supervisor.spawn("lost", Stage::Serving, async {});
        let failure = supervisor.inner.failure.borrow().clone().unwrap();
        assert!(failure.starts_with("lost: cannot start"), "{failure}");
    }
}
