//! The user and the groups of a unit, and what the kernel lets them do.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{Access, Mode, OFlags, access, open};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};
use rustix::thread::{
    CapabilitySet, CapabilitySets, set_capabilities, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};

/// The user that the packages create for the member.
pub(crate) const PACKAGES_USER: &str = "etcd";

#[derive(Clone, Debug)]
pub struct ServiceUser {
    pub(crate) name: String,
    pub uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
}

impl ServiceUser {
    /// By the values of `User=` and `Group=`. The error is a clause about the one that is missing.
    pub fn named(user: Option<&str>, group: Option<&str>) -> Result<Self, String> {
        let name = user.unwrap_or("root");
        let entry = entry("passwd", name).unwrap_or_default();
        let number = |index: usize| entry.get(index).and_then(|field| field.parse().ok());
        let uid = number(2).or_else(|| name.parse().ok());
        let uid = uid.ok_or_else(|| format!("the user of User={name} does not exist"))?;
        let gid = match group {
            Some(group) => group_id(group)
                .ok_or_else(|| format!("the group of Group={group} does not exist"))?,
            None => number(3).unwrap_or(uid),
        };
        let listed = output("id", &["-G", "--", name]).unwrap_or_default();
        let groups = listed.split_whitespace().filter_map(|id| id.parse().ok());
        // `Group=` takes the place of the primary group.
        let groups = groups.filter(|id| Some(*id) != number(3)).collect();
        Ok(Self { name: name.to_owned(), uid, gid, groups })
    }

    pub(crate) fn is_in(&self, gid: u32) -> bool {
        self.gid == gid || self.groups.contains(&gid)
    }

    /// `USER:GROUP`, for chown(1).
    pub(crate) fn as_owner(&self) -> String {
        format!("{}:{}", self.name, group_name(self.gid))
    }

    /// Asks the kernel whether this user, without capabilities, may use `path` itself, whatever the
    /// directories above it allow. `None` unless this process may take another user's IDs.
    pub(crate) fn may(&self, wanted: Access, path: &Path) -> Option<Result<(), Errno>> {
        let file = File::from(open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?);
        let as_user = || {
            let groups: Vec<_> = self.groups.iter().copied().map(Gid::from_raw).collect();
            let uid = Uid::from_raw(self.uid);
            let gid = Gid::from_raw(self.gid);
            set_thread_groups(&groups).ok()?;
            set_thread_res_gid(gid, gid, gid).ok()?;
            set_thread_res_uid(uid, uid, uid).ok()?;
            let none = CapabilitySet::empty();
            let sets = CapabilitySets { effective: none, permitted: none, inheritable: none };
            set_capabilities(None, sets).ok()?;
            let link = format!("/proc/self/fd/{}", file.as_raw_fd());
            // Some old kernels close this directory to a thread that has changed its user.
            access(&link, Access::EXISTS).ok()?;
            Some(access(&link, wanted))
        };
        std::thread::scope(|scope| scope.spawn(as_user).join().ok()?)
    }
}

pub(crate) fn is_packages_user(uid: u32) -> bool {
    entry("passwd", PACKAGES_USER).is_some_and(|fields| fields.get(2) == Some(&uid.to_string()))
}

pub(crate) fn group_id(group: &str) -> Option<u32> {
    group.parse().ok().or_else(|| entry("group", group)?.get(2)?.parse().ok())
}

pub(crate) fn group_name(gid: u32) -> String {
    name_in("group", gid)
}

pub(crate) fn user_name(uid: u32) -> String {
    name_in("passwd", uid)
}

fn name_in(database: &str, id: u32) -> String {
    let id = id.to_string();
    entry(database, &id).and_then(|fields| fields.into_iter().next()).unwrap_or(id)
}

/// getent(1) also knows the users of a directory service.
fn entry(database: &str, key: &str) -> Option<Vec<String>> {
    let line = output("getent", &[database, "--", key])?;
    Some(line.trim_end().split(':').map(str::to_owned).collect())
}

/// Each command runs once, because a directory service may be slow, and only short-lived tools ask.
pub(crate) fn output(program: &str, words: &[&str]) -> Option<String> {
    static KNOWN: Mutex<BTreeMap<String, Option<String>>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.entry(format!("{program} {words:?}")).or_insert_with(|| run(program, words)).clone()
}

fn run(program: &str, words: &[&str]) -> Option<String> {
    // The caller's PATH may lack the system's programs.
    let mut command = Command::new(program);
    let Output { status, stdout, .. } =
        command.env("PATH", "/usr/bin:/bin").args(words).output().ok()?;
    status.success().then(|| String::from_utf8_lossy(&stdout).into_owned())
}
