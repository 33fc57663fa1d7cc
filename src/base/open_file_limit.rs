//! Divides the limit on open files between connections and storage, which must never run out of
//! them.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// File descriptors for the WAL, journals, logs, listening sockets and connections to peers.
const OTHER_FILES: usize = 96;
/// The connections that a peer or metrics listener accepts even if clients have taken all others.
pub const RESERVED_CONNECTIONS: usize = 24;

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

fn limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// How many table files a fjall database keeps open.
pub fn for_tables() -> usize {
    tables(limit())
}

/// The connection limit: `wanted`, or less if the limit on open files requires it.
pub fn for_connections(wanted: usize) -> usize {
    let file_limit = limit();
    let connections = left(file_limit).min(wanted);
    if connections < wanted {
        tracing::info!(
            connections,
            file_limit,
            "lowered the maximum number of connections to fit the open file limit"
        );
    }
    connections
}

/// fjall needs at least 10, and its default is 900.
fn tables(limit: usize) -> usize {
    (limit / 64).clamp(10, 900)
}

/// The file descriptors left for connections; at least half of `limit`. Two databases are open
/// while one replaces the other.
fn left(limit: usize) -> usize {
    limit - (OTHER_FILES + 2 * RESERVED_CONNECTIONS + 2 * tables(limit)).min(limit / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_keeps_its_files() {
        assert_eq!([1_048_576, 4_096, 1_024, 0].map(left), [1_046_632, 3_824, 848, 0]);
    }
}
