//! The async runtime for openraft: tokio, with three changes.
//!
//! openraft sleeps for a microsecond to batch log completions. tokio's timer would round that up to
//! a millisecond, five times a WAL sync, so such short sleeps only yield. The tasks that openraft
//! spawns run joined in one tokio task with its core ([`joined`]). And a pause of the process does
//! not end the calls that are under way ([`Timeout`]).

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use openraft::{AsyncRuntime, OptionalSend};
use tokio::sync::oneshot;

use super::silence::{Elapsed, Timeout};
use etcd_base::tasks::joined;

type Tokio = openraft_rt_tokio::TokioRuntime;
type Instant = <Tokio as AsyncRuntime>::Instant;

/// The shortest wait worth a timer: tokio's wheel ticks in milliseconds.
const SHORTEST_TIMER: Duration = Duration::from_micros(500);

#[derive(Debug)]
pub(crate) struct Runtime(Tokio);

impl AsyncRuntime for Runtime {
    type JoinError = Panicked;
    type JoinHandle<T: OptionalSend + 'static> = Joined<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, F: Future<Output = R> + OptionalSend> = Timeout<F>;
    type ThreadLocalRng = <Tokio as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Tokio as AsyncRuntime>::Mpsc;
    type Watch = <Tokio as AsyncRuntime>::Watch;
    type Oneshot = <Tokio as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (done, result) = oneshot::channel();
        joined::spawn(async move {
            let _ = done.send(future.await);
        });
        Joined(result)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        if duration < SHORTEST_TIMER {
            return Box::pin(tokio::task::yield_now());
        }
        Box::pin(Tokio::sleep(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        let now = <Instant as openraft::Instant>::now();
        if deadline < now + SHORTEST_TIMER {
            return Box::pin(tokio::task::yield_now());
        }
        Box::pin(Tokio::sleep_until(deadline))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::after(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        let now = <Instant as openraft::Instant>::now();
        Timeout::by_the_clock(openraft::Instant::saturating_duration_since(&deadline, now), future)
    }

    fn is_panic(_: &Panicked) -> bool {
        true
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Tokio::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Tokio::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

/// A sleep that uses a timer or, if very short, only yields to other tasks.
pub(crate) type Sleep = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(crate) struct Joined<T>(oneshot::Receiver<T>);

#[derive(Debug, thiserror::Error)]
#[error("the task has panicked")]
pub(crate) struct Panicked;

impl<T> Future for Joined<T> {
    type Output = Result<T, Panicked>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map_err(|_| Panicked)
    }
}
