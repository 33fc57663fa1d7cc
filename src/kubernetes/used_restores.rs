//! The IDs of the restores that have been carried out or withdrawn. The ConfigMap and every volume
//! list them all, so that an ID is known as long as any of these survives.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use etcd_base::files::{self, Access, Replacement};

/// What the ConfigMap says about restores.
#[derive(Clone, Copy, Default)]
pub(crate) struct Recorded<'a> {
    pub(crate) requested: Option<&'a str>,
    pub(crate) last: Option<&'a str>,
    /// One ID on each line.
    pub(crate) all: Option<&'a str>,
}

/// Returns the IDs that the ConfigMap or the volume knows, and keeps them on the volume.
pub(crate) fn remember(volume: &Path, pod: &str, recorded: Recorded<'_>) -> BTreeSet<String> {
    let all_file = volume.join(format!("{pod}.restores"));
    // No pod writes this file, but on an old volume it can be the only record of the last restore.
    let last_file = volume.join(format!("{pod}.restored"));
    let [all, last] = [&all_file, &last_file].map(|path| fs::read_to_string(path).ok());
    let lists = [all.as_deref(), last.as_deref(), recorded.all, recorded.last];
    let lines = lists.into_iter().flatten().flat_map(str::lines);
    let mut used: BTreeSet<String> = lines.map(str::to_owned).collect();
    // The requested restore may have replaced the store without being complete.
    used.extend(
        replaced_stores(volume).into_iter().filter(|id| Some(id.as_str()) != recorded.requested),
    );
    if let Some(new) = list(&used).filter(|new| Some(new) != all.as_ref()) {
        write(&all_file, &new);
    }
    used
}

/// The line that marks a listed ID as withdrawn.
pub(crate) fn withdrawal_of(id: &str) -> String {
    format!("{id}:withdrawn")
}

fn requests_file(volume: &Path, pod: &str) -> PathBuf {
    volume.join(format!("{pod}.requested"))
}

fn read_ids(path: &Path) -> BTreeSet<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Remembers that the pod has seen a request, so that [`withdraw_others`] can notice its end.
pub(crate) fn note_request(volume: &Path, pod: &str, id: &str) {
    let path = requests_file(volume, pod);
    let mut seen = read_ids(&path);
    if seen.insert(id.to_owned()) {
        write(&path, &list(&seen).unwrap_or_default());
    }
}

/// Adds to `used` the requests that the pod has seen and that have ended without a restore. A
/// rollback could otherwise bring one back after the members have accepted new writes.
pub(crate) fn withdraw_others(
    volume: &Path,
    pod: &str,
    requested: Option<&str>,
    used: &mut BTreeSet<String>,
) {
    let seen = read_ids(&requests_file(volume, pod));
    let ended = seen.into_iter().filter(|id| Some(id.as_str()) != requested && !used.contains(id));
    let lines: Vec<String> = ended.flat_map(|id| [withdrawal_of(&id), id]).collect();
    if !lines.is_empty() {
        used.extend(lines);
        remember(volume, pod, Recorded { requested, last: None, all: list(used).as_deref() });
    }
}

/// The text for the ConfigMap and the volume; `None` without IDs.
pub(crate) fn list(used: &BTreeSet<String>) -> Option<String> {
    (!used.is_empty()).then(|| Vec::from_iter(used.iter().map(String::as_str)).join("\n"))
}

/// The IDs in the names `before-ID`. On a volume without a list, they are the only trace of the
/// restores before the last.
fn replaced_stores(volume: &Path) -> Vec<String> {
    let entries = fs::read_dir(volume).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let ids = names.filter_map(|name| name.strip_prefix("before-").map(str::to_owned));
    ids.filter(|id| !id.is_empty()).collect()
}

/// After a failure, the next read of the ConfigMap tries again.
fn write(path: &Path, text: &str) {
    let mut temporary = path.to_path_buf();
    temporary.as_mut_os_string().push(".tmp");
    let file =
        Replacement { path, temporary, contents: text.as_bytes(), access: Access::Masked(0o600) };
    let _full_volume = files::replace(&[file], |_| ());
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: &str = include_str!("../../tests/released/kubernetes/etcd-0.restored");
    const ALL: &str = include_str!("../../tests/released/kubernetes/etcd-0.restores");
    const REQUESTED: &str = include_str!("../../tests/released/kubernetes/etcd-0.requested");
    const WITHDRAWN: &str = include_str!("../../tests/released/kubernetes/withdrawn.restores");

    fn known(volume: &Path, recorded: Recorded<'_>) -> Vec<String> {
        Vec::from_iter(remember(volume, "etcd-0", recorded))
    }

    #[test]
    fn the_list_is_read_and_written_as_released() {
        let dir = tempfile::tempdir().unwrap();
        assert!(known(dir.path(), Recorded::default()).is_empty());
        for id in ["friday", "monday"] {
            known(dir.path(), Recorded { last: Some(id), ..Recorded::default() });
        }
        assert_eq!(fs::read_to_string(dir.path().join("etcd-0.restores")).unwrap(), ALL);
        assert_eq!(known(dir.path(), Recorded::default()), ["friday", "monday"]);
    }

    #[test]
    fn a_withdrawn_restore_is_read_and_written_as_released() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        note_request(dir.path(), "etcd-0", "sunday");
        assert_eq!(read("etcd-0.requested"), REQUESTED);
        let mut used = BTreeSet::new();
        withdraw_others(dir.path(), "etcd-0", Some("sunday"), &mut used);
        assert!(used.is_empty(), "the restore is still requested");
        withdraw_others(dir.path(), "etcd-0", None, &mut used);
        assert_eq!(read("etcd-0.restores"), WITHDRAWN);
        assert_eq!(known(dir.path(), Recorded::default()), ["sunday", "sunday:withdrawn"]);
    }

    #[test]
    fn the_restores_on_a_volume_without_a_list_count_and_one_in_progress_does_not() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("etcd-0.restored"), LAST).unwrap();
        for name in ["before-friday", "before-today", "restore-withdrawn"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        let recorded = Recorded { requested: Some("today"), ..Recorded::default() };
        assert_eq!(known(dir.path(), recorded), ["friday", "monday"]);
    }
}
