//! Compares a need with owners and modes.
//!
//! Root pastes the commands minutes later. So below a directory of the service's user, who could
//! swap a name for a link meanwhile, they change only that directory's own entries, without
//! following a link.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;

use super::examiner::Examiner;
use super::needs::Use;
use super::sandbox::is_top;
use crate::directories::{is_of_unit, is_packages};
use crate::service_user::{group_name, is_packages_user, user_name};
use etcd_base::files::parent;
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_storage::datadir::{BACKUPS, OWN, is_ignored};

/// Higher IDs are those of people's groups, which no service should join.
const MAX_SYSTEM_GROUP: u32 = 999;
pub(super) const FILL: Access = Access::READ_OK.union(Access::WRITE_OK).union(Access::EXEC_OK);

impl Examiner<'_> {
    pub(super) fn pass(&mut self, dir: &Path) -> Option<String> {
        let found = dir.metadata().ok().filter(|_| self.denies(Access::EXEC_OK, dir))?;
        let reason = Some(describe(dir, &found));
        if self.follow_member(dir, &found) || self.reclaim(dir, &found) {
            return reason;
        }
        if self.is_services(dir, &found) {
            self.take(dir);
        } else if is_packages(dir) {
            self.cure.instruct(format!("Choose a path outside {}.", dir.display()));
        } else if !self.join_group(&found, 0o010) {
            let (class, whom) = match self.user.is_in(found.gid()) {
                true => ('g', "the directory's group"),
                false => ('o', "every user"),
            };
            self.cure.run(format!("chmod {class}+x {}", shell_path(dir)));
            self.cure.cost(format!("{whom} can pass through {}, but not list it", dir.display()));
        }
        reason
    }

    pub(super) fn read(&mut self, file: &Path, usage: &Use) -> Option<String> {
        let (access, bits, letters) = match usage {
            Use::Run => (Access::EXEC_OK, 0o010, "rx"),
            _ => (Access::READ_OK, 0o040, "r"),
        };
        let found = file.metadata().ok().filter(|_| self.denies(access, file))?;
        let reason = Some(describe(file, &found));
        if self.follow_member(file, &found)
            || self.reclaim(file, &found)
            || self.join_group(&found, bits)
        {
            return reason;
        }
        let shown = shell_path(file);
        let name = shell_word(&self.user.name);
        if found.uid() == self.user.uid {
            self.cure.run(format!("chmod u+{letters} {shown}"));
        } else if self.is_services(file, &found) || (*usage == Use::ReadKey && found.uid() == 0) {
            self.cure.run(format!("chown -h {name} {shown}"));
            self.cure.cost(format!("{} belongs to {name}", file.display()));
        } else {
            let group = shell_word(&group_name(self.user.gid));
            self.cure.run(format!("chgrp {group} {shown} && chmod g+{letters} {shown}"));
            self.cure.cost(format!("the group {group} can read {}", file.display()));
        }
        reason
    }

    /// `file` is the log that the directory is for.
    pub(super) fn fill(
        &mut self,
        dir: &Path,
        file: Option<&Path>,
        may_create: bool,
    ) -> Option<String> {
        let Ok(found) = dir.metadata() else { return self.create(dir, may_create) };
        let shown = dir.display();
        if self.user.may(FILL, dir) == Some(Err(Errno::ROFS)) {
            self.cure.instruct(format!("Check the disk of {shown}, and mount it for writing."));
            return Some("its file system is mounted read-only".to_owned());
        }
        let reason = self.denies(FILL, dir).then(|| describe(dir, &found))?;
        if self.follow_member(dir, &found) || self.reclaim(dir, &found) {
            return Some(reason);
        }
        if self.is_own(dir, file) {
            self.take(dir);
        } else {
            self.cure.instruct(format!("Choose a directory for this service alone, not {shown}."));
        }
        Some(reason)
    }

    pub(super) fn append(&mut self, file: &Path, is_rotated: bool) -> Option<String> {
        let dir = parent(file);
        let Ok(found) = file.metadata() else { return self.fill(dir, Some(file), is_rotated) };
        let of_dir = if is_rotated { self.fill(dir, Some(file), true) } else { self.pass(dir) };
        if of_dir.is_some() || !self.denies(Access::WRITE_OK, file) {
            return of_dir;
        }
        if !self.reclaim(file, &found) {
            let owner = shell_word(&self.user.as_owner());
            self.cure.run(format!("chown -h {owner} {}", shell_path(file)));
        }
        Some(describe(file, &found))
    }

    fn create(&mut self, dir: &Path, may_create: bool) -> Option<String> {
        let above = dir.ancestors().find(|it| it.exists() || self.is_prepared(it))?;
        let is_users = !self.denies(FILL, above);
        if above == dir || (may_create && is_users && self.sandbox.read_only_by(above).is_none()) {
            return None;
        }
        let name = shell_word(&self.user.name);
        let shown = shell_path(dir);
        if self.users_directories_above(dir).is_empty() {
            let group = shell_word(&group_name(self.user.gid));
            self.cure.run(format!("install -d -o {name} -g {group} -m 700 {shown}"));
        } else if is_users {
            self.cure.run(format!("runuser -u {name} -- mkdir -p -m 700 {shown}"));
        } else {
            self.cure.instruct(format!("Create {shown} for the user {name}."));
        }
        Some(format!(
            "{} does not exist (if a disk must be mounted or data moved there, do that first)",
            dir.display()
        ))
    }

    fn take(&mut self, dir: &Path) {
        self.stop_unless_empty(dir);
        let owner = shell_word(&self.user.as_owner());
        let shown = shell_path(dir);
        self.cure.run(format!("chown -hR {owner} {shown} && chmod 700 {shown}"));
        self.cure.cost(format!("only {} can use {}", self.user.name, dir.display()));
        self.prepared.push(dir.to_owned());
    }

    /// Handles a path below a directory of the service's user. False if the path is elsewhere.
    fn reclaim(&mut self, path: &Path, found: &Metadata) -> bool {
        let above = self.users_directories_above(path);
        let name = shell_word(&self.user.name);
        let shown = shell_path(path);
        let chmod = format!("runuser -u {name} -- chmod u+rwX,go= {shown}");
        if above.is_empty() {
            return false;
        }
        if found.uid() == self.user.uid {
            self.cure.run(chmod);
        } else if above == [parent(path)] && (found.is_dir() || found.nlink() == 1) {
            self.stop_unless_empty(path);
            self.cure.run(format!("chown -hR {} {shown}", shell_word(&self.user.as_owner())));
            if found.is_dir() {
                self.cure.run(chmod);
            }
        } else {
            self.cure.instruct(format!("If {shown} is the service's, give it to the user {name}."));
        }
        self.prepared.push(path.to_owned());
        true
    }

    /// A service that still runs as the former owner would fail.
    fn stop_unless_empty(&mut self, dir: &Path) {
        if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
            self.cure.stop(&self.unit);
        }
    }

    fn users_directories_above(&self, path: &Path) -> Vec<PathBuf> {
        let is_users = |dir: &&Path| {
            self.user.uid != 0 && dir.metadata().is_ok_and(|found| found.uid() == self.user.uid)
        };
        path.ancestors().skip(1).filter(is_users).map(Path::to_owned).collect()
    }

    /// To take a file of the member's would stop the member.
    fn follow_member(&mut self, path: &Path, found: &Metadata) -> bool {
        let member = self.members_user.clone().filter(|_| self.is_members(path, found));
        let Some(member) = member.filter(|_| self.may_follow_member) else { return false };
        self.cure.line(format!("User={}", member.name));
        self.cure.line(format!("Group={}", group_name(member.gid)));
        self.cure.cost(format!("the service runs as {}, like the member", member.name));
        self.user = member;
        true
    }

    fn is_members(&self, path: &Path, found: &Metadata) -> bool {
        let is_owner = |uid| uid == found.uid() && uid != self.user.uid;
        self.members_user.as_ref().is_some_and(|member| is_owner(member.uid))
            && (found.uid() != 0 || is_of_unit("etcd.service", path))
    }

    /// Whether the path is left from an earlier user of this service.
    fn is_services(&self, path: &Path, found: &Metadata) -> bool {
        let is_left = is_packages_user(found.uid()) && self.unit != "etcd-issuer.service";
        !self.is_members(path, found)
            && (is_of_unit(&self.unit, path) || (is_left && !is_packages(path)))
    }

    /// Joins a system group such as `ssl-cert`, if that has these bits of the mode.
    fn join_group(&mut self, found: &Metadata, bits: u32) -> bool {
        let gid = found.gid();
        let helps = found.mode() & bits == bits && found.uid() != self.user.uid;
        if !helps || !(1..=MAX_SYSTEM_GROUP).contains(&gid) || self.user.is_in(gid) {
            return false;
        }
        let group = group_name(gid);
        self.cure.line(format!("SupplementaryGroups={group}"));
        self.cure.cost(format!("the service can use all files of the group {group}"));
        self.user.groups.push(gid);
        true
    }

    pub(super) fn is_prepared(&self, path: &Path) -> bool {
        self.prepared.iter().any(|dir| path.starts_with(dir))
    }

    pub(super) fn denies(&self, access: Access, path: &Path) -> bool {
        !self.is_prepared(path)
            && !self.sandbox.has("CAP_DAC_OVERRIDE", self.user.uid == 0)
            && self.user.may(access, path) == Some(Err(Errno::ACCESS))
    }

    /// Whether `dir` holds only this service's files, so that it may be given away with them. `log`
    /// is the file that the directory is for.
    pub(super) fn is_own(&self, dir: &Path, log: Option<&Path>) -> bool {
        let Ok(found) = dir.metadata() else { return false };
        let stem = log.and_then(Path::file_stem).map(|stem| stem.to_string_lossy());
        let is_etcds = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            is_ignored(path)
                || OWN.contains(&&*name)
                || name == BACKUPS
                || name.contains(".wal")
                || (name.starts_with("etcd-") && name.contains(".db"))
                || stem
                    .as_ref()
                    .is_some_and(|stem| name.starts_with(&**stem) && name.contains(".log"))
        };
        let holds_only_etcds = || {
            ["STORE", "issuer.json"].iter().any(|mark| dir.join(mark).exists())
                || fs::read_dir(dir).is_ok_and(|all| all.flatten().all(|it| is_etcds(&it.path())))
        };
        self.is_services(dir, &found)
            || ([0, self.user.uid].contains(&found.uid())
                && !is_top(dir)
                && !is_packages(dir)
                && holds_only_etcds())
    }
}

pub(super) fn describe(path: &Path, found: &Metadata) -> String {
    format!(
        "{} belongs to {}:{} and has mode {:04o}",
        path.display(),
        user_name(found.uid()),
        group_name(found.gid()),
        found.mode() & 0o7777
    )
}
