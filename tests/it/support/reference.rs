//! Locates external programs: real etcd, third-party clients and tools.
//!
//! A test that needs one of them is marked `#[ignore]` and fails without it; `.ci/run` installs
//! them and runs those tests. A test that only compares where it can uses [`optional`],
//! which reports a skip where it cannot.
//!
//! | variable | what its directory holds |
//! |---|---|
//! | `ETCD_REFERENCE_DIR` | the Go etcd 3.5.16, or 3.7.5 |
//! | `ETCD_PATCHED_REFERENCE_DIR` | the Go etcd 3.5.33, for the tests of authentication |
//! | `ETCD_NEWEST_REFERENCE_DIR` | the Go etcd 3.7.5 |
//! | `ETCD_OLDEST_REFERENCE_DIR` | the Go etcd 3.3.11 |
//! | `ETCD_OTHER_REFERENCE_DIRS`, `ETCD_IMPORT_REFERENCE_DIRS` | more releases, as in `PATH` |
//! | `ETCD_EARLIER_DIR` | an earlier release of this project, for `cluster::upgrade` |
//! | `ETCD_RELEASED_STORES_DIR` | stores of earlier releases, beside those in `tests/released` |
//! | `ETCD_CLIENTS_DIR` | the clients from `tests/clients/build DIR` |
//! | `ETCD_TOOLS_DIR` | `goreman`, `promtool`, `otel-tui`, `rclone`, `minio`, `nginx`, `age` and `zstd` |

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use etcd::types::version::Level;

use super::allowed::skip;

/// The directory in the environment variable, if it is set. Panics if the directory has no file
/// `name`.
fn named_by(variable: &str, name: &str) -> Option<PathBuf> {
    let folder = PathBuf::from(std::env::var_os(variable)?);
    assert!(folder.join(name).is_file(), "{variable}={} holds no {name}", folder.display());
    Some(folder)
}

/// Reports that a test makes no comparison with `what`, once for each test and variable.
fn skip_comparison(what: &str, variable: &'static str) {
    thread_local! {
        static REPORTED: RefCell<BTreeSet<&'static str>> = const { RefCell::new(BTreeSet::new()) };
    }
    if REPORTED.with_borrow_mut(|reported| reported.insert(variable)) {
        skip(&format!("the comparison with {what}: {variable} is not set"));
    }
}

/// The directory of a real etcd; without it, the comparison with `what` is reported as skipped.
fn compared(what: &str, variable: &'static str) -> Option<PathBuf> {
    let folder = named_by(variable, "etcd");
    if folder.is_none() {
        skip_comparison(what, variable);
    }
    folder
}

fn required(variable: &str, name: &str) -> PathBuf {
    named_by(variable, name)
        .unwrap_or_else(|| panic!("this test needs {variable}; `.ci/run compat` provides it"))
}

/// The directory of the real etcd to compare with: 3.5.16 or 3.7.5.
pub(crate) fn folder() -> PathBuf {
    required("ETCD_REFERENCE_DIR", "etcd")
}

/// The level of the real etcd in [`folder`], at which ours runs when the two are compared. Without a
/// real etcd it is the server's default.
pub(crate) fn level() -> Level {
    static LEVEL: OnceLock<Level> = OnceLock::new();
    *LEVEL.get_or_init(|| configured().map_or_else(Level::default, |dir| level_of(&dir)))
}

/// The level of the real etcd in `dir`.
pub(crate) fn level_of(dir: &Path) -> Level {
    let output = Command::new(dir.join("etcd")).arg("--version").output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let release = output.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    let level = release.and_then(|release| Level::parse(release.rsplit_once('.')?.0));
    level.unwrap_or_else(|| panic!("{} must hold etcd 3.5 or 3.7: {output}", dir.display()))
}

/// The etcd 3.7 of `ETCD_NEWEST_REFERENCE_DIR`, whatever [`level`] is.
pub(crate) fn newest() -> PathBuf {
    required("ETCD_NEWEST_REFERENCE_DIR", "etcd")
}

/// The directory of etcd 3.3.11, the release of CentOS 7.
pub(crate) fn oldest() -> PathBuf {
    required("ETCD_OLDEST_REFERENCE_DIR", "etcd")
}

/// [`folder`], if there is one. Otherwise the comparison is reported as skipped.
pub(crate) fn optional() -> Option<PathBuf> {
    compared("real etcd", "ETCD_REFERENCE_DIR")
}

/// Like [`optional`], for callers that skip nothing without it.
pub(super) fn configured() -> Option<PathBuf> {
    named_by("ETCD_REFERENCE_DIR", "etcd")
}

/// The directory of the newest etcd 3.5, whose permission rules this implementation follows.
pub(crate) fn patched() -> PathBuf {
    required("ETCD_PATCHED_REFERENCE_DIR", "etcd")
}

/// Those of [`folder`] and [`patched`] that are there. The others are reported as skipped.
pub(crate) fn available() -> Vec<PathBuf> {
    optional()
        .into_iter()
        .chain(compared("the newest etcd 3.5", "ETCD_PATCHED_REFERENCE_DIR"))
        .collect()
}

/// The directories of further etcd releases, for tests that must work with each. Without any,
/// they are reported as skipped.
pub(crate) fn others() -> Vec<PathBuf> {
    const VARIABLE: &str = "ETCD_OTHER_REFERENCE_DIRS";
    let folders = std::env::var_os(VARIABLE);
    if folders.is_none() {
        skip_comparison("further releases of etcd", VARIABLE);
    }
    folders.iter().flat_map(std::env::split_paths).collect()
}

/// A program that `tests/clients/build` made.
pub(crate) fn client(name: &str) -> PathBuf {
    required("ETCD_CLIENTS_DIR", name).join(name)
}

/// An external tool, such as `goreman` or `promtool`.
pub(crate) fn tool(name: &str) -> PathBuf {
    required("ETCD_TOOLS_DIR", name).join(name)
}
