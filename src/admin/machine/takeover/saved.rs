//! Exchanges a member's unit and settings for those of the package, and back.
//!
//! The old files are copied first. While some files are old and some are new, a drop-in keeps the unit
//! from starting, because such a mixture could serve an empty store.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::carried::{Carried, VARIABLES_FILE};
use super::old_member::OldMember;
use crate::error::CommandError;
use crate::machine::systemctl::{self, run};
use crate::machine::write_keeping_access;
use etcd_base::files::parent;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_installation::Installation;
use etcd_pki::certs::{
    CertError, Layout, New, make_dir, read_json, remove_file, remove_tree, rename, write_all,
    write_json,
};
use etcd_pki::issuer::Token;

pub(crate) const SAVED_DIR: &str = "/etc/etcd/before-transition";
const OURS: &str = "etcd.service";
const YAML_FILE: &str = "/etc/etcd/etcd.conf.yml";
const BACKUP_DEFAULTS: &str = "/etc/etcd/backup-defaults.conf";
const PREPARE_TIMERS: &str = "/usr/lib/etcd/prepare-timers";
/// Where a unit or a drop-in takes precedence over the package's unit.
const UNIT_DIRS: [&str; 3] =
    ["/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system"];
const BLOCKER: &str = "zz-etcd-transition.conf";

/// The command that exchanges the files, and that has to be repeated if it is interrupted.
#[derive(Clone, Copy)]
pub struct Unfinished(&'static str);

impl Unfinished {
    const INIT: Self = Self("`etcd init`");
    const JOIN: Self = Self("`etcd join`");
    pub(crate) const ABORT: Self = Self("`etcd cert transition abort`");
    /// For a takeover that has not come to the files.
    pub(crate) const TAKEOVER: Self = Self("`etcd init` or `etcd join`");
    /// For a drop-in that does not name its command.
    const ANY: Self = Self("`etcd init`, `etcd join` or `etcd cert transition abort`");

    pub(crate) fn takeover(token: Option<&Token>) -> Self {
        if token.is_some() { Self::JOIN } else { Self::INIT }
    }

    /// The command that has left the drop-in which keeps `etcd.service` from starting, and that drop-in.
    pub fn find() -> Option<(Self, PathBuf)> {
        let path = Some(drop_in(OURS, BLOCKER)).filter(|path| path.exists())?;
        Some((Self::named_in(&fs::read_to_string(&path).unwrap_or_default()), path))
    }

    fn named_in(drop_in: &str) -> Self {
        let is_named = |command: &Self| drop_in.starts_with(&command.comment());
        [Self::INIT, Self::JOIN, Self::ABORT].into_iter().find(is_named).unwrap_or(Self::ANY)
    }

    /// In backticks.
    pub fn name(self) -> &'static str {
        self.0
    }

    fn text(self) -> String {
        format!("{} has not finished on this machine; repeat that command", self.0)
    }

    fn comment(self) -> String {
        format!("# {}.\n", self.text())
    }

    pub(crate) fn error(self) -> CommandError {
        CommandError::Failed(self.text())
    }
}

/// How the member was started, beside the copies of its files.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Saved {
    /// `None` for a member that was started by hand.
    pub(crate) unit: Option<String>,
    was_enabled: bool,
    /// The shell command that starts a member without a unit.
    pub(crate) command: Option<String>,
    files: Vec<PathBuf>,
    /// Whether all new files are in place.
    pub(crate) is_switched: bool,
}

fn record(dir: &Path) -> PathBuf {
    dir.join("saved.json")
}

fn copy_in(dir: &Path, file: &Path) -> PathBuf {
    dir.join(file.strip_prefix("/").unwrap_or(file))
}

fn drop_in(unit: &str, name: &str) -> PathBuf {
    PathBuf::from(format!("{}/{unit}.d/{name}", UNIT_DIRS[0]))
}

/// The files that decide how `etcd.service` starts, apart from the package's unit.
fn present_files() -> Vec<PathBuf> {
    let mut files = Vec::from([VARIABLES_FILE, YAML_FILE, BACKUP_DEFAULTS].map(PathBuf::from));
    for dir in UNIT_DIRS.map(Path::new) {
        files.push(dir.join(OURS));
        let drop_ins = fs::read_dir(dir.join(format!("{OURS}.d"))).into_iter().flatten().flatten();
        files.extend(
            drop_ins
                .map(|entry| entry.path())
                .filter(|path| path.extension() == Some("conf".as_ref())),
        );
    }
    files.retain(|file| file.symlink_metadata().is_ok() && !file.ends_with(BLOCKER));
    files
}

/// Copies durably, with owner, mode and label. A link stays a link.
fn copy(from: &Path, to: &Path) -> Result<(), CommandError> {
    make_dir(parent(to), 0o755, None)?;
    let [source, target] = [from, to].map(|path| path.display().to_string());
    run("cp", &["--archive", "--remove-destination", "--", &source, &target])?;
    let synced = [to, parent(to)].into_iter().filter(|path| !path.is_symlink());
    for path in synced {
        let flushed = File::open(path).and_then(|file| file.sync_all());
        flushed.map_err(|source| CertError::Write { path: path.to_owned(), source })?;
    }
    Ok(())
}

fn write_drop_in(unit: &str, name: &str, text: &str) -> Result<(), CommandError> {
    let path = drop_in(unit, name);
    make_dir(parent(&path), 0o755, None)?;
    Ok(write_all(&[New::public(&path, text, None)])?)
}

/// A failed condition counts as a start, so the units that require the old unit still start.
fn retire(unit: &str) -> Result<(), CommandError> {
    let text =
        "# etcd.service has taken this unit's member over.\n[Unit]\nConditionPathExists=!/\n";
    write_drop_in(unit, BLOCKER, text)
}

/// A failed assertion fails the start, and puts the path of the explanation into the journal.
pub(crate) fn block_ours(command: Unfinished) -> Result<(), CommandError> {
    let path = drop_in(OURS, BLOCKER);
    let text = format!("{}[Unit]\nAssertPathExists=!{}\n", command.comment(), path.display());
    write_drop_in(OURS, BLOCKER, &text)?;
    systemctl::reload_units()
}

fn unblock(unit: &str) -> Result<(), CommandError> {
    remove_file(&drop_in(unit, BLOCKER))?;
    systemctl::reload_units()
}

impl Saved {
    pub(crate) fn read() -> Result<Option<Self>, CommandError> {
        Ok(read_json(&record(SAVED_DIR.as_ref()))?)
    }

    /// Copies the present files, in place of those of an earlier transition.
    pub(super) fn take(old: &OldMember) -> Result<Self, CommandError> {
        let staged = Path::new(SAVED_DIR).with_extension("new");
        remove_tree(&staged)?;
        make_dir(&staged, 0o700, None)?;
        let files = present_files();
        files.iter().try_for_each(|file| copy(file, &copy_in(&staged, file)))?;
        let unit = old.unit();
        let was_enabled = unit.as_deref().is_some_and(|unit| {
            run("systemctl", &["is-enabled", unit]).is_ok_and(|it| it.trim() == "enabled")
        });
        let command = unit.is_none().then(|| command_of(old));
        let saved = Self { unit, was_enabled, command, files, is_switched: false };
        write_json(&record(&staged), &saved, None)?;
        Self::forget()?;
        rename(&staged, SAVED_DIR.as_ref())
            .map_err(|source| CertError::Write { path: staged, source })?;
        Ok(saved)
    }

    pub(crate) fn forget() -> Result<(), CommandError> {
        remove_file(&record(SAVED_DIR.as_ref()))?;
        Ok(remove_tree(SAVED_DIR.as_ref()).map(drop)?)
    }

    /// The old unit, if it has another name than ours.
    pub(crate) fn other_unit(&self) -> Option<&str> {
        self.unit.as_deref().filter(|unit| *unit != OURS)
    }

    /// Puts the new files in place. The old server keeps running, and the unit stays blocked.
    pub(super) fn replace_files(
        &self,
        carried: &Carried,
        command: Unfinished,
    ) -> Result<(), CommandError> {
        block_ours(command)?;
        if let Some(unit) = self.other_unit() {
            retire(unit)?;
        }
        if let Some(unit) = self.unit.as_deref().filter(|_| self.was_enabled) {
            run("systemctl", &["disable", unit])?;
        }
        for file in self.files.iter().filter(|file| !file.starts_with("/etc/etcd")) {
            remove_file(file)?;
        }
        write_drop_in(OURS, "earlier-unit.conf", &carried.drop_in)?;
        write_all(&[New::public(YAML_FILE.as_ref(), &carried.yaml, None)])?;
        if carried.has_secrets {
            write_all(&[New::private(VARIABLES_FILE.as_ref(), &carried.variables, None)])?;
        } else {
            write_keeping_access(VARIABLES_FILE.as_ref(), carried.variables.as_bytes())?;
        }
        run(PREPARE_TIMERS, &["taken-over"])?;
        systemctl::reload_units()
    }

    /// From here on, a boot starts the member with the new files. It can be repeated.
    pub(super) fn commit(&mut self) -> Result<(), CommandError> {
        self.set_switched(true)?;
        run("systemctl", &["enable", OURS])?;
        unblock(OURS)
    }

    fn set_switched(&mut self, is_switched: bool) -> Result<(), CommandError> {
        self.is_switched = is_switched;
        Ok(write_json(&record(SAVED_DIR.as_ref()), self, None)?)
    }

    /// Puts the old files back, and starts nothing. It can be repeated.
    pub(crate) fn restore(&mut self, command: Unfinished) -> Result<(), CommandError> {
        block_ours(command)?;
        self.set_switched(false)?;
        run("systemctl", &["disable", OURS])?;
        for file in present_files().iter().filter(|file| !self.files.contains(file)) {
            remove_file(file)?;
        }
        self.files.iter().try_for_each(|file| copy(&copy_in(SAVED_DIR.as_ref(), file), file))?;
        if let Some(unit) = self.unit.as_deref().filter(|_| self.was_enabled) {
            run("systemctl", &["enable", unit])?;
        }
        // The member file would lead the package's unit to the data of a member that it no longer runs.
        let has_packaged_unit = self.unit.as_deref() == Some(OURS)
            && Installation::of_service(None).ok().flatten().is_some_and(|it| it.is_packaged());
        if !has_packaged_unit {
            remove_file(&Layout::of(DEFAULT_DIR.as_ref()).member_file())?;
        }
        self.other_unit().into_iter().chain([OURS]).try_for_each(unblock)
    }
}

fn command_of(old: &OldMember) -> String {
    let launch = &old.installation.launch;
    let variables = launch.variables.iter().filter(|(name, _)| name.starts_with("ETCD_"));
    let variables = variables.map(|(name, value)| format!("{name}={}", shell_word(value)));
    let flags = launch.args.iter().map(|word| shell_word(&word.to_string_lossy()));
    let words = Vec::from_iter(variables.chain(["etcd".to_owned()]).chain(flags));
    format!("cd {} && {}", shell_path(&launch.directory), words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drop_in_names_its_command_unless_an_earlier_release_has_written_it() {
        for command in [Unfinished::INIT, Unfinished::JOIN, Unfinished::ABORT, Unfinished::ANY] {
            let drop_in = format!("{}[Unit]\n", command.comment());
            assert_eq!(Unfinished::named_in(&drop_in).name(), command.name());
        }
    }

    #[test]
    fn the_released_record_is_read() {
        let sample = include_str!("../../../../tests/released/transition/saved.json");
        let saved: Saved = serde_json::from_str(sample).unwrap();
        assert_eq!((saved.other_unit(), saved.files.len()), (Some("etcd3.service"), 1));
        assert!(saved.was_enabled && saved.is_switched);
    }
}
