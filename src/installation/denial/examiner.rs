//! Compares one need with the sandbox, and with the owners and modes on the way.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;

use super::cure::Cure;
use super::needs::{Need, Use};
use super::sandbox::{Hidden, Sandbox, is_whole_home};
use crate::ServiceUser;
use crate::directories::is_packages;
use crate::route::Route;
use crate::service_user::{group_name, is_packages_user, user_name};
use etcd_base::files::parent;
use etcd_base::types::shell::{shell_path, shell_word};

/// The first systemd with `ProtectHome=tmpfs`, which can reveal a single directory.
const HOME_AS_TMPFS: u32 = 238;
/// Higher IDs are those of people's groups, which no service should join.
const MAX_SYSTEM_GROUP: u32 = 999;
const BIND_SERVICE: &str = "CAP_NET_BIND_SERVICE";
const FILL: Access = Access::READ_OK.union(Access::WRITE_OK).union(Access::EXEC_OK);
/// The programs that people put before etcd, and their system calls in the group `@resources`.
const PRIORITY_PROGRAMS: [(&str, &str); 4] = [
    ("ionice", "ioprio_set"),
    ("taskset", "sched_setaffinity"),
    ("chrt", "sched_setscheduler"),
    ("numactl", "set_mempolicy sched_setaffinity"),
];

/// Each method returns the clauses that say why the unit is denied, and extends the cure.
pub(super) struct Examiner<'a> {
    pub(super) sandbox: Sandbox<'a>,
    pub(super) user: ServiceUser,
    /// Set for a unit that works in the member's directories.
    pub(super) members_user: Option<ServiceUser>,
    /// The directories that the user will own with all their contents, by the setup or by the cure.
    pub(super) prepared: Vec<PathBuf>,
    pub(super) systemd_version: fn() -> u32,
    pub(super) cure: Cure,
}

impl Examiner<'_> {
    pub(super) fn port(&mut self, port: u16) -> Vec<String> {
        let limit = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
        let limit = limit.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(1024);
        let mut reasons = Vec::new();
        if port == 0 || port >= limit {
            return reasons;
        }
        if !self.sandbox.has(BIND_SERVICE, self.user.uid == 0) {
            reasons.push(format!(
                "a port below {limit} needs {BIND_SERVICE} in CapabilityBoundingSet= and \
                 AmbientCapabilities="
            ));
            self.cure.line(format!("CapabilityBoundingSet={BIND_SERVICE}"));
            self.cure.line(format!("AmbientCapabilities={BIND_SERVICE}"));
            self.cure.cost(format!("the service can listen on every port below {limit}"));
        }
        if self.sandbox.0.is_on("PrivateUsers") {
            reasons.push(format!("PrivateUsers=true makes {BIND_SERVICE} ineffective"));
            self.cure.line("PrivateUsers=false");
            self.cure.cost("the service no longer has a user namespace of its own");
        }
        reasons
    }

    pub(super) fn system_calls(&mut self, program: &Path) -> Vec<String> {
        let calls = PRIORITY_PROGRAMS.iter().filter(|(name, _)| program.ends_with(name));
        let mut reasons = Vec::new();
        for call in calls.flat_map(|(_, calls)| calls.split(' ')) {
            let names = [call, "@resources", "@system-service"];
            let is_filtered = self.sandbox.0.value("SystemCallFilter").is_some();
            if is_filtered && self.sandbox.0.permits("SystemCallFilter", &names) == Some(false) {
                reasons.push(format!("SystemCallFilter= denies {call}"));
                self.cure.line(format!("SystemCallFilter={call}"));
                self.cure.cost(format!("the service can call {call}"));
            }
        }
        reasons
    }

    pub(super) fn path(&mut self, need: &Need) -> Vec<String> {
        let route = Route::to(&need.path);
        let is_read = matches!(need.usage, Use::Run | Use::Read | Use::ReadKey);
        // A command of the unit may fetch a missing file. Otherwise etcd's own error is clear.
        if self.sandbox.provides(&route.target) || (is_read && !route.target.exists()) {
            return Vec::new();
        }
        if !route.may_be_planted() {
            return self.examine(&need.usage, &route);
        }
        let kept = (std::mem::take(&mut self.cure), self.user.clone(), self.prepared.clone());
        let reasons = self.examine(&need.usage, &route);
        (self.cure, self.user, self.prepared) = kept;
        if !reasons.is_empty() {
            self.cure.instruct(format!(
                "{} leads to {} through a link that the target's owner does not control. If that \
                 is intended, put the real path into the settings.",
                need.path.display(),
                route.target.display()
            ));
        }
        reasons
    }

    fn examine(&mut self, usage: &Use, route: &Route) -> Vec<String> {
        let target = route.target.as_path();
        let dir = if matches!(usage, Use::Enter | Use::Fill) { target } else { parent(target) };
        let is_written = matches!(usage, Use::Fill | Use::Log { .. } | Use::Socket);
        if let Some(reasons) = self.elsewhere(usage, target, dir) {
            return reasons;
        }
        let mut reasons = Vec::new();
        let bind = self.sandbox.bind(target);
        // The modes above a bind mount do not count.
        let mut top = bind.as_ref().map(|bind| bind.source.clone());
        let hidden = self.sandbox.hides(target);
        match &hidden {
            Some(Hidden::Inaccessible(closed)) => {
                self.cure.instruct(format!("Choose a path outside {}.", closed.display()));
                return vec![format!("InaccessiblePaths= hides {}", closed.display())];
            }
            // The unit can write there. It refuses to, with a cure, where the files must last.
            Some(Hidden::Temporary)
                if *usage == Use::Fill || (is_written && is_whole_home(dir)) =>
            {
                return reasons;
            }
            Some(Hidden::Temporary) => {
                reasons.push("PrivateTmp=true hides /tmp and /var/tmp".to_owned());
                top = Some(self.bind(usage, target, dir));
            }
            Some(Hidden::Home(value)) => {
                reasons.push(format!("ProtectHome={value} hides the home directories"));
                top = self.reveal_home(usage, target, dir);
            }
            None => {}
        }
        let real = bind.map_or_else(|| target.to_owned(), |bind| bind.path);
        let passed = if top.is_some() { &Route::to(&real).passed } else { &route.passed };
        let counts = |passed: &&PathBuf| top.as_ref().is_none_or(|top| passed.starts_with(top));
        // The last directory of a file that is written is judged by more than its x bit.
        let is_last =
            |passed: &&PathBuf| is_written && *usage != Use::Fill && *passed == parent(&real);
        for passed in passed.iter().filter(counts).filter(|it| !is_last(it)) {
            reasons.extend(self.pass(passed));
        }
        reasons.extend(match usage {
            Use::Enter if !real.exists() && !self.is_prepared(&real) => {
                self.cure.instruct(format!("Mount the disk that holds {}.", real.display()));
                Some(format!("{} does not exist", real.display()))
            }
            Use::Enter => self.pass(&real),
            Use::Run | Use::Read | Use::ReadKey => self.read(&real, usage),
            Use::Fill => self.fill(&real, hidden.is_none()),
            Use::Socket => self.fill(parent(&real), false),
            Use::Log { is_rotated, .. } => self.append(&real, *is_rotated),
        });
        if let Some(directive) = self.sandbox.read_only_by(target)
            && is_written
            && hidden.is_none()
        {
            reasons.push(format!("{directive} makes {} read-only", dir.display()));
            self.allow_writes(dir);
        }
        reasons
    }

    /// Handles the needs whose narrowest cure is another directory, or one that systemd creates.
    fn elsewhere(&mut self, usage: &Use, target: &Path, dir: &Path) -> Option<Vec<String>> {
        let is_read_only = self.sandbox.read_only_by(target);
        if *usage == Use::Socket
            && parent(dir) == Path::new("/run")
            && (!dir.exists() || (is_read_only.is_some() && is_own(dir)))
        {
            self.cure.path_line("RuntimeDirectory", dir.file_name()?.as_ref());
            self.cure.cost(format!("systemd creates {} at each start", dir.display()));
            return Some(vec![format!("the unit has no RuntimeDirectory= for {}", dir.display())]);
        }
        let (file, move_to_logs) = match usage {
            Use::Log { is_rotated: false, move_to_logs } if target.exists() => {
                (Some(target), move_to_logs.as_ref())
            }
            Use::Log { move_to_logs, .. } => (None, move_to_logs.as_ref()),
            Use::Fill | Use::Socket => (None, None),
            Use::Enter | Use::Run | Use::Read | Use::ReadKey => return None,
        };
        if is_own(dir) || self.sandbox.bind(target).is_some() {
            return None;
        }
        let found = dir.metadata().ok()?;
        let blocked = match self.sandbox.hides(target) {
            Some(Hidden::Home(value)) => {
                Some(format!("ProtectHome={value} hides the home directories"))
            }
            Some(_) => return None,
            None => is_read_only.map(|it| format!("{it} makes {} read-only", dir.display())),
        };
        let is_closed =
            self.denies(FILL, dir) && file.is_none_or(|it| self.denies(Access::WRITE_OK, it));
        // A directory that the user can fill is the administrator's choice, and may be opened.
        let is_given = !self.denies(FILL, dir) && !is_whole_home(dir);
        if is_given || (blocked.is_none() && !is_closed) {
            return None;
        }
        match move_to_logs {
            Some(assignment) => self.cure.set(assignment.clone()),
            None => self.cure.instruct(format!(
                "{} holds other files too, so choose a directory for etcd alone.",
                dir.display()
            )),
        }
        Some(blocked.into_iter().chain(is_closed.then(|| describe(dir, &found))).collect())
    }

    /// Mounts as little as possible over what hides `target`, and returns that.
    fn bind(&mut self, usage: &Use, target: &Path, dir: &Path) -> PathBuf {
        if matches!(usage, Use::Run | Use::Read | Use::ReadKey) {
            // With its directory, the service also sees a file that is replaced.
            let shown = if is_whole_home(dir) { target } else { dir };
            self.cure.path_line("BindReadOnlyPaths", shown);
            self.cure.cost(format!("the service can see {}", shown.display()));
            return shown.to_owned();
        }
        self.cure.open("BindPaths", dir);
        dir.to_owned()
    }

    fn reveal_home(&mut self, usage: &Use, target: &Path, dir: &Path) -> Option<PathBuf> {
        if (self.systemd_version)() >= HOME_AS_TMPFS {
            self.cure.line("ProtectHome=tmpfs");
            return Some(self.bind(usage, target, dir));
        }
        self.cure.line("ProtectHome=read-only");
        self.cure.cost("the service can read in all home directories, as far as their modes allow");
        if !matches!(usage, Use::Run | Use::Read | Use::ReadKey) {
            self.allow_writes(dir);
        }
        None
    }

    fn allow_writes(&mut self, dir: &Path) {
        // All versions of systemd know this name of `ReadWritePaths=`.
        self.cure.open("ReadWriteDirectories", dir);
    }

    fn pass(&mut self, dir: &Path) -> Option<String> {
        let found = dir.metadata().ok().filter(|_| self.denies(Access::EXEC_OK, dir))?;
        let is_services = is_packages(dir) || is_packages_user(found.uid());
        if self.follow_member(dir, &found) {
            return Some(describe(dir, &found));
        }
        if is_services {
            self.take(dir);
        } else if !self.join_group(&found, 0o010) {
            let (class, whom) = match self.user.is_in(found.gid()) {
                true => ('g', "the directory's group"),
                false => ('o', "every user"),
            };
            self.cure.run(format!("chmod {class}+x {}", shell_path(dir)));
            self.cure.cost(format!("{whom} can pass through {}, but not list it", dir.display()));
        }
        Some(describe(dir, &found))
    }

    fn read(&mut self, file: &Path, usage: &Use) -> Option<String> {
        let (access, bits, letters) = match usage {
            Use::Run => (Access::EXEC_OK, 0o010, "rx"),
            _ => (Access::READ_OK, 0o040, "r"),
        };
        let found = file.metadata().ok().filter(|_| self.denies(access, file))?;
        let shown = shell_path(file);
        let name = shell_word(&self.user.name);
        if self.join_group(&found, bits) {
            return Some(describe(file, &found));
        }
        if found.uid() == self.user.uid {
            self.cure.run(format!("chmod u+{letters} {shown}"));
        } else if is_packages_user(found.uid()) || (*usage == Use::ReadKey && found.uid() == 0) {
            self.cure.run(format!("chown {name} {shown}"));
            self.cure.cost(format!("{} belongs to {name}", file.display()));
        } else {
            let group = shell_word(&group_name(self.user.gid));
            self.cure.run(format!("chgrp {group} {shown} && chmod g+{letters} {shown}"));
            self.cure.cost(format!("the group {group} can read {}", file.display()));
        }
        Some(describe(file, &found))
    }

    fn fill(&mut self, dir: &Path, may_create: bool) -> Option<String> {
        let shown = dir.display();
        let Ok(found) = dir.metadata() else {
            let above = dir.ancestors().find(|it| it.exists() || self.is_prepared(it))?;
            let can_create =
                !self.denies(FILL, above) && self.sandbox.read_only_by(above).is_none();
            if above == dir || (may_create && can_create) {
                return None;
            }
            let (user, group) =
                (shell_word(&self.user.name), shell_word(&group_name(self.user.gid)));
            self.cure.run(format!("install -d -o {user} -g {group} -m 700 {}", shell_path(dir)));
            self.cure.instruct(format!("If the disk of {shown} is not mounted, mount it first."));
            return Some(format!("{shown} does not exist"));
        };
        if self.user.may(FILL, dir) == Some(Err(Errno::ROFS)) {
            self.cure.instruct(format!("Check the disk of {shown}, and mount it for writing."));
            return Some("its file system is mounted read-only".to_owned());
        }
        if !self.denies(FILL, dir) {
            return None;
        }
        if self.follow_member(dir, &found) {
            return Some(describe(dir, &found));
        }
        if is_own(dir) {
            self.take(dir);
        } else {
            self.cure.instruct(format!("Let the user {} write {shown}.", self.user.name));
        }
        Some(describe(dir, &found))
    }

    fn append(&mut self, file: &Path, is_rotated: bool) -> Option<String> {
        let Ok(found) = file.metadata() else { return self.fill(parent(file), is_rotated) };
        let of_dir =
            if is_rotated { self.fill(parent(file), true) } else { self.pass(parent(file)) };
        if of_dir.is_some() || !self.denies(Access::WRITE_OK, file) {
            return of_dir;
        }
        let owner = shell_word(&self.user.as_owner());
        self.cure.run(format!("chown -h {owner} {}", shell_path(file)));
        Some(describe(file, &found))
    }

    fn take(&mut self, dir: &Path) {
        let (owner, shown) = (shell_word(&self.user.as_owner()), shell_path(dir));
        self.cure.run(format!("chown -R {owner} {shown} && chmod 700 {shown}"));
        self.cure.cost(format!("only {} can use {}", self.user.name, dir.display()));
        self.prepared.push(dir.to_owned());
    }

    /// To take a directory of the member's would stop the member.
    fn follow_member(&mut self, dir: &Path, found: &Metadata) -> bool {
        let is_members = |it: &ServiceUser| it.uid == found.uid() && it.uid != self.user.uid;
        let member = self.members_user.clone().filter(|it| is_members(it) && is_packages(dir));
        let Some(member) = member else { return false };
        self.cure.line(format!("User={}", member.name));
        self.cure.line(format!("Group={}", group_name(member.gid)));
        self.cure.cost(format!("the service runs as {}, like the member", member.name));
        self.user = member;
        true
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

    fn is_prepared(&self, path: &Path) -> bool {
        self.prepared.iter().any(|dir| path.starts_with(dir))
    }

    fn denies(&self, access: Access, path: &Path) -> bool {
        !self.is_prepared(path)
            && !self.sandbox.has("CAP_DAC_OVERRIDE", self.user.uid == 0)
            && self.user.may(access, path) == Some(Err(Errno::ACCESS))
    }
}

/// Whether `dir` holds only what is etcd's, so that it may be given away with its contents.
fn is_own(dir: &Path) -> bool {
    let is_etcds = |name: &str| {
        name == "lost+found"
            || name.contains(".log")
            || (name.starts_with("etcd-") && name.contains(".db"))
    };
    let holds_only_etcds = |entries: fs::ReadDir| {
        entries.flatten().all(|entry| is_etcds(&entry.file_name().to_string_lossy()))
    };
    !is_whole_home(dir)
        && (is_packages(dir)
            || ["member", "STORE", "issuer.json"].iter().any(|mark| dir.join(mark).exists())
            || fs::read_dir(dir).is_ok_and(holds_only_etcds)
            || dir.metadata().is_ok_and(|found| is_packages_user(found.uid())))
}

fn describe(path: &Path, found: &Metadata) -> String {
    format!(
        "{} belongs to {}:{} and has mode {:04o}",
        path.display(),
        user_name(found.uid()),
        group_name(found.gid()),
        found.mode() & 0o7777
    )
}
