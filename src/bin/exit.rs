//! Ends the three programs without C's exit handlers.
//!
//! A thread that hangs on a disk or the network is not waited for. If it first needs random numbers
//! after AWS-LC's handler has run, it aborts the process, and the exit code is lost.

use std::process::ExitCode;

use etcd::telemetry::logging::journal_stream;

/// Standard output is not flushed, because a hung thread may hold its lock. Whoever writes a part of
/// a line flushes it.
pub(crate) fn at_once(code: ExitCode) -> ! {
    journal_stream::wait_until_filed();
    let number = (0..=u8::MAX).find(|number| ExitCode::from(*number) == code);
    signal_hook::low_level::exit(number.map_or(1, i32::from))
}
