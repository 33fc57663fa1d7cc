//! Finds the programs of another etcd that a shell would run in place of ours.
//!
//! They are read and never run, because an unknown program may do anything.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Each program, and what the Go etcd's lacks.
const PROGRAMS: [(&str, &str); 3] = [
    ("etcd", "has no `init` or `join`, and cannot start on a converted data directory"),
    ("etcdctl", "has no `doctor`, and does not find this machine's certificates"),
    ("etcdutl", "has no `revert`, and cannot read a converted data directory"),
];

/// A warning for each of our programs whose name leads to a foreign binary. `path` is `$PATH`.
pub(crate) fn shadowing_programs(path: Option<&str>) -> Vec<String> {
    let warning = |&(name, lack): &(&str, &str)| {
        let file = first_in(path?, name).filter(|file| is_ours(file) == Some(false))?;
        Some(format!(
            "{} comes first in PATH, and is not from etcd in Rust. The Go {name} {lack}. Delete that \
             file, or replace it with the {name} of etcd in Rust",
            file.display()
        ))
    };
    PROGRAMS.iter().filter_map(warning).collect()
}

/// The program that `name` stands for. Relative directories are left out.
pub(crate) fn first_in(path: &str, name: &str) -> Option<PathBuf> {
    let is_executable = |file: &PathBuf| {
        file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    let directories = path.split(':').map(Path::new).filter(|dir| dir.is_absolute());
    directories.map(|dir| dir.join(name)).find(is_executable)
}

/// Whether a binary is a release of ours. `None` for a script, and for a file that cannot be read.
pub(crate) fn is_ours(program: &Path) -> Option<bool> {
    let mut reader = BufReader::new(program.is_file().then(|| File::open(program))?.ok()?);
    let is_binary = reader.fill_buf().ok()?.starts_with(b"\x7fELF");
    is_binary.then(|| has_our_name(reader))?.ok()
}

/// Looks for "etcd in Rust", as the packages' scripts do. Splitting at one byte is fast even in this
/// crate, which is built without optimisation.
fn has_our_name(reader: impl BufRead) -> io::Result<bool> {
    let mut has_begun = false;
    for piece in reader.split(b'R') {
        let piece = piece?;
        if has_begun && piece.starts_with(b"ust") {
            return Ok(true);
        }
        has_begun = piece.ends_with(b"etcd in ");
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use super::*;

    #[test]
    fn only_a_foreign_binary_that_comes_first_gets_a_warning() {
        let home = tempfile::tempdir().unwrap();
        for (dir, contents, mode) in [
            ("go", "\x7fELF etcd in Rome, Rust", 0o755),
            ("ours", "\x7fELF Raft, etcd in Rust 1.0", 0o755),
            ("script", "#!/bin/sh", 0o755),
            ("disabled", "\x7fELF", 0o644),
        ] {
            let dir = home.path().join(dir);
            fs::create_dir(&dir).unwrap();
            for (name, _) in PROGRAMS {
                fs::write(dir.join(name), contents).unwrap();
                fs::set_permissions(dir.join(name), Permissions::from_mode(mode)).unwrap();
            }
        }
        let home = home.path().display();
        let warnings = |[first, second]: [&str; 2]| {
            shadowing_programs(Some(&format!("{home}/{first}:{home}/{second}")))
        };
        for dirs in [["go", "ours"], ["missing", "go"], ["disabled", "go"]] {
            let warnings = warnings(dirs);
            assert_eq!(warnings.len(), 3, "{dirs:?}");
            assert!(warnings[1].starts_with(&format!("{home}/go/etcdctl comes first in PATH")));
        }
        for dirs in [["ours", "go"], ["script", "go"], ["disabled", "ours"]] {
            assert_eq!(warnings(dirs), [""; 0], "{dirs:?}");
        }
        assert_eq!(shadowing_programs(None), [""; 0]);
    }
}
