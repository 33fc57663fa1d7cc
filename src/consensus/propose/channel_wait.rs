//! Receives from a tokio channel on a plain thread: blocking, without waiting, or until a deadline.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Instant;

use tokio::sync::mpsc::Receiver;
use tokio::sync::mpsc::error::TryRecvError;

/// Blocks the current thread on a future, without a runtime.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
        thread::park();
    }
}

/// Receives without waiting: `Some(None)` if the channel is empty, `None` if it is closed.
pub(crate) fn at_once<T>(queue: &mut Receiver<T>) -> Option<Option<T>> {
    match queue.try_recv() {
        Ok(message) => Some(Some(message)),
        Err(TryRecvError::Empty) => Some(None),
        Err(TryRecvError::Disconnected) => None,
    }
}

/// Receives until `end`: `Some(None)` on timeout, `None` if the channel is closed. It does not use
/// tokio's timers, since the thread may outlive the runtime.
pub(crate) fn until<T>(queue: &mut Receiver<T>, end: Instant) -> Option<Option<T>> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    loop {
        if let Poll::Ready(message) = queue.poll_recv(&mut context) {
            return message.map(Some);
        }
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Some(None);
        }
        thread::park_timeout(left);
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::mpsc;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_message_or_the_end_of_all_senders_ends_the_wait() {
        let (sender, mut queue) = mpsc::channel(1);
        let end = Instant::now() + HOUR;
        let receiving = thread::spawn(move || {
            let first = until(&mut queue, end);
            (first, until(&mut queue, end), at_once(&mut queue))
        });
        sender.blocking_send(7).unwrap();
        drop(sender);
        assert_eq!(receiving.join().unwrap(), (Some(Some(7)), None, None));
    }

    #[test]
    fn the_wait_ends_at_its_moment() {
        let (sender, mut queue) = mpsc::channel::<i32>(1);
        let begun = Instant::now();
        let pause = Duration::from_millis(20);
        assert_eq!(until(&mut queue, begun + pause), Some(None));
        assert!(Instant::now() - begun >= pause);
        assert_eq!((until(&mut queue, begun), at_once(&mut queue)), (Some(None), Some(None)));
        drop(sender);
    }
}
