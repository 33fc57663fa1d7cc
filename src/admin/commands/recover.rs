//! `etcd recover`: makes this machine the cluster.

use std::time::Duration;

use super::args::Args;
use super::cert::recover::{ISSUER, TRUST};
use super::flags::{ADDRESS, CONFIG_FILE};
use super::handler::{command, perform_as};
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::recovery;
use crate::machine::recovery::request::{KeySources, Moment, Request, Source};
use crate::report::Report;
use etcd_base::args::{Flag, flags};
use etcd_command::Command;
use etcd_command::go_flags::{OUTPUT, Output};
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_config::{KeySource, split_server_flags};
use etcd_installation::CertTask;
use etcd_pki::issuer::PORT;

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

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let source = source(args)?;
    let bump = args.get(&BUMP).map_or(Some(DEFAULT_BUMP), |text| text.parse().ok());
    let bump = bump.filter(|bump| (1..=MAX_BUMP).contains(bump));
    let bump =
        bump.ok_or_else(|| CommandError::Usage(format!("--bump-revision is 1 to {MAX_BUMP}")))?;
    let timeout = args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
    let machine = machine(&source, args, context)?;
    let request = Request {
        source,
        bump,
        timeout,
        consent: args.consent()?,
        force: args.on(&FORCE),
        output: Output::of(args.get(&OUTPUT)).map_err(CommandError::Usage)?,
        root_key: root_key(args)?,
        address: args.address()?.map(str::to_owned),
        settings: split_server_flags(&args.rest).0,
        issuers: context::issuers(args.list(&ISSUER), format!("https://127.0.0.1:{PORT}"))?,
        trusted: args.list(&TRUST),
        identities: args.list(&IDENTITY),
        master_keys: master_keys(args).map_err(CommandError::Usage)?,
    };
    recovery::run(machine, request, context)
}

fn source(args: &Args) -> Result<Source, CommandError> {
    let usage = |text: String| Err(CommandError::Usage(text));
    // An unset shell variable must not choose another source or moment.
    let flags = [&ARCHIVE, &TO_TIME, &TO_REVISION, &TIMELINE];
    if let Some(flag) = flags.iter().find(|flag| args.is_given(flag) && args.get(flag).is_none()) {
        return usage(format!("--{} is empty: specify a value, or omit the flag", flag.name));
    }
    let value = |flag: &Flag<String>| args.get(flag).map(str::to_owned);
    let moment =
        Moment { time: value(&TO_TIME), revision: value(&TO_REVISION), timeline: value(&TIMELINE) };
    match (args.arguments().as_slice(), value(&ARCHIVE), moment.flags().first()) {
        ([], Some(archive), _) => Ok(Source::Archive(archive, moment)),
        (_, None, Some(flag)) => usage(format!("{flag} needs --archive")),
        ([], None, None) if args.is_given(&IDENTITY) => {
            usage("--identity needs a backup or --archive".to_owned())
        }
        ([], None, None) => Ok(Source::Store),
        ([path], None, None) => Ok(Source::Backup(context::absolute(path)?)),
        _ => usage("specify one source: a backup, or --archive".to_owned()),
    }
}

/// The machine that the flags describe. Fails for a flag that does not suit it.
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
    let has_moved = recovery::has_lost_address(&machine);
    let mut of_new_machine = [*ADDRESS].into_iter().filter(|_| !has_moved).chain([*TRUST, *ISSUER]);
    if let Some(flag) = of_new_machine.find(|flag| args.is_given(flag)) {
        return Err(CommandError::Usage(format!(
            "--{} sets up a new machine, which needs --root-key with the saved root.key",
            flag.name
        )));
    }
    Ok(machine)
}

fn root_key(args: &Args) -> Result<Option<String>, CommandError> {
    match args.get(&ROOT_KEY) {
        None if args.is_given(&ROOT_KEY) => {
            Err(CommandError::Usage("--root-key is empty: specify the saved root.key".to_owned()))
        }
        path => Ok(path.map(str::to_owned)),
    }
}

fn master_keys(args: &Args) -> Result<KeySources, String> {
    Ok(KeySources {
        current: KeySource::parse_current(args.get(&ENCRYPTION_KEY).unwrap_or_default())?,
        file: args.get(&KEY_FILE).map(|file| KeySource::File(file.into())),
        old: KeySource::parse_old(&args.list(&OLD_KEYS))?,
    })
}
