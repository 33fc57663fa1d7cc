//! Polls a task again at once if it was woken during its own poll.
//!
//! tokio treats such a task as yielding: it moves it to the back of the run queue and unparks an
//! idle worker. Our connection tasks wake themselves with every response, and on a lightly loaded
//! server the unparking costs more than the response.
//!
//! Remove this once tokio reschedules such a task without waking another worker, or once the
//! benchmark shows that it no longer reduces latency.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// The limit on consecutive polls, after which the task yields to tokio.
const MAX_POLLS: usize = 8;

/// A future that is polled again at once if it was woken during its poll.
pub(crate) struct Repoll<F> {
    future: Pin<Box<F>>,
    wakeup: Arc<TaskWaker>,
    waker: Waker,
}

/// Forwards a wake-up to tokio only while the future is not being polled.
struct TaskWaker {
    state: AtomicU8,
    task: AtomicWaker,
}

/// State bit: the future is being polled.
const POLLING: u8 = 1;
/// State bit: the future was woken since its last poll began.
const WOKEN: u8 = 2;

impl<F: Future> Repoll<F> {
    pub(crate) fn new(future: F) -> Self {
        let wakeup = Arc::new(TaskWaker { state: AtomicU8::new(0), task: AtomicWaker::new() });
        let waker = Waker::from(Arc::clone(&wakeup));
        Self { future: Box::pin(future), wakeup, waker }
    }
}

impl<F: Future> Future for Repoll<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, wakeup, waker } = &mut *self;
        wakeup.task.register(context.waker());
        for _ in 0..MAX_POLLS {
            // This swap and `wake_by_ref` are both read-modify-write operations, so the poll sees
            // all writes made before a wake-up.
            wakeup.state.swap(POLLING, Ordering::AcqRel);
            let polled = future.as_mut().poll(&mut Context::from_waker(waker));
            if polled.is_ready() || wakeup.try_idle() {
                return polled;
            }
        }
        wakeup.state.swap(0, Ordering::AcqRel);
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl TaskWaker {
    /// Clears the `POLLING` state bit; returns `false` if the future was woken during its poll.
    fn try_idle(&self) -> bool {
        self.state.compare_exchange(POLLING, 0, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::task::noop_waker;

    use super::*;

    /// A waker that counts its wake-ups.
    #[derive(Default)]
    struct Count(AtomicU8);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A future that wakes itself in its first `times` polls, never completes, and stores its
    /// waker.
    fn self_waking(
        times: usize,
        last_waker: &Arc<AtomicWaker>,
    ) -> Repoll<impl Future<Output = ()> + use<>> {
        let mut left = times;
        let last_waker = Arc::clone(last_waker);
        Repoll::new(poll_fn(move |context| {
            last_waker.register(context.waker());
            if left > 0 {
                left -= 1;
                context.waker().wake_by_ref();
            }
            Poll::Pending
        }))
    }

    #[test]
    fn a_task_woken_during_its_poll_is_polled_again_without_rescheduling() {
        let count = Arc::new(Count::default());
        let last_waker = Arc::default();
        let waker = Waker::from(Arc::clone(&count));
        let mut task = self_waking(MAX_POLLS - 1, &last_waker);
        assert!(Pin::new(&mut task).poll(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
        last_waker.wake();
        assert_eq!(count.0.load(Ordering::Relaxed), 1, "a task that rests is woken");
    }

    #[test]
    fn a_task_that_always_wakes_itself_yields() {
        let count = Arc::new(Count::default());
        let last_waker = Arc::default();
        let waker = Waker::from(Arc::clone(&count));
        let mut task = self_waking(usize::MAX, &last_waker);
        assert!(Pin::new(&mut task).poll(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn the_output_is_returned() {
        let mut task = Repoll::new(std::future::ready(7));
        let polled = Pin::new(&mut task).poll(&mut Context::from_waker(&noop_waker()));
        assert_eq!(polled, Poll::Ready(7));
    }
}
