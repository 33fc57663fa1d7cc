//! `--default-data-dir`: the container image's default, which must never hide a store.
//!
//! A volume may come from the Go etcd's image, which keeps `NAME.etcd` in its working directory, or
//! from an earlier image of ours, whose `ETCD_DATA_DIR` also overrode the configuration file.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, iter};

use super::data_dir::{Inspect, may_hold_data};
use super::settings::member::Member;
use super::stack::{Layer, Stack};
use etcd_lifecycle::{Contents, MemberDir};

const REMEDY: &str = "specify the directory to use with --data-dir or ETCD_DATA_DIR";

/// Sets the data directory to the one candidate that holds data, or else to where a new store
/// belongs. Relative paths start at `directory`. Returns a note to log.
///
/// # Errors
/// If both the default and the file's directory hold data. Unless the default holds data: if
/// several candidates do, one cannot be read, or a store has another member's name.
pub(super) fn choose(
    stack: &mut Stack,
    directory: &Path,
    inspect: Inspect,
    warnings: &mut Vec<String>,
) -> Result<Option<String>, String> {
    let default = Member::DEFAULT_DATA_DIR.get(stack);
    let configured = Member::DATA_DIR.get(stack);
    let layer = Member::DATA_DIR.layer(stack).filter(|_| !configured.is_empty());
    if default.is_empty() || matches!(layer, Some(Layer::Flag | Layer::Environment)) {
        return Ok(None);
    }
    let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
    let default = absolute(directory.join(default));
    let configured = layer.map(|_| absolute(directory.join(configured)));
    let volume = default.parent().unwrap_or(&default);
    // The Go etcd's image works in /var/lib/etcd; its older releases and Kubernetes' build work in /.
    let homes = [&absolute(directory.join(".")), volume, Path::new("/")];
    let named = homes.map(|home| home.join(format!("{}.etcd", Member::NAME.get(stack))));

    let mut candidates: Vec<&Path> = configured.as_deref().into_iter().chain([&*default]).collect();
    if layer != Some(Layer::File) {
        candidates.extend(named.iter().map(PathBuf::as_path).chain(iter::once(volume)));
    }
    let found = with_data(inspect, candidates.clone()).unwrap_or_default();
    // Either may be the newer one: the file's after a restore, the default's after an upgrade.
    let is_configured_found = configured.as_ref().is_some_and(|dir| found.contains(dir));
    if is_configured_found && found.len() > 1 {
        return Err(format!("{} each hold data: {REMEDY}", listed(&found)));
    }
    // Earlier images have served this store whatever lay beside it, and an upgrade must continue.
    if found.contains(&default)
        || found.is_empty() && !with_data(inspect, vec![&default])?.is_empty()
    {
        if found.len() > 1 {
            let found = listed(&found);
            let used = default.display();
            warnings.push(format!(
                "the directories {found} each hold data; etcd is using {used}: {REMEDY}"
            ));
        }
        candidates = vec![&default];
    }
    let chosen = match (with_data(inspect, candidates)?.as_slice(), &configured) {
        ([], Some(_)) => return Ok(None),
        ([only], Some(configured)) if only == configured => return Ok(None),
        ([only], None) if !may_hold_data(inspect, only) => {
            refuse_other_names(inspect, &homes, |path| may_hold_data(inspect, path))?;
            only.clone()
        }
        ([only], _) => only.clone(),
        ([], None) => {
            refuse_other_names(inspect, &homes, |_| true)?;
            // An empty directory of that name is a volume that was mounted for the data.
            named.iter().find(|path| path.is_dir()).unwrap_or(&default).clone()
        }
        (several, _) => return Err(format!("{} each hold data: {REMEDY}", listed(several))),
    };
    let chosen = chosen.display().to_string();
    let note = configured.map_or_else(
        || format!("'data-dir' was empty; using {chosen}"),
        |other| format!("using {chosen}, which holds data, instead of {}", other.display()),
    );
    Member::DATA_DIR.derive(stack, chosen, "--default-data-dir");
    Ok(Some(note))
}

/// The directories that hold data, each once however it is mounted. If none does, those in which a
/// member has been begun.
fn with_data(inspect: Inspect, candidates: Vec<&Path>) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    let mut seen = Vec::new();
    for candidate in candidates {
        let holds_data = match inspect(candidate) {
            Ok(Contents::Empty(remains)) if remains.member_dir != MemberDir::Begun => continue,
            Ok(contents) => contents.holds_data(),
            Err(error) if error.kind() == ErrorKind::NotADirectory => continue,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(format!(
                    "{} may hold data, and the user running etcd cannot read it: run as the \
                     directory's owner (for root, use the image whose tag ends in -root), or \
                     {REMEDY}",
                    candidate.display()
                ));
            }
            // The start says what is wrong with it.
            Err(_) => true,
        };
        let inode = fs::metadata(candidate).ok().map(|it| (it.dev(), it.ino()));
        if !seen.contains(&inode) {
            seen.push(inode);
            found.push((candidate.to_path_buf(), holds_data));
        }
    }
    let has_data = found.iter().any(|(_, holds_data)| *holds_data);
    Ok(found.into_iter().filter(|(_, holds)| *holds == has_data).map(|(path, _)| path).collect())
}

/// A store under another `NAME.etcd` may be this member's, from before its name changed.
fn refuse_other_names(
    inspect: Inspect,
    homes: &[&Path],
    counts: impl Fn(&Path) -> bool,
) -> Result<(), String> {
    let entries = homes.iter().filter_map(|home| fs::read_dir(home).ok()).flatten().flatten();
    let mut others: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    others.retain(|path| path.extension().is_some_and(|extension| extension == "etcd"));
    others.retain(|path| counts(path));
    others.sort();
    match with_data(inspect, others.iter().map(PathBuf::as_path).collect())?.as_slice() {
        [] => Ok(()),
        found => Err(format!(
            "found the data of a member with another --name in {}: {REMEDY}",
            listed(found)
        )),
    }
}

fn listed(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" and ")
}
