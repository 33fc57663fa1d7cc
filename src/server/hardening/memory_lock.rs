//! `--memory-mlock`: keeps the process's memory out of swap with mlockall(2).
//!
//! `RLIMIT_MEMLOCK` counts address space, not resident pages, and mimalloc reserves a gigabyte at a
//! time. Under a finite limit, `MCL_FUTURE` would make some later allocation fail and so abort the
//! server. Therefore memory is locked only if no limit applies.

use rustix::io::Errno;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::server::error::ServerError;

/// Locks all present and future memory. `MCL_ONFAULT` locks pages when they are first touched, so
/// that unused reservations and thread stacks take no RAM.
pub(in crate::server) fn lock_memory() -> Result<(), ServerError> {
    let Rlimit { current, maximum } = getrlimit(Resource::Memlock);
    // With a soft limit of zero, mlockall succeeds exactly if CAP_IPC_LOCK lifts the limit.
    let soft_limit = maximum.map(|_| 0);
    let limited = if current == soft_limit {
        Ok(())
    } else {
        setrlimit(Resource::Memlock, Rlimit { current: soft_limit, maximum })
    };
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    let reason = match (limited.and_then(|()| mlockall(flags)), current) {
        (Ok(()), _) => {
            tracing::info!("locked the memory of the process");
            return Ok(());
        }
        (Err(Errno::PERM), Some(limit)) => format!(
            "RLIMIT_MEMLOCK is {limit} bytes, but must be unlimited so that later allocations \
             cannot fail; set LimitMEMLOCK=infinity in the systemd unit, run `ulimit -l \
             unlimited`, or grant CAP_IPC_LOCK"
        ),
        (Err(Errno::INVAL), _) => {
            "the kernel lacks MCL_ONFAULT, which came with Linux 4.4".to_owned()
        }
        (Err(error), _) => format!("mlockall: {error}"),
    };
    Err(ServerError::Failed(format!("--memory-mlock: cannot lock memory: {reason}")))
}
