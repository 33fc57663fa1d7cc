//! Runs futures that mostly wake each other, such as openraft's, inside one tokio task.
//!
//! As separate tasks, the second one woken during a poll would make tokio unpark another worker,
//! which costs more than the work for a small request. Here a wake-up is a push onto a queue. The
//! price is that the futures never run in parallel.
//!
//! Remove this once openraft and tonic's channel each run their futures in a single task, or once
//! the benchmark shows that it no longer reduces latency.

use std::future::{Future, poll_fn};
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::task::AtomicWaker;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::Repoll;

tokio::task_local! {
    /// The set of futures sharing one tokio task to which [`spawn`] currently adds.
    static CURRENT_SET: Arc<FutureSet>;
}

type BoxedFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Futures that share one tokio task, which exists while the set is not empty.
#[derive(Default)]
pub struct FutureSet {
    incoming: Mutex<Incoming>,
    task: AtomicWaker,
}

#[derive(Default)]
struct Incoming {
    queue: Vec<BoxedFuture>,
    /// Whether the tokio task that polls these futures exists; it rechecks the queue before ending.
    is_running: bool,
}

impl FutureSet {
    /// Runs `parent` so that the futures it passes to [`spawn`], and their descendants, share one
    /// task. `parent` itself stays in the caller's task.
    pub async fn scope<F: Future>(parent: F) -> F::Output {
        CURRENT_SET.scope(Arc::default(), parent).await
    }

    pub fn join(self: &Arc<Self>, future: BoxedFuture) {
        let mut incoming = self.incoming.lock();
        incoming.queue.push(future);
        if incoming.is_running {
            drop(incoming);
            self.task.wake();
        } else {
            incoming.is_running = true;
            drop(incoming);
            start(Box::pin(Arc::clone(self).run()));
        }
    }

    async fn run(self: Arc<Self>) {
        let mut queue = FuturesUnordered::new();
        poll_fn(|context| {
            CURRENT_SET.sync_scope(Arc::clone(&self), || self.poll_all(&mut queue, context))
        })
        .await;
    }

    /// Polls all woken futures of the set; ready when every future has completed.
    fn poll_all(
        &self,
        queue: &mut FuturesUnordered<BoxedFuture>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        self.task.register(context.waker());
        loop {
            {
                let mut incoming = self.incoming.lock();
                queue.extend(take(&mut incoming.queue));
                if queue.is_empty() {
                    incoming.is_running = false;
                    return Poll::Ready(());
                }
            }
            if queue.poll_next_unpin(context).is_pending() {
                return Poll::Pending;
            }
        }
    }
}

/// Adds `future` to the current [`FutureSet`], or spawns a tokio task if there is none.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    let future = Box::pin(future);
    match CURRENT_SET.try_with(Arc::clone) {
        Ok(set) => set.join(future),
        Err(_) => start(future),
    }
}

/// Opens a stream that itself polls the futures which `open` passes to [`spawn`]. They run only
/// while the stream is polled, and end with it.
pub fn within_stream<S>(open: impl FnOnce() -> S) -> BoxStream<'static, S::Item>
where
    S: Stream + Send + 'static,
{
    let set = Arc::new(FutureSet::default());
    // This keeps the set from starting a task.
    set.incoming.lock().is_running = true;
    let mut opened = Box::pin(CURRENT_SET.sync_scope(Arc::clone(&set), open));
    let mut spawned = take(&mut set.incoming.lock().queue);
    Box::pin(stream::poll_fn(move |context| {
        spawned.retain_mut(|future| future.as_mut().poll(context).is_pending());
        opened.as_mut().poll_next(context)
    }))
}

fn start(future: BoxedFuture) {
    Handle::current().spawn(Repoll::new(future));
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};
    use tokio::task::{Id, id};

    use super::*;

    fn send_task_id(ids: &mpsc::UnboundedSender<Id>) -> impl Future<Output = ()> + Send + 'static {
        let ids = ids.clone();
        async move { ids.send(id()).unwrap() }
    }

    #[tokio::test]
    async fn queuespawned_within_a_scope_share_one_task() {
        let (ids, mut received) = mpsc::unbounded_channel();
        let (go, gone) = oneshot::channel::<()>();
        FutureSet::scope(async {
            spawn(send_task_id(&ids));
            let ids = ids.clone();
            spawn(async move {
                gone.await.unwrap();
                spawn(send_task_id(&ids));
                ids.send(id()).unwrap();
            });
        })
        .await;
        spawn(send_task_id(&ids));
        let first = [received.recv().await.unwrap(), received.recv().await.unwrap()];
        assert_ne!(first[0], first[1], "one was spawned outside");
        go.send(()).unwrap();
        let then = [received.recv().await.unwrap(), received.recv().await.unwrap()];
        assert_eq!(then[0], then[1]);
        assert!(first.contains(&then[0]));
    }

    #[tokio::test]
    async fn an_empty_set_restarts_its_task() {
        let (ids, mut received) = mpsc::unbounded_channel();
        FutureSet::scope(async {
            for _ in 0..3 {
                spawn(send_task_id(&ids));
                received.recv().await.unwrap();
            }
        })
        .await;
    }

    #[tokio::test]
    async fn a_stream_runs_its_futures_without_a_task_and_ends_them() {
        let (requests, mut received) = mpsc::channel::<u32>(1);
        let mut responses = within_stream(|| {
            let (sender, receiver) = mpsc::channel(1);
            spawn(async move {
                while let Some(number) = received.recv().await {
                    sender.send(number + 1).await.unwrap();
                }
            });
            tokio_stream::wrappers::ReceiverStream::new(receiver)
        });
        for number in 0..3 {
            let (response, sent) = tokio::join!(responses.next(), requests.send(number));
            sent.unwrap();
            assert_eq!(response, Some(number + 1));
        }
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
        drop(responses);
        assert!(requests.is_closed());
    }
}
