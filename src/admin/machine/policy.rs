//! Gives this machine the cluster's policy. What the operator has set here stays.

use std::path::{Path, PathBuf};

use crate::error::CommandError;
use crate::machine::settings::Settings;
use crate::machine::{Machine, read_settings, systemctl, write_keeping_access};
use crate::report::Report;
use etcd_config::policy::Item;
use etcd_config::{AuditOutput, Policy, Service};
use etcd_pki::certs::Step;

const COMPACTION_MODE: &str = "auto-compaction-mode";
/// The package's unit may write there.
const AUDIT_FILE: &str = "/var/log/etcd/audit.log";
const BACKUP_DEFAULTS: &str = "/backup-defaults.conf:";

/// What a machine changes to agree with a policy.
#[derive(Debug, Default)]
pub(crate) struct Adoption {
    settings: Vec<(&'static str, String)>,
    backups: Vec<(&'static str, String)>,
    /// The environment file that gets `backups`.
    backup_file: PathBuf,
    /// Where the machine will still differ.
    warnings: Vec<String>,
}

impl Adoption {
    pub(crate) fn of(policy: &Policy, machine: &Machine) -> Result<Self, CommandError> {
        let mut adoption = Self::default();
        let present = Policy::of_config(&machine.config()?);
        let has_output =
            |it: &Policy| it.get(Item::AuditOutput).is_some_and(|it| it != Policy::UNSET);
        // Without an output, the other audit settings would keep the member from starting.
        let stays_unaudited = !has_output(&present)
            && (!has_output(policy) || machine.sets(Item::AuditOutput.name())?);
        for (item, value) in policy.values().filter(|(item, _)| *item != Item::MasterKey) {
            let Some(own) = present.get(item).filter(|own| *own != value) else { continue };
            if machine.sets(item.name())?
                || (item == Item::Retention && machine.sets(COMPACTION_MODE)?)
                || (stays_unaudited && Item::AUDIT.contains(&item))
            {
                adoption.keep(item, own, value);
            } else {
                adoption.take(item, value, machine);
            }
        }
        let unit = machine.installation.unit();
        if let Some(unit) = unit.and_then(|it| it.service.sibling(Policy::BACKUP_UNIT)) {
            adoption.take_backups(policy, &unit).map_err(CommandError::Failed)?;
        }
        Ok(adoption)
    }

    fn keep(&mut self, item: Item, own: &str, value: &str) {
        self.warnings.push(format!(
            "keeping this machine's own setting: {} is {own} here, and {value} in the cluster",
            item.name()
        ));
    }

    fn take(&mut self, item: Item, value: &str, machine: &Machine) {
        let name = item.name();
        match item {
            Item::AuditRules => self.warnings.push(format!(
                "the other members filter their audit logs with a rules file that this member \
                 lacks, so this member records more than the others; copy the rules file to this \
                 machine, and set {name}"
            )),
            Item::AuditOutput => self.take_audit_output(value, machine),
            Item::Retention if value.parse::<i64>().is_ok() => {
                self.settings.push((COMPACTION_MODE, "revision".to_owned()));
                self.settings.push((name, value.to_owned()));
            }
            _ => self.settings.push((name, value.to_owned())),
        }
    }

    fn take_audit_output(&mut self, kind: &str, machine: &Machine) {
        let name = Item::AuditOutput.name();
        let is_file = kind == Policy::FILE;
        let output = AuditOutput::parse(kind).ok().flatten();
        let setting = Settings(vec![(name, kind.to_owned())]);
        if !is_file
            && output.is_some_and(|output| output.path().exists())
            && machine.config_with(setting.flags()).is_ok()
        {
            self.settings.push((name, kind.to_owned()));
            return;
        }
        let file = if machine.is_service {
            AUDIT_FILE.to_owned()
        } else {
            machine.file.with_file_name("audit").join("audit.log").display().to_string()
        };
        if !is_file {
            self.warnings.push(format!(
                "the other members write their audit log to {kind}, but on this machine that \
                 destination is unavailable or already in use, so this member writes its audit \
                 log to {file}"
            ));
        }
        self.settings.push((name, file));
    }

    fn take_backups(&mut self, policy: &Policy, unit: &Service) -> Result<(), String> {
        let (launch, mut files) = unit.read()?;
        let Some(file) = files.environment_files.pop() else { return Ok(()) };
        if policy.is_encrypted().is_some() && policy.get(Item::BackupRecipients).is_none() {
            self.warnings.push(format!(
                "the cluster did not report its backup settings; if the other members have \
                 backup settings, copy them into {}",
                file.display()
            ));
        }
        self.backup_file = file;
        let present = Policy::of_backup_unit(unit, Path::new(Policy::BACKUP_NOTE));
        let of_unit = format!("{}:", unit.unit.display());
        let is_own = |at: &String| !at.starts_with(&of_unit) && !at.contains(BACKUP_DEFAULTS);
        for item in Item::BACKUPS {
            let own = present.get(item).unwrap_or(Policy::UNSET);
            let Some(value) = policy.get(item).filter(|value| *value != own) else { continue };
            let has_key = item == Item::BackupRecipients && own != Policy::UNSET;
            if has_key || launch.sources.get(item.name()).is_some_and(is_own) {
                self.keep(item, own, value);
            } else {
                self.backups.push((item.name(), value.to_owned()));
            }
        }
        Ok(())
    }

    /// Each change as `NAME to VALUE`.
    pub(crate) fn changes(&self) -> impl Iterator<Item = String> {
        self.settings.iter().chain(&self.backups).map(|(name, value)| format!("{name} to {value}"))
    }

    pub(crate) fn add_to(&self, settings: &mut Settings) {
        for (name, value) in &self.settings {
            settings.set(name, value);
        }
    }

    /// Writes what [`Self::add_to`] leaves, and warns of the differences that stay.
    pub(crate) fn write_backups(
        &self,
        machine: &Machine,
        report: &mut Report,
    ) -> Result<Option<Step>, CommandError> {
        for warning in &self.warnings {
            report.warn(warning);
        }
        if self.backups.is_empty() {
            return Ok(None);
        }
        let mut contents = read_settings(&self.backup_file)?.unwrap_or_default();
        contents.extend(contents.last().filter(|last| **last != b'\n').map(|_| b'\n'));
        for (name, value) in &self.backups {
            contents.extend(format!("{name}={value}\n").bytes());
        }
        let step = write_keeping_access(&self.backup_file, &contents)?;
        if machine.is_managed() {
            systemctl::reload_units()?;
        }
        Ok(Some(Step { what: "the settings of the backups".to_owned(), ..step }))
    }
}

/// For `etcd recover`, whose machine has its other settings already.
#[cfg(feature = "tools")]
impl Adoption {
    pub(crate) fn set_master_key(&mut self, value: String) {
        self.settings.push((Item::MasterKey.name(), value));
    }

    pub(crate) fn plan(&self, plan: &mut etcd_command::guard::Plan) {
        plan.changes.extend(self.changes().map(|change| format!("set {change}")));
    }

    pub(crate) fn write(
        &self,
        machine: &Machine,
        report: &mut Report,
    ) -> Result<Vec<Step>, CommandError> {
        let on = machine.as_written();
        let changes: Vec<_> = self.settings.iter().map(|it| (it.0, Some(it.1.as_str()))).collect();
        let mut steps = Vec::new();
        match on.edits(&changes) {
            _ if changes.is_empty() => {}
            Ok(_) => steps = super::change::make(&on, &changes)?,
            Err(error) => {
                let flags = Settings(self.settings.clone()).flags().collect::<Vec<_>>().join(" ");
                report.warn(format!("the cluster ran with {flags}, but {error}"));
            }
        }
        steps.extend(self.write_backups(machine, report)?);
        Ok(steps)
    }
}
