//! Programs of others: real etcd, clients built with other libraries, goreman and promtool.
//!
//! A test that is nothing without one of them is marked `#[ignore]`, and fails if it is run without it. `.ci/run`
//! gets them all and runs those tests. A test of our programs that also compares, where it can, uses [`optional`].

use std::path::PathBuf;

/// The file `name` in the folder that `variable` names, if the variable is set.
///
/// # Panics
/// When the folder has no such file.
fn named_by(variable: &str, name: &str) -> Option<PathBuf> {
    let folder = PathBuf::from(std::env::var_os(variable)?);
    assert!(folder.join(name).is_file(), "{variable}={} holds no {name}", folder.display());
    Some(folder)
}

fn required(variable: &str, name: &str) -> PathBuf {
    named_by(variable, name)
        .unwrap_or_else(|| panic!("this test needs {variable}; `.ci/run compat` provides it"))
}

/// The folder with real etcd 3.5.16.
pub(crate) fn folder() -> PathBuf {
    required("ETCD_REFERENCE_DIR", "etcd")
}

/// [`folder`], if there is one.
pub(crate) fn optional() -> Option<PathBuf> {
    named_by("ETCD_REFERENCE_DIR", "etcd")
}

/// The folder with the newest etcd 3.5, whose rules for users and roles ours keeps.
pub(crate) fn patched() -> PathBuf {
    required("ETCD_PATCHED_REFERENCE_DIR", "etcd")
}

/// Those of [`folder`] and [`patched`] that are there.
pub(crate) fn available() -> Vec<PathBuf> {
    optional().into_iter().chain(named_by("ETCD_PATCHED_REFERENCE_DIR", "etcd")).collect()
}

/// Folders with real etcd in other versions, for what must work with each of them.
pub(crate) fn others() -> Vec<PathBuf> {
    let folders = std::env::var_os("ETCD_OTHER_REFERENCE_DIRS");
    folders.iter().flat_map(std::env::split_paths).collect()
}

/// A program that `tests/clients/build` made.
pub(crate) fn client(name: &str) -> PathBuf {
    required("ETCD_CLIENTS_DIR", name).join(name)
}

/// `goreman` or `promtool`.
pub(crate) fn tool(name: &str) -> PathBuf {
    required("ETCD_TOOLS_DIR", name).join(name)
}
