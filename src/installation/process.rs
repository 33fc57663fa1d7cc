//! Describes a member that runs, from `/proc`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use crate::trust::ProcessIds;
use crate::{Installation, Starter};
use etcd_config::{Launch, Service};

impl Installation {
    pub fn of_process(process: u32) -> io::Result<Self> {
        let args = strings(process, "cmdline")?;
        let variables = strings(process, "environ")?;
        let variables = variables.iter().filter_map(|variable| {
            let (name, value) = variable.to_str()?.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        });
        let mut launch = Launch::new(args.get(1..).unwrap_or_default(), variables);
        launch.directory = fs::read_link(format!("/proc/{process}/cwd"))?;
        Ok(Self { starter: Starter::Hand { process: Some(process) }, launch, user: user(process) })
    }

    /// The servers whose settings this user may read and trust, and whose paths and ports mean the same here.
    pub fn running() -> Vec<Self> {
        let is_beside = |process: &u32| {
            let is_shared = |name| {
                inode(format!("/proc/self/{name}")) == inode(format!("/proc/{process}/{name}"))
            };
            is_shared("root") && is_shared("ns/net")
        };
        let processes = server_processes().into_iter().filter(is_beside);
        let trusted = |process| {
            let ids = ids(process)?;
            Self::of_process(process).ok().filter(|server| ids.can_use(server))
        };
        processes.filter_map(trusted).collect()
    }

    /// The daemon's description of itself. Its user need not be able to read the environment files.
    pub fn of_this_process(mut launch: Launch) -> Self {
        launch.directory = std::env::current_dir().unwrap_or_default();
        let is_in_unit = own_unit().is_some_and(|unit| unit == "etcd.service");
        let service = Service::find(launch.variable("SYSTEMD_UNIT_PATH")).filter(|_| is_in_unit);
        let process = std::process::id();
        match service.and_then(|service| service.settings_for(&launch).ok()) {
            Some(unit) if unit.wrapper.is_none() => Self::of_unit(launch, unit),
            _ => {
                let starter = Starter::Hand { process: Some(process) };
                Self { starter, launch, user: user(process) }
            }
        }
    }
}

/// The service in whose control group this process runs.
pub fn own_unit() -> Option<String> {
    service_in(&fs::read_to_string("/proc/self/cgroup").ok()?).map(str::to_owned)
}

pub(crate) fn service_in(cgroups: &str) -> Option<&str> {
    cgroups.rsplit(['/', '\n']).find(|name| name.ends_with(".service"))
}

/// Whether an absolute path leads a process to the same file as this one. It may have other mounts.
pub fn sees_same_file(process: u32, path: &Path) -> bool {
    inode(path) == inode(format!("/proc/{process}/root{}", path.display()))
}

fn inode(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

/// The processes named `etcd` that run no subcommand.
pub fn server_processes() -> Vec<u32> {
    let is_server = |process: &u32| {
        // Unlike the name, the command line of a process that is stuck in the kernel blocks its reader.
        let name = fs::read_to_string(format!("/proc/{process}/comm")).unwrap_or_default();
        let words = name.contains("etcd").then(|| strings(*process, "cmdline").ok());
        let words = words.flatten().unwrap_or_default();
        words.first().is_some_and(|program| Path::new(program).ends_with("etcd"))
            && starts_server(words.get(1..).unwrap_or_default())
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_server).collect()
}

/// Whether these arguments of `etcd` name no subcommand.
pub fn starts_server(args: &[OsString]) -> bool {
    args.first().is_none_or(|word| word.as_bytes().starts_with(b"-"))
}

fn user(process: u32) -> Option<String> {
    Some(ids(process)?.user.to_string())
}

/// The real user, because anyone can run a setuid program under the name etcd.
fn ids(process: u32) -> Option<ProcessIds> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let numbers = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.split_whitespace().filter_map(|number| number.parse().ok())
    };
    let groups = numbers("Gid:").take(1).chain(numbers("Groups:")).collect();
    Some(ProcessIds { user: numbers("Uid:").next()?, groups })
}

/// The strings of a file in `/proc/PID`, each of which ends with a zero byte.
fn strings(process: u32, file: &str) -> io::Result<Vec<OsString>> {
    let bytes = fs::read(format!("/proc/{process}/{file}"))?;
    let all = bytes.split_inclusive(|byte| *byte == 0);
    Ok(all.map(|one| OsStr::from_bytes(one.strip_suffix(&[0]).unwrap_or(one)).into()).collect())
}
