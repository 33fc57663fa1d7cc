//! The allocator of the three programs. It is not in the library, whose users choose their own.

use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_purge_delay};
use mimalloc::{MiMalloc, option_set};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Has free memory returned to the system sooner than by default.
pub(crate) fn tune() {
    // In milliseconds. Without any delay, the pages of each large range are faulted in anew: half as much CPU again.
    option_set(mi_option_purge_delay, 50);
    // In KiB. What is delayed goes only with a later allocation, which an idle server may not make.
    option_set(mi_option_arena_purge_immediate_size, 1024);
}
