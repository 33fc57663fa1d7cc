//! `etcd recover`: makes this machine the cluster. `lifecycle::plan_recovery` has its rules.

mod carried;
mod consent;
mod disk_space;
mod member_settings;
mod new_address;
mod new_machine;
mod preview;
mod sources;
mod steps;
mod trust;

use std::time::Duration;

use rustix::fs::Mode;
use rustix::process::umask;

use super::Machine;
use crate::cert::context::Context;
use crate::commands::args::Args;
use crate::commands::cert::recover::{ISSUER, TRUST};
use crate::commands::flags::{ADDRESS, CONFIG_FILE};
use crate::commands::handler::{command, perform_as};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_installation::CertTask;
use sources::Source;
use steps::Recovery;

flags! { FLAGS + [ADDRESS, TRUST, ISSUER, CONFIG_FILE, DRY_RUN, YES, ACCEPT_LOSS];
    ROOT_KEY: String = "root-key",
        "The saved root.key. Use this flag on a new machine after all members were lost.",
        placeholder("FILE");
    ARCHIVE: String = "archive", "Recover from this archive: a directory, or s3://BUCKET/PREFIX.", placeholder("ARCHIVE");
    TO_TIME: String = "to-time",
        "Point in time to restore from the archive: '2026-12-26 14:05', RFC 3339 or '10m ago'.",
        placeholder("TIME");
    TO_REVISION: String = "to-revision", "Revision to restore from the archive.", placeholder("N");
    TIMELINE: String = "timeline",
        "Timeline (one cluster's history) to restore, if `etcdctl archive list` shows several.",
        placeholder("NAME");
    IDENTITY: Vec<String> = "identity", "Files with the age private keys of a backup that was made with --encrypt-to.", placeholder("FILE,…");
    ENCRYPTION_KEY: String = "encryption-key",
        "Master key file. Needed with --root-key, or if the service gets the key as a systemd \
         credential.", placeholder("FILE");
    OLD_KEYS: Vec<String> = "encryption-old-keys",
        "Master keys that only open the backup, such as that of the member that saved it.",
        placeholder("FILE,…");
    KEY_FILE: String = "master-key-file", "An older name for --encryption-key.", placeholder("FILE");
    BUMP: String = "bump-revision",
        "Amount to add to the highest known revision, so that revisions never go back.",
        placeholder("1000000000");
    FORCE: bool = "force",
        "Accept every loss that the plan lists. You must still confirm, at the prompt or by \
         --yes.";
    TIMEOUT: String = "timeout",
        "How long to wait for the member to serve clients.", placeholder("5m");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Makes this machine the only member of its cluster, and starts etcd.service. Run it on one machine, and
then `etcd rejoin` on each of the others. The data comes from this machine's store, from BACKUP (a
snapshot file, or a copy of a data directory), or from --archive.
Without etcd.service, stop the member, and pass its --config-file or all of its flags.

If the machine has a new address, the member's settings and certificates get that address, or --address.

If all machines are lost, run the command on a new machine with --root-key, --name and --address.
The command then also restores the CAs, revocations, shared server names and cluster settings from
the backup, and creates this machine's certificates and settings. Clients keep their certificates.

The command first shows the data source and what will be discarded, and needs a confirmation or
--yes. If the cluster still has a quorum, or a reachable member has newer data, you must also
accept that loss. The former store is set aside, and an interrupted run can be repeated. The
revision moves ahead, so that watchers and caches resynchronize. Former members stop as soon as
they contact the recovered member, so never rehearse on a member or a standby.",
    example: "recover
recover /root/backup.db
recover backup.db --root-key root.key --name db1 --address 10.0.0.5
recover --archive /var/lib/etcd-archive --to-time '10m ago'
recover --config-file etcd.conf.yml --dry-run",
    flags: FLAGS,
    takes_server_flags: true,
    run: Some(|_, parsed, env| perform_as("etcd recover", run, parsed, env)),
    ..command("recover", "[BACKUP] [flags]", "Recovers a cluster on this machine, from local data or a backup")
};

const DEFAULT_BUMP: i64 = 1_000_000_000;
const MAX_BUMP: i64 = 1_000_000_000_000_000;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

fn machine(source: &Source, args: &Args, context: &Context) -> Result<Machine, CommandError> {
    if args.is_given(&ROOT_KEY) {
        args.restore_package_directories()?;
    }
    let layout = args.readable_layout()?;
    let file = args.get(&CONFIG_FILE);
    if args.is_given(&ROOT_KEY) {
        if matches!(source, Source::Store) {
            return Err(CommandError::Usage(format!(
                "--root-key needs a backup or --archive; on a surviving member, run `{}`",
                CertTask::RecoverCas.command(layout.dir())
            )));
        }
        return Machine::find(layout, file, context);
    }
    let machine = Machine::to_repair(layout, file, &args.server_flags(), context)?;
    let has_moved = machine.config().is_ok_and(|config| new_address::lost_url(&config).is_some());
    let mut of_new_machine = [*ADDRESS].into_iter().filter(|_| !has_moved).chain([*TRUST, *ISSUER]);
    if let Some(flag) = of_new_machine.find(|flag| args.is_given(flag)) {
        return Err(CommandError::Usage(format!(
            "--{} sets up a new machine, which needs --root-key with the saved root.key",
            flag.name
        )));
    }
    Ok(machine)
}

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let source = Source::of(args)?;
    let bump = args.get(&BUMP).map_or(Some(DEFAULT_BUMP), |text| text.parse().ok());
    let bump = bump.filter(|bump| (1..=MAX_BUMP).contains(bump));
    let bump =
        bump.ok_or_else(|| CommandError::Usage(format!("--bump-revision is 1 to {MAX_BUMP}")))?;
    let timeout = args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
    let machine = machine(&source, args, context)?;
    if let Some(config) = machine.config().ok().filter(|_| !args.on(&FORCE)) {
        super::clone::refuse(&machine, &config)?;
    }
    let _inherited = umask(Mode::from_raw_mode(0o077));

    let mut recovery = Recovery::prepare(machine, source, args, context)?;
    let (facts, plan) = recovery.examine()?;
    let mut report = Report::default();
    preview::show(&recovery, &facts, &plan, bump, args, &mut report);
    let mut losses = consent::losses(&recovery, &facts, &plan)?;
    let accepted = consent::obtain(&plan, &losses, args)?;
    if accepted.is_none() {
        report.say(format!("{}\nNothing was changed.", losses.text()).trim_start());
        report.set("changed", false.into());
    }
    losses.changes = preview::changes(&recovery, &facts, &plan);
    report.set("plan", losses.json());
    let Some(accepted) = accepted else { return Ok(report) };
    recovery.take_new_address(context, &mut report)?;
    let plan = recovery.replace_store(plan, bump, &accepted, context, &mut report)?;
    recovery.start(&plan, timeout, &mut report)?;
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
