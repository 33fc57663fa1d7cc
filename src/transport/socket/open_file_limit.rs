//! Divides the limit on open files between connections and storage, which must never run out of
//! them.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// File descriptors reserved for the WAL and for fjall, which keeps up to 900 tables open.
const RESERVED_FILES: u64 = 1_200;

/// Raises the soft limit on open files to the hard limit, as the Go runtime does.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, files = limit.current, "cannot raise the limit of open files");
    }
}

/// The connection limit: `wanted`, or less if the limit on open files requires it.
pub fn for_connections(wanted: usize) -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = usize::try_from(left(limit)).unwrap_or(usize::MAX).min(wanted);
    if connections < wanted {
        tracing::info!(
            connections,
            file_limit = limit,
            "the limit of open files bounds the number of connections"
        );
    }
    connections
}

/// The file descriptors left for connections; at least half of `limit`.
fn left(limit: u64) -> u64 {
    limit - RESERVED_FILES.min(limit / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_keeps_its_files() {
        assert_eq!((left(1_048_576), left(1_024), left(0)), (1_047_376, 512, 0));
    }
}
