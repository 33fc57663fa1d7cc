//! Keeps tokio's I/O driver running while one worker is blocked.
//!
//! Only one parked worker polls for I/O. When an event arrives, it runs the woken task itself and
//! unparks another worker only if more work is queued. If that task blocks on a slow disk, no
//! worker polls for I/O, and all clients stall although workers are idle.
//!
//! Remove this once tokio keeps polling while a worker is blocked, or once our tasks no longer
//! write to disk on workers.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::io::{read, retry_on_intr};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use tokio::runtime::{Builder, Handle};

use super::{Stage, Supervisor};

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// More stops of the timer in one interval would cost more than the wake-up that they spare.
const MAX_STOPS: u32 = 8;

/// Wakes the monitor at each `CHECK_INTERVAL`. Unlike a sleep, it is stopped and started without
/// waking the thread.
pub struct StallTimer {
    timer: OwnedFd,
    /// `None` once the monitor is to end.
    workers: Mutex<Option<Workers>>,
}

struct Workers {
    parked: usize,
    /// Whether all of them are.
    are_idle: bool,
    is_timer_stopped: bool,
    stops: u32,
    counted_since: Instant,
}

impl StallTimer {
    pub fn new() -> io::Result<Arc<Self>> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        let workers = Workers {
            parked: 0,
            are_idle: false,
            is_timer_stopped: false,
            stops: 0,
            counted_since: Instant::now(),
        };
        let timer = Self { timer, workers: Mutex::new(Some(workers)) };
        timer.set(CHECK_INTERVAL);
        Ok(Arc::new(timer))
    }

    /// Makes the timer stop while all workers of a runtime are parked. A runtime has only one such
    /// hook, so this also has each worker call `before_park`.
    pub fn follow(self: &Arc<Self>, runtime: &mut Builder, before_park: fn()) {
        let timer = Arc::clone(self);
        runtime.on_thread_park(move || {
            before_park();
            if let Some(workers) = &mut *timer.workers.lock() {
                workers.parked += 1;
                workers.are_idle = workers.parked == Handle::current().metrics().num_workers();
                timer.stop_if_idle(workers);
            }
        });
        let timer = Arc::clone(self);
        runtime.on_thread_unpark(move || {
            if let Some(workers) = &mut *timer.workers.lock() {
                workers.parked = workers.parked.saturating_sub(1);
                workers.are_idle = false;
                if std::mem::take(&mut workers.is_timer_stopped) {
                    timer.set(CHECK_INTERVAL);
                }
            }
        });
    }

    fn stop_if_idle(&self, workers: &mut Workers) {
        if !workers.are_idle {
            return;
        }
        let now = Instant::now();
        if now - workers.counted_since >= CHECK_INTERVAL {
            workers.counted_since = now;
            workers.stops = 0;
        }
        if workers.stops < MAX_STOPS {
            workers.stops += 1;
            workers.is_timer_stopped = true;
            self.set(Duration::ZERO);
        }
    }

    /// Zero stops the timer.
    fn set(&self, first: Duration) {
        let times = Itimerspec {
            it_value: first.try_into().unwrap_or_default(),
            it_interval: CHECK_INTERVAL.try_into().unwrap_or_default(),
        };
        // It fails only for invalid arguments.
        let _ = timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &times);
    }

    fn end(&self) {
        *self.workers.lock() = None;
        self.set(Duration::from_nanos(1));
    }

    fn wait(&self) -> io::Result<()> {
        retry_on_intr(|| read(&self.timer, &mut [0; 8]))?;
        if let Some(workers) = &mut *self.workers.lock() {
            self.stop_if_idle(workers);
        }
        Ok(())
    }
}

/// Starts the thread that monitors the current runtime until the last shutdown stage.
pub(super) fn start(supervisor: &Supervisor, timer: Arc<StallTimer>) -> io::Result<()> {
    let stop = supervisor.stop_token(Stage::Storage);
    let ending = Arc::clone(&timer);
    supervisor.spawn("stall-timer", Stage::Storage, async move {
        stop.stopped().await;
        ending.end();
    });
    let runtime = Handle::current();
    supervisor.thread("stall-monitor", Stage::Storage, move |stop| {
        let metrics = runtime.metrics();
        while timer.wait().is_ok() && !stop.is_stopped() {
            // A worker's count is odd while it is parked.
            let is_parked = |n: &usize| !metrics.worker_park_unpark_count(*n).is_multiple_of(2);
            let workers = metrics.num_workers();
            if (1..workers).contains(&(0..workers).filter(is_parked).count()) {
                // An empty task unparks a worker, which then takes over the I/O driver.
                runtime.spawn(async {});
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;
    use std::sync::mpsc;

    use rustix::time::{Timespec, timerfd_gettime};

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn the_timer_stops_in_an_idle_runtime_and_still_frees_the_driver_of_a_blocked_worker() {
        let timer = StallTimer::new().unwrap();
        let mut builder = Builder::new_multi_thread();
        timer.follow(builder.worker_threads(2).enable_all(), || ());
        let runtime = builder.build().unwrap();
        let _entered = runtime.enter();
        let _supervisor = Supervisor::with_stall_timer(Arc::clone(&timer)).unwrap();
        let on_datagram = |work: Box<dyn FnOnce() + Send>| {
            let (sender, receiver) = UnixDatagram::pair().unwrap();
            receiver.set_nonblocking(true).unwrap();
            let receiver = tokio::net::UnixDatagram::from_std(receiver).unwrap();
            let (began, has_begun) = mpsc::channel();
            runtime.spawn(async move {
                began.send(()).unwrap();
                receiver.recv(&mut [0]).await.unwrap();
                began.send(()).unwrap();
                work();
            });
            has_begun.recv_timeout(LONG).unwrap();
            (sender, has_begun)
        };
        let (release, released) = mpsc::channel();
        let blocking = on_datagram(Box::new(move || released.recv_timeout(2 * LONG).unwrap()));
        let releasing = on_datagram(Box::new(move || release.send(()).unwrap()));
        let start = Instant::now();
        while timerfd_gettime(&timer.timer).unwrap().it_value != Timespec::default() {
            assert!(start.elapsed() < LONG, "the timer runs although all workers are parked");
            std::thread::yield_now();
        }
        for (sender, has_begun) in [blocking, releasing] {
            sender.send(&[0]).unwrap();
            has_begun.recv_timeout(LONG).unwrap();
        }
    }
}
