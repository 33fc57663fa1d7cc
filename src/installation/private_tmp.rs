//! Keeps lasting files out of the `/tmp` and `/var/tmp` that `PrivateTmp=` gives a service.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use crate::denial::Sandbox;
use crate::process::service_in;
use crate::route::resolve;

const DIRECTORIES: [&str; 2] = ["/tmp", "/var/tmp"];

/// A file or directory that must outlive a stop of the service.
#[derive(Clone, Debug)]
pub struct Lasting {
    /// What it is, such as `the data directory`.
    pub what: &'static str,
    pub path: PathBuf,
    pub is_file: bool,
    /// What the operator changes, such as `the setting data-dir`.
    pub setting: String,
    /// A directory for it in which the package's unit can write.
    pub safe_dir: &'static str,
}

impl Lasting {
    /// Fails with the reason and the cure if systemd would delete this when it stops this process.
    pub fn check(&self) -> Result<(), String> {
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        let target = resolve(&self.path);
        let unit = private_to(&target, &read("/proc/self/mountinfo"), &read("/proc/self/cgroup"));
        let is_started_by_systemd = std::env::var("SYSTEMD_EXEC_PID")
            .is_ok_and(|process| process == std::process::id().to_string());
        // Another program's service, such as a CI agent, starts etcd on temporary files on purpose.
        let unit = unit.filter(|unit| is_started_by_systemd || unit.starts_with("etcd"));
        unit.map_or(Ok(()), |unit| Err(self.refusal(&target, &unit)))
    }

    /// What [`Self::check`] will say in `unit`.
    pub(crate) fn foresee(&self, unit: &str, sandbox: &Sandbox<'_>) -> Option<String> {
        let target = resolve(&self.path);
        sandbox.is_in_private_tmp(&target).then(|| self.refusal(&target, unit))
    }

    fn refusal(&self, target: &Path, unit: &str) -> String {
        let Self { what, path, is_file, setting, safe_dir } = self;
        let shown = target.display();
        let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        let leads =
            if path == target { String::new() } else { format!(", which leads to {shown},") };
        let mut text = format!(
            "{what} {}{leads} is in a private temporary directory of {unit} (PrivateTmp), which \
             systemd creates empty at every start and deletes at every stop. Change {setting} to a \
             path below {safe_dir}",
            path.display()
        );
        let dir = if *is_file { etcd_base::files::parent(target) } else { target };
        if DIRECTORIES.iter().any(|whole| dir == resolve(whole.as_ref())) {
            return text;
        }
        let bound = dir.display().to_string();
        let bound = if bound.contains(' ') { format!("\"{bound}\"") } else { bound };
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "; if {shown} exists outside the service, first move it there and give it to the \
             service's user. To keep the path instead, create {} for that user, run `systemctl \
             edit {unit}`, and add [Service] BindPaths={bound} (on CentOS 7, PrivateTmp=false)",
            dir.display()
        );
        text
    }
}

/// A line of `/proc/self/mountinfo`.
struct Mount<'a> {
    id: &'a str,
    parent: &'a str,
    device: &'a str,
    /// The directory of the file system that is mounted.
    root: &'a str,
    point: PathBuf,
    is_tmpfs: bool,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut fields = mount.split(' ');
        Some(Self {
            id: fields.next()?,
            parent: fields.next()?,
            device: fields.next()?,
            root: fields.next()?,
            point: fields.next()?.replace(r"\040", " ").replace(r"\134", r"\").into(),
            is_tmpfs: filesystem.starts_with("tmpfs "),
        })
    }

    /// The unit in a root such as `/tmp/systemd-private-BOOT-etcd.service-RANDOM/tmp`.
    fn owner(&self) -> Option<&'a str> {
        let name = self.root.split('/').find_map(|name| name.strip_prefix("systemd-private-"))?;
        Some(name.split_once('-')?.1.rsplit_once('-')?.0)
    }
}

/// The mount that holds `path`. A mount hides the earlier ones below its mount point.
fn holder<'a>(path: &Path, mounts: &'a [Mount<'a>]) -> Option<&'a Mount<'a>> {
    let on_path = || mounts.iter().filter(|mount| path.starts_with(&mount.point));
    let is_on =
        |upper: &Mount<'_>, lower: &Mount<'_>| upper.parent == lower.id && upper.id != lower.id;
    let depth = |mount: &&Mount<'_>| mount.point.components().count();
    let lowest = on_path().filter(|mount| !mounts.iter().any(|lower| is_on(mount, lower)));
    let stack = std::iter::successors(lowest.min_by_key(depth), |lower| {
        on_path().filter(|upper| is_on(upper, lower)).min_by_key(depth)
    });
    stack.take(mounts.len()).last()
}

/// The unit whose private directory holds `path`, by a process's `mountinfo` and `cgroup`.
fn private_to(path: &Path, mountinfo: &str, cgroups: &str) -> Option<String> {
    let mounts: Vec<_> = mountinfo.lines().filter_map(Mount::parse).collect();
    let holder = holder(path, &mounts)?;
    // `PrivateTmp=disconnected` mounts the directories `tmp` and `var-tmp` of a new tmpfs.
    let is_disconnected = holder.is_tmpfs
        && mounts.iter().any(|mount| mount.device == holder.device && mount.root == "/var-tmp");
    holder.owner().or_else(|| service_in(cgroups).filter(|_| is_disconnected)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
        21 20 0:30 / /tmp rw shared:2 - tmpfs tmpfs rw\n\
        22 20 8:2 / /var/tmp/disk rw - xfs /dev/sda2 rw\n";

    fn unit(path: &str, more_mounts: &str) -> Option<String> {
        private_to(path.as_ref(), &format!("{HOST}{more_mounts}"), "0::/system.slice/my.service\n")
    }

    #[test]
    fn the_visible_mount_decides_and_not_the_path() {
        let private = "\
            30 21 0:30 /systemd-private-0a1b-etcd-backup.service-Ab1/tmp /tmp rw - tmpfs tmpfs rw\n\
            31 20 8:1 /var/tmp/systemd-private-0a1b-etcd-backup.service-Cd2/tmp /var/tmp rw - ext4 a rw\n\
            32 31 8:1 /var/tmp/my\\040data /var/tmp/my\\040data rw - ext4 a rw\n";
        for path in ["/tmp", "/tmp/a/b", "/var/tmp/disk/a", "/var/tmp/my"] {
            assert_eq!(unit(path, private).as_deref(), Some("etcd-backup.service"), "{path}");
            assert_eq!(unit(path, ""), None, "{path}");
        }
        for path in ["/var/lib/etcd", "/tmpfiles", "/var/tmp/my data/a"] {
            assert_eq!(unit(path, private), None, "{path}");
        }
    }

    #[test]
    fn a_disconnected_tmpfs_is_private() {
        let private = "30 21 0:41 /tmp /tmp rw - tmpfs tmpfs rw\n\
            31 20 0:41 /var-tmp /var/tmp rw - tmpfs tmpfs rw\n\
            32 30 0:30 /bound /tmp/bound rw - tmpfs tmpfs rw\n";
        for path in ["/tmp/a", "/var/tmp/a"] {
            assert_eq!(unit(path, private).as_deref(), Some("my.service"), "{path}");
        }
        assert_eq!(unit("/tmp/bound/a", private), None);
    }

    #[test]
    fn the_cure_never_gives_away_all_of_tmp() {
        let refusal = |path: &str| {
            let setting = "the setting".to_owned();
            let log = Lasting {
                what: "the log",
                path: path.into(),
                is_file: true,
                setting,
                safe_dir: "/a",
            };
            log.refusal(path.as_ref(), "etcd.service")
        };
        assert!(refusal("/tmp/my logs/audit.log").contains("BindPaths=\"/tmp/my logs\" "));
        assert!(refusal("/tmp/audit.log").ends_with("Change the setting to a path below /a"));
    }
}
