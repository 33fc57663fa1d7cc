//! Shifts the wall clock of a program under test while it runs.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use etcd::types::clock::unix_time;
use tempfile::TempDir;

use crate::support::preload;

/// An offset to the wall clock, which programs started with [`Self::environment`] follow.
pub(crate) struct ClockOffset {
    dir: TempDir,
}

impl ClockOffset {
    /// Starts with an offset of zero.
    pub(crate) fn new() -> Self {
        let clock = Self { dir: tempfile::tempdir().unwrap() };
        clock.set(Duration::ZERO);
        clock
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("offset")
    }

    pub(crate) fn set(&self, ahead: Duration) {
        self.write(ahead.as_secs().cast_signed());
    }

    /// Makes the programs see this Unix time now. Their clock runs on from there.
    pub(crate) fn set_time(&self, seconds: i64) {
        self.write(seconds - unix_time().as_secs().cast_signed());
    }

    fn write(&self, seconds: i64) {
        // Write and rename, so that no program reads a partial number.
        let beside = self.dir.path().join("next");
        std::fs::write(&beside, seconds.to_string()).unwrap();
        std::fs::rename(beside, self.file()).unwrap();
    }

    /// The environment variables that make a program use this offset.
    pub(crate) fn environment(&self) -> [(String, String); 2] {
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        [
            ("LD_PRELOAD".to_owned(), text(library())),
            ("CLOCK_OFFSET".to_owned(), text(&self.file())),
        ]
    }
}

/// The `LD_PRELOAD` library built from `clock.c`.
pub(crate) fn library() -> &'static Path {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    LIBRARY.get_or_init(|| preload::build("clock", "support/clock.c"))
}
