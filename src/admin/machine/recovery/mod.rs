//! Makes this machine the cluster. `lifecycle::plan_recovery` has its rules.

mod carried;
mod consent;
mod disk_space;
mod examine;
mod member_settings;
mod new_address;
mod new_machine;
mod preview;
mod replace;
pub(crate) mod request;
mod sources;
mod start;
mod trust;

use rustix::fs::Mode;
use rustix::process::umask;

use super::Machine;
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::report::Report;
use disk_space::DiskSpace;
use etcd_cluster::startup;
use etcd_command::guard::Harm;
use etcd_config::Config;
use etcd_net::transport::Credentials;
use etcd_snapshot::SnapshotError;
use etcd_storage::StorageError;
use etcd_storage::datadir::{RecoveryDir, StoreFiles};
use etcd_storage::encryption::MasterKeys;
use member_settings::{take_master_key, usable_config};
use new_address::NewAddress;
use new_machine::NewMachine;
use request::{Request, Source};
use sources::{Data, SourceReader};
use trust::TrustPlan;

pub(crate) use new_address::has_lost_address;

pub(crate) fn run(
    machine: Machine,
    request: Request,
    context: &Context,
) -> Result<Report, CommandError> {
    if let Some(config) = machine.config().ok().filter(|_| !request.force) {
        super::clone::refuse(&machine, &config)?;
    }
    let _inherited = umask(Mode::from_raw_mode(0o077));

    let mut recovery = Recovery::prepare(machine, request, context)?;
    let (facts, plan) = recovery.examine()?;
    let mut report = Report::default();
    preview::show(&recovery, &facts, &plan, &mut report);
    let mut losses = consent::losses(&recovery, &facts, &plan)?;
    let accepted = consent::obtain(&plan, &losses, &recovery.request)?;
    if accepted.is_none() {
        report.say(format!("{}\nNothing was changed.", losses.text()).trim_start());
        report.set("changed", false.into());
    }
    losses.changes = preview::changes(&recovery, &facts, &plan);
    report.set("plan", losses.json());
    let Some(accepted) = accepted else { return Ok(report) };
    recovery.take_new_address(context, &mut report)?;
    let plan = recovery.replace_store(plan, &accepted, context, &mut report)?;
    recovery.start(&plan, &mut report)?;
    if plan.is_done && facts.backup.is_some() && facts.is_written_since_recovery() {
        report.code = 1;
        report.warn(
            "an interrupted run of `etcd recover` had already recovered from this backup, so this \
             run kept the writes made since then; to restore the backup again and discard those \
             writes, repeat the command",
        );
    }
    Ok(report)
}

struct Recovery {
    request: Request,
    machine: Machine,
    config: Config,
    credentials: Option<Credentials>,
    keys: MasterKeys,
    backup: Option<Data>,
    trust: TrustPlan,
    /// The backup's encryption or revocations, if a machine that keeps its settings would lose them.
    lost_protections: Vec<(Harm, String)>,
    new_address: Option<NewAddress>,
    /// Whether the former members know this one only at other peer URLs.
    has_moved: bool,
    /// This machine's store, or why it was not read. Neither is known while its member runs.
    stored: Option<Data>,
    read_error: Option<SnapshotError>,
    space: DiskSpace,
    dir: RecoveryDir,
}

fn failed(error: &impl ToString) -> CommandError {
    CommandError::Failed(error.to_string())
}

impl Recovery {
    /// Reads and verifies the backup, while the member keeps running.
    fn prepare(
        machine: Machine,
        request: Request,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let new = NewMachine::plan(&machine, &request)?;
        let mut config = match &new {
            Some(new) => new.config.clone(),
            None => usable_config(&machine)?,
        };
        let new_address = match &new {
            Some(_) => None,
            None => NewAddress::plan(&machine, &config, &request, context)?,
        };
        if let Some(new) = &new_address {
            config = new.config.clone();
        }
        let is_key_unchecked = take_master_key(&mut config, &machine, &request.master_keys)?;
        let space = DiskSpace::measure(&config, &request.source);
        let credentials = match startup::peer_credentials(&config) {
            // Without a certificate, a member that still runs counts as one that refuses the call.
            Err(_) if new.is_some() => None,
            opened => opened?,
        };
        let keys = etcd_key_sources::load(&config.encryption).map_err(|error| failed(&error))?;
        let claim =
            if request.consent.dry_run { RecoveryDir::for_dry_run } else { RecoveryDir::claim };
        let dir = match claim(&config.member.data_dir, config.member.wal_dir.as_deref()) {
            Err(StorageError::Locked { .. }) => {
                return Err(failed(&"another `etcd recover` is running on this machine"));
            }
            claimed => claimed.map_err(|error| space.explain(&error))?,
        };
        // With another master key, the member could not open the new store either.
        let (root, wal_dir) = dir.store();
        if let Ok(files) = StoreFiles::read(&root, wal_dir)
            && is_key_unchecked
        {
            files.cipher(&keys)?;
        }
        let reader = SourceReader { config: &config, keys: &keys, dir: &dir, space: &space };
        let backup = reader.backup(&request.source, &request.identities, context)?;
        let (trust, lost_protections) = match (&backup, new) {
            (None, _) => (TrustPlan::Keep, Vec::new()),
            (Some(data), None) => TrustPlan::of_member(&machine, &config, &request, data, context)?,
            (Some(data), Some(new)) => {
                (TrustPlan::of_new_machine(new, &machine, &request, data, context)?, Vec::new())
            }
        };
        Ok(Self {
            request,
            machine,
            config,
            credentials,
            keys,
            backup,
            trust,
            lost_protections,
            has_moved: new_address.is_some(),
            new_address,
            stored: None,
            read_error: None,
            space,
            dir,
        })
    }

    /// What a repeated run has in common with this one. A file may have been replaced meanwhile.
    fn fingerprint(&self) -> String {
        let file =
            self.backup.as_ref().filter(|_| matches!(self.request.source, Source::Backup(_)));
        let position = file.map(|data| data.position).unwrap_or_default();
        format!("{} {} {}", position.index, position.revision, self.request.source.describe())
    }
}
