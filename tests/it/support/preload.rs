//! Builds `LD_PRELOAD` libraries with the C compiler that the crate's build needs anyway.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles `source`, a file below `tests/it`, into the shared library `name`, and returns its
/// path.
pub(crate) fn build(name: &str, source: &str) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it").join(source);
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let draft = folder.join(format!("{name}-{}.so", std::process::id()));
    let library = folder.join(format!("{name}.so"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", "-Wall", "-Wextra", "-Werror", "-o"]);
    let built = compiler.arg(&draft).arg(&source).arg("-lpthread").status();
    assert!(built.unwrap().success(), "cc cannot build {}", source.display());
    // Build under a temporary name and rename, so that parallel runs never load a partial file.
    std::fs::rename(&draft, &library).unwrap();
    library
}
