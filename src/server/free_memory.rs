//! Returns the allocator's free memory to the kernel on a timer.
//!
//! mimalloc purges freed memory only during a later allocation, which an idle server may never make.
//! Purging large blocks at once instead makes each large value fault its pages in again at every
//! copy, which is 40% of the CPU of a put of 1 MB.

use std::ffi::c_long;
use std::io;
use std::time::Duration;

use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_purge_delay};

use crate::tasks::{Stage, Supervisor};

const INTERVAL: Duration = Duration::from_millis(500);
/// mimalloc waits four times this long before it purges a freed block. A second lets the next
/// memtable reuse the memory of the last, which halves the page faults of large puts.
const PURGE_DELAY_MILLIS: c_long = 250;
/// Blocks of at least this many KiB are still purged when they are freed.
const PURGED_AT_ONCE_KIB: c_long = 16 << 10;

/// Starts the thread that purges until the last shutdown stage.
pub(super) fn start(supervisor: &Supervisor) -> io::Result<()> {
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MILLIS);
    mimalloc::option_set(mi_option_arena_purge_immediate_size, PURGED_AT_ONCE_KIB);
    supervisor.thread("free-memory", Stage::Storage, |stop| {
        while !stop.wait(INTERVAL) {
            mimalloc::collect(false);
        }
    })
}
