//! The record of the members that this machine has besides the package's. Without it, nothing would
//! know after a reboot where a member that a shell has started keeps its data.
//!
//! Root writes it, and every user may read it, so it has no secrets.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Sight, Survey, ports};
use crate::error::CommandError;
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_config::Config;
use etcd_installation::Installation;
use etcd_lifecycle::Contents;
use etcd_pki::certs::{New, read_json, remove_file, write_all};
use etcd_storage::datadir::{inspect, is_same, may_hold_data};

pub(crate) const FILE: &str = "/etc/etcd/other-members.json";
const OUR_PROGRAM: &str = "/usr/bin/etcd";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    /// Where the file system of `data_dir` is mounted.
    pub(crate) mount_point: PathBuf,
    pub(crate) ports: Vec<u16>,
    pub(crate) unit: Option<String>,
    /// The following describe the start of a member without a unit.
    pub(crate) user: Option<String>,
    pub(crate) program: PathBuf,
    /// What a shell needs before the program, and after it.
    pub(crate) before: String,
    pub(crate) after: String,
    /// Whether the operator has set up a separate member beside it.
    pub(crate) is_dismissed: bool,
}

impl Entry {
    pub(crate) fn of(server: &Installation, config: &Config) -> Self {
        let data_dir = config.member.data_dir.clone();
        let unit = server.unit().map(|unit| unit.service.name());
        let entry = Self {
            name: config.member.name.clone(),
            mount_point: mount_point(&data_dir),
            data_dir,
            ports: ports(config),
            ..Self::default()
        };
        let Some(process) = server.process() else { return Self { unit, ..entry } };
        let launch = &server.launch;
        let secrets = Vec::from_iter(launch.given().into_iter().filter(|it| it.is_secret));
        let is_public = |text: &str| !secrets.iter().any(|it| text.contains(&it.value));
        let variables = launch.variables.iter();
        let variables = variables.filter(|(name, it)| name.starts_with("ETCD_") && is_public(it));
        let variables: String =
            variables.map(|(name, value)| format!("{name}={} ", shell_word(value))).collect();
        // A flag that is secret stays, without its value, which only a first start needs.
        let words = launch.args.iter().map(|word| {
            let word = word.to_string_lossy().into_owned();
            shell_word(&secrets.iter().fold(word, |word, it| word.replace(&it.value, "")))
        });
        let program = std::fs::read_link(format!("/proc/{process}/exe")).unwrap_or_default();
        Self {
            user: server.user.as_deref().map(crate::machine::user_name),
            program: program.to_string_lossy().trim_end_matches(" (deleted)").into(),
            before: format!("cd {} && {variables}", shell_path(&launch.directory)),
            after: Vec::from_iter(words).join(" "),
            ..entry
        }
    }

    /// The shell command that starts a member without a unit.
    pub(crate) fn command(&self) -> String {
        let command = format!("{}{} {}", self.before, shell_path(&self.program), self.after);
        command.trim_end().to_owned()
    }

    /// False if the data may only be on a disk that is not mounted.
    fn is_deleted(&self) -> bool {
        !may_hold_data(&self.data_dir) && mount_point(&self.mount_point) == self.mount_point
    }
}

/// The top of the file system that has `path`, or would have it.
fn mount_point(path: &Path) -> PathBuf {
    let real = path.ancestors().find_map(|it| it.canonicalize().ok()).unwrap_or_default();
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let own = real.ancestors().take_while(|it| device(it) == device(&real));
    own.last().map(Path::to_owned).unwrap_or_default()
}

fn stored() -> Result<Vec<Entry>, String> {
    let entries = read_json(FILE.as_ref()).map(Option::unwrap_or_default);
    entries.map_err(|error| format!("the record of its members cannot be read ({error})"))
}

/// The entries, brought up to date as far as `sight` allows.
pub(super) fn read(sight: Sight) -> Result<Vec<Entry>, String> {
    let mut entries = stored()?;
    if sight == Sight::Sandbox {
        return Ok(entries);
    }
    entries.retain(|entry| !entry.is_deleted());
    for entry in entries.iter_mut().filter(|entry| entry.unit.is_none()) {
        // The Go etcd cannot start on data that has been converted since.
        if matches!(inspect(&entry.data_dir, None), Ok(Contents::Member(_))) {
            entry.program = OUR_PROGRAM.into();
        }
    }
    Ok(entries)
}

fn write(entries: &[Entry]) -> Result<(), CommandError> {
    if stored().map_err(CommandError::Failed)? == entries {
        return Ok(());
    }
    if entries.is_empty() {
        return Ok(remove_file(FILE.as_ref()).map(drop)?);
    }
    let text = serde_json::to_string_pretty(entries)
        .map_err(|error| CommandError::Failed(format!("cannot write {FILE}: {error}")))?;
    Ok(write_all(&[New::public(FILE.as_ref(), &(text + "\n"), None)])?)
}

impl Survey {
    /// Records what a survey with the whole sight has found. The members whose data directories are
    /// among `dismissed` no longer keep the package's unit from creating a store.
    pub(crate) fn record(&self, dismissed: &[PathBuf]) -> Result<(), CommandError> {
        let mut entries = Vec::from_iter(self.members.iter().filter_map(|it| it.entry.clone()));
        for entry in &mut entries {
            entry.is_dismissed |= dismissed.iter().any(|dir| is_same(dir, &entry.data_dir));
        }
        write(&entries)
    }
}

/// Adds a member that leaves the package's unit, unless it is known.
pub(crate) fn add(entry: Entry) -> Result<(), CommandError> {
    let mut entries = stored().map_err(CommandError::Failed)?;
    if !entries.iter().any(|known| is_same(&known.data_dir, &entry.data_dir)) {
        entries.push(entry);
    }
    write(&entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_config::Launch;
    use etcd_installation::Starter;

    #[test]
    fn the_released_record_is_read() {
        let sample = include_str!("../../../../tests/released/transition/other-members.json");
        let entries: Vec<Entry> = serde_json::from_str(sample).unwrap();
        assert_eq!(entries[0].command(), "cd /opt && /opt/etcd/etcd --data-dir /opt/etcd/data");
        assert_eq!(entries[1].unit.as_deref(), Some("etcd3.service"));
    }

    #[test]
    fn data_counts_as_deleted_only_on_a_disk_that_is_mounted() {
        let home = tempfile::tempdir().unwrap();
        let data_dir = home.path().join("disk/data");
        let entry = Entry { mount_point: mount_point(&data_dir), data_dir, ..Entry::default() };
        assert!(entry.is_deleted());
        let unmounted = Entry { mount_point: home.path().join("disk"), ..entry };
        assert!(!unmounted.is_deleted());
        std::fs::create_dir(&unmounted.mount_point).unwrap();
        assert!(!unmounted.is_deleted());
    }

    #[test]
    fn an_entry_has_no_secret() {
        let flags = ["--name=db1".into(), "--discovery-password".into(), "hush1".into()];
        let variables = [("ETCD_DISCOVERY", "https://me:hush2@a/b"), ("KEY", "hush3")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let server = Installation {
            starter: Starter::Hand { process: Some(std::process::id()) },
            launch: Launch::new(&flags, variables),
            user: None,
        };
        let command = Entry::of(&server, &Config::default()).command();
        assert!(command.contains("name=db1") && !command.contains("hush"), "{command}");
    }
}
