//! Finds how the Go etcd is started: from the command line, its systemd unit, or its process.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::config::service;
use crate::key_advice::advise_for;
use etcd_config::Launch;
use etcd_installation::{Installation, Starter, server_processes};

pub(super) struct Source {
    pub(super) launch: Launch,
    pub(super) description: String,
    pub(super) process: Option<u32>,
}

impl Source {
    /// The settings of `current` if it has any; otherwise the unit's, which count at the next
    /// start; otherwise those of the only server on this machine.
    pub(super) fn find(current: &Launch) -> Result<Self, String> {
        if current.first_setting().is_some() {
            let description = "the given flags and variables".to_owned();
            return Ok(Self { launch: current.clone(), description, process: None });
        }
        let without_unit = match service(current)?.inspect(advise_for) {
            Some(Installation { starter: Starter::Unit(unit), launch, .. })
                if unit.wrapper.is_none() =>
            {
                let description = unit.service.unit.display().to_string();
                return Ok(Self { launch, description, process: None });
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

    pub(super) fn of_process(process: u32) -> Result<Self, String> {
        let unreadable = |error| {
            format!(
                "cannot read the settings of process {process}: {error}; if the process \
                 is running, run this as root"
            )
        };
        let launch =
            Installation::of_process(process).inspect(advise_for).map_err(unreadable)?.launch;
        Ok(Self { launch, description: format!("process {process}"), process: Some(process) })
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
        let theirs = format!("/proc/{process}/root{}", own.display());
        let inode = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
        if inode(&own) == inode(Path::new(&theirs)) {
            return Ok(());
        }
        Err(format!(
            "{} refers to a different directory inside process {process}: run this command in \
             the process's container, or pass its flags with the paths of this machine",
            own.display()
        ))
    }
}
