//! Compares one need with the sandbox.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use super::cure::Cure;
use super::modes::{FILL, describe};
use super::needs::{Need, Use};
use super::sandbox::{Hidden, Sandbox, is_top, is_whole_home};
use crate::ServiceUser;
use crate::directories::is_packages;
use crate::route::Route;
use etcd_base::files::parent;
use etcd_base::types::go_formats::escape;

/// The first systemd with `BindPaths=`.
const BIND_PATHS: u32 = 233;
/// The first systemd with `ProtectHome=tmpfs`, which can reveal a single directory.
const HOME_AS_TMPFS: u32 = 238;
const BIND_SERVICE: &str = "CAP_NET_BIND_SERVICE";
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
    pub(super) unit: String,
    /// `None` for the member itself.
    pub(super) members_user: Option<ServiceUser>,
    pub(super) may_follow_member: bool,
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
        let is_odd =
            route.target.to_string_lossy().contains(|it: char| it.is_control() || it == '\\');
        if !route.may_be_planted && !is_odd {
            return self.examine(&need.usage, &route);
        }
        let kept = (std::mem::take(&mut self.cure), self.user.clone(), self.prepared.clone());
        let reasons = self.examine(&need.usage, &route);
        (self.cure, self.user, self.prepared) = kept;
        if !reasons.is_empty() {
            self.cure.instruct(format!(
                "There is no command for {}, because it has a link that does not belong to root, \
                 or an unusual character. Put a real, plain path into the settings.",
                need.path.display()
            ));
        }
        // Another user may have chosen these names.
        let escaped = |reason: &String| escape(reason.as_bytes()).replace('`', "'");
        reasons.iter().map(escaped).collect()
    }

    /// What systemd itself would refuse. `created` are the paths that a cure or the unit creates.
    pub(super) fn unit_file(&mut self, created: &[PathBuf]) -> Vec<String> {
        let directives = self.sandbox.0;
        let mut reasons = Vec::new();
        if directives.count("ExecStart") > 1 && directives.value("Type") != Some("oneshot") {
            reasons.push("it has more than one ExecStart=".to_owned());
            self.cure.instruct("In the drop-in, put an empty ExecStart= line before the new one.");
        }
        for (key, path) in self.sandbox.required_paths() {
            let is_created = created.iter().chain(&self.prepared).any(|it| it.starts_with(&path));
            if !path.exists() && !is_created {
                reasons.push(format!("{key}= names {}, which does not exist", path.display()));
                self.cure.instruct(format!(
                    "Mount its disk, or remove that path from the drop-in that `systemctl cat {}` shows.",
                    self.unit
                ));
            }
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
            Some(Hidden::Temporary) if *usage == Use::Fill || (is_written && is_top(dir)) => {
                return reasons;
            }
            Some(Hidden::Temporary) => {
                reasons.push("PrivateTmp=true hides /tmp and /var/tmp".to_owned());
                top = self.reveal_tmp(usage, target, dir);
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
                let shown = real.display();
                Some(format!("{shown} does not exist (if its disk is not mounted, mount it)"))
            }
            Use::Enter => self.pass(&real),
            Use::Run | Use::Read | Use::ReadKey => self.read(&real, usage),
            Use::Fill => self.fill(&real, None, hidden.is_none()),
            Use::Socket => self.fill(parent(&real), None, false),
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
            && (!dir.exists() || (is_read_only.is_some() && self.is_own(dir, None)))
        {
            self.cure.line(format!("RuntimeDirectory={}", dir.file_name()?.display()));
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
        let log = matches!(usage, Use::Log { .. }).then_some(target);
        if self.is_own(dir, log) || is_packages(dir) || self.sandbox.bind(target).is_some() {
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
        let is_given =
            !self.denies(FILL, dir) && !is_top(dir) && (self.user.uid != 0 || log.is_none());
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

    fn reveal_tmp(&mut self, usage: &Use, target: &Path, dir: &Path) -> Option<PathBuf> {
        if (self.systemd_version)() >= BIND_PATHS {
            return Some(self.bind(usage, target, dir));
        }
        self.cure.line("PrivateTmp=false");
        self.cure.cost("the service shares /tmp and /var/tmp with other programs");
        None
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
}
