//! Changes settings in the files that the member reads, and undoes an edit that would not work.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{read_settings, systemctl, write_keeping_access};
use crate::error::CommandError;
use etcd_config::Loaded;
use etcd_config::stack::Layer;
use etcd_installation::{Change, Edit, Installation, Syntax};
use etcd_pki::certs::{Step, remove_file};
use etcd_storage::datadir::may_hold_data;

/// Whether a file with settings has changed since the member was started. `None` unless the member
/// is an active service.
pub(crate) fn needs_restart(on: &Installation) -> Option<bool> {
    let unit = on.unit()?;
    let started = systemctl::started_at()?;
    let sources = on.launch.sources.values().filter_map(|source| source.rsplit_once(':'));
    let files = sources
        .map(|(path, _)| PathBuf::from(path))
        .chain(on.launch.file().map(PathBuf::from))
        .chain(unit.environment_files.iter().chain(&unit.command_file).cloned());
    let mut times = files.filter_map(|path| path.metadata().ok()?.modified().ok());
    Some(times.any(|changed| changed >= started))
}

/// Edits the files. They stay as they are unless the member would then have the changes.
pub(crate) fn make(on: &Installation, changes: &[Change<'_>]) -> Result<Vec<Step>, CommandError> {
    let edits = on.edits(changes)?;
    let unknown = on.launch.unknown_settings().len();
    let store = on.load().ok().map(|it| it.config.member.data_dir).filter(|dir| may_hold_data(dir));
    let check = || {
        let after = on.read_again().map_err(CommandError::Failed)?;
        verify(&after, changes, unknown)?;
        store.map_or(Ok(()), |store| check_keeps_data(&store, &after))
    };
    let steps = write(&edits, check)?;
    if edits.iter().any(|edit| edit.syntax == Syntax::Unit) && systemctl::is_booted() {
        systemctl::reload_units()?;
    }
    Ok(steps)
}

/// The installation in which the new values override everything else.
pub(crate) fn changed(installation: &Installation, changes: &[Change<'_>]) -> Installation {
    let mut installation = installation.clone();
    let flags = changes.iter().filter_map(|&(name, value)| Some(format!("--{name}={}", value?)));
    installation.launch.args.extend(flags.map(OsString::from));
    installation
}

pub(crate) fn with_flags(
    installation: &Installation,
    changes: &[Change<'_>],
) -> Result<Loaded, CommandError> {
    let loaded = changed(installation, changes).load();
    loaded.map_err(|exit| CommandError::of_settings("nothing was changed", &exit))
}

/// Fails unless the member, as its files describe it `after` the edit, has the changes.
fn verify(
    after: &Installation,
    changes: &[Change<'_>],
    unknown_before: usize,
) -> Result<(), CommandError> {
    let found = with_flags(after, &[])?.provenance;
    let wanted = with_flags(after, changes)?.provenance;
    for (found, wanted) in found.iter().zip(&wanted) {
        let holds = match changes.iter().rfind(|(name, _)| *name == found.name) {
            Some((_, Some(_))) => found.value == wanted.value,
            Some((_, None)) => {
                matches!(found.layer(), None | Some(Layer::Derived))
                    || is_of_unit(after, found.name)
            }
            None => true,
        };
        if !holds {
            return Err(CommandError::Failed(format!(
                "nothing was changed, because {} would still be {:?} ({}); edit that source of \
                 the setting by hand",
                found.name, found.value, found.origin
            )));
        }
    }
    if after.launch.unknown_settings().len() > unknown_before {
        let why = "nothing was changed, because the setting has a different name in a YAML file; \
                   edit the file by hand";
        return Err(CommandError::Failed(why.to_owned()));
    }
    Ok(())
}

/// The name counts too, because the default data directory follows from it.
fn check_keeps_data(store: &Path, after: &Installation) -> Result<(), CommandError> {
    let new = with_flags(after, &[])?.config.member.data_dir;
    if may_hold_data(&new) {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "nothing was changed, because the member's data is in {}, and the new data directory {} \
         holds no data; stop the member and move its data first",
        store.display(),
        new.display()
    )))
}

/// Whether the setting is back at the default that the package's unit gives it.
fn is_of_unit(installation: &Installation, name: &str) -> bool {
    let variable = etcd_command::variables::name("etcd", name);
    let source = installation.launch.sources.get(&variable);
    installation.unit().zip(source).is_some_and(|(unit, source)| {
        installation.is_packaged()
            && source.starts_with(&format!("{}:", unit.service.unit.display()))
    })
}

/// Writes the files, and puts the former ones back if that or `check` fails.
fn write(
    edits: &[Edit],
    check: impl FnOnce() -> Result<(), CommandError>,
) -> Result<Vec<Step>, CommandError> {
    let mut former: Vec<(&PathBuf, Option<Vec<u8>>)> = Vec::new();
    let written = edits.iter().map(|edit| {
        let old = read_settings(&edit.path)?;
        let step = write_keeping_access(&edit.path, &edit.contents())?;
        former.push((&edit.path, old));
        Ok(step)
    });
    let result = written.collect::<Result<_, _>>().and_then(|steps| check().map(|()| steps));
    for (path, text) in former.into_iter().filter(|_| result.is_err()) {
        if let Some(text) = text {
            write_keeping_access(path, &text)?;
        } else {
            remove_file(path)?;
        }
    }
    result
}
