//! Spreads the parts of a large read over the cores that other such reads leave.

use std::num::NonZero;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;

/// More threads would only wait for the one that sends the response.
const MAX_HELPERS: usize = 3;

static CORES: LazyLock<usize> =
    LazyLock::new(|| thread::available_parallelism().map_or(1, NonZero::get));
/// The threads of all calls of [`try_for_each`] that have several parts.
static BUSY: AtomicUsize = AtomicUsize::new(0);

/// Calls `work` for each part, on the calling thread and on helpers. No part begins after an error.
pub(super) fn try_for_each<P, E: Send>(
    mut parts: impl ExactSizeIterator<Item = P> + Send,
    work: impl Fn(P) -> Result<(), E> + Sync,
) -> Result<(), E> {
    if parts.len() < 2 {
        return parts.try_for_each(work);
    }
    let spare = CORES.saturating_sub(BUSY.fetch_add(1, Ordering::Relaxed) + 1);
    let helpers = spare.min(parts.len() - 1).min(MAX_HELPERS);
    BUSY.fetch_add(helpers, Ordering::Relaxed);
    let queue = Mutex::new(Ok(parts));
    let run = || {
        let next = || queue.lock().as_mut().ok()?.next();
        if let Err(error) = std::iter::from_fn(next).try_for_each(&work) {
            *queue.lock() = Err(error);
        }
    };
    thread::scope(|scope| {
        for _ in 0..helpers {
            // The other threads take the parts of one that cannot start.
            let _ = thread::Builder::new().name("range-reader".to_owned()).spawn_scoped(scope, run);
        }
        run();
    });
    BUSY.fetch_sub(helpers + 1, Ordering::Relaxed);
    queue.into_inner().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_is_worked_on_once() {
        for count in [0, 1, 2, 1_000] {
            let mut visits = vec![0; count];
            let visit = |part: &mut u8| {
                *part += 1;
                Ok::<_, ()>(())
            };
            assert_eq!(try_for_each(visits.iter_mut(), visit), Ok(()));
            assert_eq!(visits, vec![1; count]);
        }
    }

    #[test]
    fn an_error_is_returned_and_ends_every_thread() {
        let begun = AtomicUsize::new(0);
        let fail = |part: u32| {
            begun.fetch_add(1, Ordering::Relaxed);
            if part < 10 { Ok(()) } else { Err("failed") }
        };
        assert_eq!(try_for_each(0..1_000, fail), Err("failed"));
        assert!(begun.into_inner() <= 11 + MAX_HELPERS);
    }
}
