//! Returns memory to the kernel on a timer.
//!
//! mimalloc purges freed memory only during a later allocation, which an idle server may never make.
//! Purging large blocks at once instead makes each large value fault its pages in again at every
//! copy, which is 40% of the CPU of a put of 1 MB.

use std::cell::Cell;
use std::ffi::c_long;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_purge_delay};

use etcd_base::memory;
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_state::Reader;

const INTERVAL: Duration = Duration::from_millis(500);
/// mimalloc waits four times this long before it purges a freed block. A second lets the next
/// memtable reuse the memory of the last, which halves the page faults of large puts.
const PURGE_DELAY_MILLIS: c_long = 250;
/// Blocks of at least this many KiB are still purged when they are freed.
const PURGED_AT_ONCE_KIB: c_long = 16 << 10;
/// Events stay in memory for at least this long, unless newer ones need their room.
const EVENT_AGE: Duration = Duration::from_secs(10);
/// Cached records are freed if they were hardly used for this long.
const UNUSED_TIME: Duration = Duration::from_secs(20);

/// How often the workers were requested to collect their free pages.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// Starts the thread that purges until the last shutdown stage.
pub(super) fn start(supervisor: &Supervisor) -> io::Result<()> {
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MILLIS);
    mimalloc::option_set(mi_option_arena_purge_immediate_size, PURGED_AT_ONCE_KIB);
    supervisor.thread("free-memory", Stage::Storage, |stop| {
        while !stop.wait(until_tick(INTERVAL)) {
            memory::purge_expired();
        }
    })
}

/// Starts the task that frees old events. A watcher that still needs them reads the history.
pub(super) fn evict_old_events(reader: Reader, supervisor: &Supervisor) {
    let stop = supervisor.stop_token(Stage::Maintenance);
    supervisor.spawn("old-events", Stage::Maintenance, async move {
        let mut old = reader.revision();
        while tokio::time::timeout(EVENT_AGE, stop.stopped()).await.is_err() {
            reader.events().evict(std::mem::replace(&mut old, reader.revision()));
        }
    });
}

/// Starts the task that frees unused records and, while nothing is written, the workers' free pages.
pub(super) fn release_unused(reader: Reader, supervisor: &Supervisor) {
    supervisor.spawn_until_stop("unused-memory", Stage::Maintenance, async move {
        loop {
            let revision = reader.revision();
            tokio::time::sleep(UNUSED_TIME).await;
            let cached = reader.clone();
            // Freeing a full cache takes tens of milliseconds. Only a shutdown keeps it from running.
            let _ = run_blocking(move || cached.release_unused_records()).await;
            if reader.revision() == revision {
                REQUESTS.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
}

/// Purges the calling thread's free pages, once for each request. No other thread can do that.
pub(super) fn collect_if_requested() {
    thread_local!(static SERVED: Cell<u64> = const { Cell::new(0) });
    let requests = REQUESTS.load(Ordering::Relaxed);
    if SERVED.replace(requests) != requests {
        memory::purge();
    }
}
