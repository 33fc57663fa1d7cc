//! The global allocator of the three programs. The library sets none, so that its users can choose.

use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_purge_delay};
use mimalloc::{MiMalloc, option_set};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Makes mimalloc return free memory to the kernel sooner than by default.
pub(crate) fn tune() {
    // mimalloc's purge delay, in milliseconds. With no delay, every large range request faults its
    // pages in again, which costs 50% more CPU.
    option_set(mi_option_purge_delay, 50);
    // The size, in KiB, for which mimalloc purges freed memory at once. A delayed purge runs only
    // during a later allocation, which an idle proxy may never make. The server raises both
    // options, and purges on a timer.
    option_set(mi_option_arena_purge_immediate_size, 1024);
}
