//! Builds the `LD_PRELOAD` disk shim once per test run.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::support::preload;

/// The path of the shim library; `shim.c` describes it. Panics without a C compiler.
pub(crate) fn library() -> &'static Path {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    LIBRARY.get_or_init(|| preload::build("shim", "support/shim.c"))
}
