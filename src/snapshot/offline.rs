//! Opens a state database outside a running member. Opening writes to it, so it must be a copy or
//! belong to a new data directory.

use std::path::{Path, PathBuf};

use crate::SnapshotError;
use etcd_base::telemetry::metrics::Registry;
use etcd_state::{self as state, Machine, Reader};
use etcd_storage::encryption::Cipher;
use etcd_storage::engine::{self, Engine};

pub enum Purpose {
    /// Records are read once, so their values are not cached.
    Scan,
    /// Entries are applied. An index checkpoint at this path speeds up the member's first start.
    Replay { checkpoint: Option<PathBuf> },
}

pub fn open(
    folder: &Path,
    cipher: Option<Cipher>,
    purpose: Purpose,
) -> Result<(Machine, Reader), SnapshotError> {
    let options = engine::Options { cipher, ..engine::Options::default() };
    open_machine(Engine::open(folder, &options)?, purpose)
}

/// Like [`open`], for a database that the caller has opened to fill it.
pub fn open_machine(engine: Engine, purpose: Purpose) -> Result<(Machine, Reader), SnapshotError> {
    // The quota is off: whatever the cluster has accepted must be accepted here.
    let unlimited = state::Options { quota: -1, ..state::Options::default() };
    let options = match purpose {
        Purpose::Scan => state::Options { cache_bytes: 0, ..unlimited },
        Purpose::Replay { checkpoint } => {
            // A replay serves no reads, so its cache need not grow with the machine.
            let cache_bytes = unlimited.cache_bytes.min(64 << 20);
            state::Options { checkpoint, cache_bytes, ..unlimited }
        }
    };
    Ok(Machine::open(engine, &options, &Registry::new())?)
}
