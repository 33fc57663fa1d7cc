//! Helpers shared by the fuzz targets of all modules.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// A valid input with which a fuzz target's corpus starts.
pub struct Seed {
    pub target: &'static str,
    pub name: &'static str,
    pub bytes: Vec<u8>,
}

impl Seed {
    pub fn new(target: &'static str, name: &'static str, bytes: Vec<u8>) -> Self {
        Self { target, name, bytes }
    }
}

/// Runs `work` with a temporary directory that is removed afterwards.
pub fn in_temp_dir<T>(work: impl FnOnce(&Path) -> T) -> T {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let name = format!("etcd-fuzz-{}-{number}", std::process::id());
    let dir = std::env::temp_dir().join(name);
    // If the temporary directory cannot be created, the file operations in `work` will fail.
    let _ = std::fs::create_dir(&dir);
    let result = work(&dir);
    let _ = std::fs::remove_dir_all(&dir);
    result
}
