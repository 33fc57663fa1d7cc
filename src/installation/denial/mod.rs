//! Finds what a unit's sandbox, or an owner or a mode, keeps the unit from doing, and the narrowest
//! cure. Root looks from outside the sandbox, where the causes are visible.

mod cure;
mod examiner;
mod modes;
mod needs;
mod sandbox;
#[cfg(test)]
mod tests;

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::directories::{create_for, to_be_prepared};
use crate::route::resolve;
use crate::service_user::{group_id, output};
use crate::{Installation, ServiceUser};
use cure::Cure;
use etcd_base::types::go_formats::io_error;
use etcd_config::{Directives, Tls, UnitSettings};
use examiner::Examiner;
use needs::Use;
pub(crate) use sandbox::Sandbox;

/// Everything that one unit is denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    pub unit: String,
    /// A sentence for each path or port.
    pub causes: Vec<String>,
    /// The shell command that removes the causes, as far as a command can.
    pub command: Option<String>,
    /// Sentences about what the command gives up, and about what only a person can decide.
    pub remarks: Vec<String>,
}

impl fmt::Display for Denial {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { unit, causes, command, remarks } = self;
        let run = command.iter().map(|it| format!("To fix this, run `{it}`, and restart {unit}."));
        let all = causes.iter().cloned().chain(run).chain(remarks.iter().cloned());
        out.write_str(&all.collect::<Vec<_>>().join(" "))
    }
}

impl Installation {
    /// Whether [`Self::denial`] can tell: it takes root, and a unit that systemd runs.
    pub fn can_find_denial(&self) -> bool {
        self.unit().is_some_and(|it| it.service.is_systems && Sandbox::of(&it.directives).is_some())
            && rustix::process::geteuid().is_root()
            && Path::new("/run/systemd/system").is_dir()
    }

    /// Whether the next start of this unit changes the owner of one of the package's directories.
    pub fn awaits_setup(&self) -> bool {
        let unit = self.unit().filter(|_| self.can_find_denial());
        unit.is_some_and(|unit| {
            user_of(&unit.directives).is_ok_and(|user| !prepared(unit, &user).is_empty())
        })
    }

    /// What the next start of this unit will be denied.
    pub fn denial(&self) -> Option<Denial> {
        self.denial_with_old_files(&Tls::default(), &Tls::default())
    }

    /// The same for a member that also reads the files of its settings from before a transition. The
    /// service can write its own record of those, so a cure must not take the paths from there.
    pub fn denial_with_old_files(&self, client: &Tls, peer: &Tls) -> Option<Denial> {
        self.denial_with([client, peer], &[])
    }

    /// The same once [`Self::create_directories`] has created these.
    pub fn denial_with_directories(&self, created: &[PathBuf]) -> Option<Denial> {
        self.denial_with([&Tls::default(); 2], created)
    }

    fn denial_with(&self, old_ports: [&Tls; 2], created: &[PathBuf]) -> Option<Denial> {
        let unit = self.unit().filter(|_| self.can_find_denial())?;
        let member = self.sibling("etcd.service").and_then(Result::ok);
        find(self, unit, member.as_ref(), old_ports, created, systemd_version)
    }

    /// The directories of the store that are gone, and that lie in one of root's. The unit's sandbox
    /// opens only directories that exist, so the member could not create them.
    pub fn missing_directories(&self) -> Vec<PathBuf> {
        if !self.can_find_denial() {
            return Vec::new();
        }
        // A full load would take the data directory from the member file, which the user writes.
        let member = self.launch.load_unchecked().member;
        let dirs =
            [&member.data_dir].into_iter().chain(&member.wal_dir).map(|dir| self.absolute(dir));
        let is_roots_to_create = |dir: &PathBuf| {
            let above = dir.ancestors().find(|it| it.symlink_metadata().is_ok());
            let is_roots = |it: &Path| it.metadata().is_ok_and(|it| it.is_dir() && it.uid() == 0);
            above.is_some_and(|above| above != dir && is_roots(above))
        };
        dirs.filter(is_roots_to_create).map(|dir| resolve(&dir)).collect()
    }

    /// Creates directories for the unit's user.
    pub fn create_directories(&self, dirs: &[PathBuf]) -> Result<(), String> {
        let Some(unit) = self.unit() else { return Ok(()) };
        let user = user_of(&unit.directives)?;
        dirs.iter().try_for_each(|dir| {
            create_for(dir, &user)
                .map_err(|error| format!("cannot create {}: {}", dir.display(), io_error(&error)))
        })
    }
}

fn find(
    on: &Installation,
    unit: &UnitSettings,
    member: Option<&Installation>,
    old_ports: [&Tls; 2],
    new_dirs: &[PathBuf],
    systemd_version: fn() -> u32,
) -> Option<Denial> {
    let name = unit.service.name();
    let directives = &unit.directives;
    let sandbox = Sandbox::of(directives)?;
    let user = match user_of(directives) {
        Ok(user) => user,
        Err(why) => {
            let causes = vec![format!("{name} cannot start, because {why}.")];
            let remarks = vec!["Create it, or correct the unit.".to_owned()];
            return Some(Denial { unit: name, causes, command: None, remarks });
        }
    };
    let members_unit = member.filter(|_| needs::is_helper(&name));
    let mut examiner = Examiner {
        prepared: [prepared(unit, &user), new_dirs.to_vec()].concat(),
        members_user: members_unit.and_then(|it| user_of(&it.unit()?.directives).ok()),
        may_follow_member: name != "etcd-issuer.service",
        unit: name.clone(),
        user,
        sandbox,
        systemd_version,
        cure: Cure::default(),
    };
    let mut needs = needs::of(on, unit, member);
    needs.of_ports(old_ports);
    let mut causes = Vec::new();
    let mut deny = |action: String, reasons: Vec<String>| {
        if !reasons.is_empty() {
            causes.push(format!("{name} cannot {action}, because {}.", reasons.join(", and ")));
        }
    };
    let created = needs.paths.iter().filter(|it| it.usage == Use::Fill).map(|it| resolve(&it.path));
    deny("start".to_owned(), examiner.unit_file(&created.collect::<Vec<_>>()));
    for need in &needs.paths {
        deny(need.action(), examiner.path(need));
    }
    for (setting, port) in &needs.ports {
        deny(format!("listen on port {port} ({setting})"), examiner.port(*port));
    }
    if let Some(program) = &needs.program {
        deny(format!("run {}", program.display()), examiner.system_calls(program));
    }
    let (command, remarks) = examiner.cure.finish(&unit.service.drop_in("zz-allow.conf"));
    (!causes.is_empty()).then_some(Denial { unit: name, causes, command, remarks })
}

fn prepared(unit: &UnitSettings, user: &ServiceUser) -> Vec<PathBuf> {
    let is_set_up =
        unit.directives.items(&["Wants"]).iter().any(|it| it.starts_with("etcd-setup@"));
    if is_set_up { to_be_prepared(&unit.service.name(), user) } else { Vec::new() }
}

fn user_of(directives: &Directives) -> Result<ServiceUser, String> {
    let mut user = ServiceUser::named(directives.value("User"), directives.value("Group"))?;
    let more = directives.items(&["SupplementaryGroups"]);
    user.groups.extend(more.iter().filter_map(|group| group_id(group)));
    Ok(user)
}

/// An unknown version counts as the oldest, whose cures work everywhere.
fn systemd_version() -> u32 {
    let banner = output("systemctl", &["--version"]).unwrap_or_default();
    banner.split_whitespace().nth(1).and_then(|word| word.parse().ok()).unwrap_or_default()
}
