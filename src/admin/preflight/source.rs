//! Finds how the Go etcd is started: from the command line, its systemd unit, or its process.

use std::path::{Path, PathBuf};

use super::binaries;
use crate::config::service;
use crate::key_advice::advise_for;
use crate::machine::survey::{Found, Survey};
use crate::machine::systemctl;
use etcd_base::memory::{self, Limit};
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_config::Launch;
use etcd_installation::{Installation, Starter, sees_same_file, server_processes};

pub(super) struct Source {
    pub(super) launch: Launch,
    pub(super) description: String,
    pub(super) process: Option<u32>,
    pub(super) unit: Option<String>,
    /// The file that the unit or the process runs.
    pub(super) binary: Option<PathBuf>,
}

impl Source {
    /// The settings of `current` if it has any; otherwise the unit's, which count at the next
    /// start; otherwise those of the only server on this machine.
    pub(super) fn find(current: &Launch) -> Result<Self, String> {
        if current.first_setting().is_some() {
            return Ok(Self::of_flags(current.clone()));
        }
        let mut service = service(current)?;
        // The package's unit has no member yet if a shell or another unit has started one.
        let has_packages_dir =
            |it: &Installation| it.pki_dir().as_deref() == Some(DEFAULT_DIR.as_ref());
        if service.as_ref().is_some_and(has_packages_dir) {
            let survey = Survey::of_this_machine(&current.variables)?;
            match survey.hidden_member() {
                Some(Found { unit: None, process: Some(id), .. }) => return Self::of_process(*id),
                Some(Found { installation: Some(unit), .. }) => service = Some(unit.clone()),
                Some(Found { name, data_dir, .. }) => {
                    return Err(format!(
                        "the member {name}, with the data in {}, is not running: pass its flags",
                        data_dir.display()
                    ));
                }
                None => {}
            }
        }
        let without_unit = match service.inspect(advise_for) {
            Some(Installation { starter: Starter::Unit(unit), launch, .. })
                if unit.wrapper.is_none() =>
            {
                let description = unit.service.unit.display().to_string();
                let binary = binaries::of_unit(&unit);
                let unit = Some(unit.service.name());
                return Ok(Self { launch, description, process: None, unit, binary });
            }
            Some(_) => "etcd.service runs another program",
            None => "there is no etcd.service",
        };
        match server_processes().as_slice() {
            [process] => Self::of_process(*process),
            [] => Err(format!(
                "{without_unit}, and no etcd process is running: pass the server's flags"
            )),
            several => Err(format!(
                "{without_unit}, and several etcd processes are running: choose one of \
                 {several:?} with --pid"
            )),
        }
    }

    pub(super) fn of_flags(launch: Launch) -> Self {
        let description = "the given flags and variables".to_owned();
        Self { launch, description, process: None, unit: None, binary: None }
    }

    pub(super) fn of_process(process: u32) -> Result<Self, String> {
        let unreadable = |error| {
            format!(
                "cannot read the settings of process {process}: {error}; if the process \
                 is running, run this as root"
            )
        };
        let launch =
            Installation::of_process(process).inspect(advise_for).map_err(unreadable)?.launch;
        let description = format!("process {process}, started in {}", launch.directory.display());
        let binary = binaries::of_process(process);
        Ok(Self { launch, description, process: Some(process), unit: None, binary })
    }

    /// The limit that the server would have. With flags, this command stands for the server.
    pub(super) fn memory_limit(&self, setting: Option<u64>) -> Limit {
        let Some(unit) = &self.unit else {
            return Limit::of_member(setting, memory::cgroup_limit(self.process));
        };
        let names = ["MainPID", "MemoryMax", "MemoryHigh", "MemoryLimit"];
        let [process, limits @ ..] = systemctl::properties(unit, names).unwrap_or_default();
        // The cgroup of a running service also has the limits of its slice.
        let of_process = process.and_then(|id| memory::cgroup_limit(Some(id.parse().ok()?)));
        let limits = limits.into_iter().filter_map(|bytes| bytes?.parse().ok());
        Limit::of_member(setting, limits.chain(of_process).min())
    }

    /// Changes to the server's working directory, where its relative paths begin.
    pub(super) fn enter(&self) -> Result<(), String> {
        let directory = &self.launch.directory;
        if directory.as_os_str().is_empty() {
            return Ok(());
        }
        std::env::set_current_dir(directory).map_err(|error| {
            format!("cannot enter {}, the server's working directory: {error}", directory.display())
        })
    }

    /// Fails if the process has another directory under that name, as in a container.
    pub(super) fn check_same_directory(&self, data_dir: &Path) -> Result<(), String> {
        let Some(process) = self.process else { return Ok(()) };
        let own = self.launch.directory.join(data_dir);
        if sees_same_file(process, &own) {
            return Ok(());
        }
        Err(format!(
            "{} refers to a different directory inside process {process}: run this command in \
             the process's container, or pass its flags with the paths of this machine",
            own.display()
        ))
    }
}
