//! Finds how the Go etcd is started: from the command line, its systemd unit, or its process.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::config::service;
use etcd_config::Launch;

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
        let mut without_unit = "there is no etcd.service".to_owned();
        if let Some(service) = service(current) {
            match service.launch()? {
                (launch, None) => {
                    let description = service.unit.display().to_string();
                    return Ok(Self { launch, description, process: None });
                }
                (_, Some(_)) => without_unit = "etcd.service runs another program".to_owned(),
            }
        }
        match servers().as_slice() {
            [process] => Self::of_process(*process),
            [] => Err(format!("{without_unit}, and no etcd runs: give the server's flags")),
            several => Err(format!(
                "{without_unit}, and several etcd run: choose one of {several:?} with --pid"
            )),
        }
    }

    pub(super) fn of_process(process: u32) -> Result<Self, String> {
        let unreadable = |error| {
            format!(
                "cannot read the settings of process {process}: {error}; if it runs, run this as root"
            )
        };
        let args = strings(process, "cmdline").map_err(unreadable)?;
        let variables = strings(process, "environ").map_err(unreadable)?;
        let variables = variables.iter().filter_map(|variable| {
            let (name, value) = variable.to_str()?.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        });
        let mut launch = Launch::new(args.get(1..).unwrap_or_default(), variables);
        launch.directory = fs::read_link(format!("/proc/{process}/cwd")).map_err(unreadable)?;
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
            "{} is another directory for process {process}: run this in its container, or give its \
             flags with the paths of this machine",
            own.display()
        ))
    }
}

/// The strings of a file in `/proc/PID`, each of which ends with a zero byte.
fn strings(process: u32, file: &str) -> std::io::Result<Vec<OsString>> {
    let bytes = fs::read(format!("/proc/{process}/{file}"))?;
    let all = bytes.split_inclusive(|byte| *byte == 0);
    Ok(all.map(|one| OsStr::from_bytes(one.strip_suffix(&[0]).unwrap_or(one)).into()).collect())
}

/// The processes named `etcd` that run no subcommand.
fn servers() -> Vec<u32> {
    let is_server = |process: &u32| {
        let words = strings(*process, "cmdline").unwrap_or_default();
        words.first().is_some_and(|program| Path::new(program).ends_with("etcd"))
            && words.get(1).is_none_or(|word| word.as_bytes().starts_with(b"-"))
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_server).collect()
}
