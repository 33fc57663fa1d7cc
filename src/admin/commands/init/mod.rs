//! `etcd init`: creates the CAs and all certificates that one node needs.

pub(crate) mod first_start;
mod plan;
mod summary;
mod unused_flags;

use std::time::Duration;

use crate::cert::context::{self, Context};
use crate::cert::copied_ca;
use crate::cert::described_set::Set;
use crate::cert::machine_set::{Options, add_steps, flags, make, mark_as_member, wanted};
use crate::commands::args::Args;
use crate::commands::flags::{ADDRESS, FORCE, KEY_TYPE, NOW, SAN, TTL};
use crate::commands::handler::{command, perform_as};
use crate::error::CommandError;
use crate::machine::joined::Joined;
use crate::machine::other_member::Setup;
use crate::machine::settings::{self, NEAR_QUOTA, Settings};
use crate::machine::{self, Machine};
use crate::machine::{new_cluster, systemctl, takeover};
use crate::report::Report;
use etcd_base::args::flags;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_config::{self as config, Config};
use etcd_installation::CertTask;
use etcd_pki::certs::{Action, Layout, Lifetimes, Pki, Side, no_ca, separate_cas};
use etcd_pki::issuer::PORT;
use etcd_storage::datadir;

flags! { pub(crate) FLAGS + [ADDRESS, NOW, SAN, TTL, KEY_TYPE, FORCE, DRY_RUN, YES, ACCEPT_LOSS];
    CA_TTL: String = "ca-ttl", "Validity of the CAs.", placeholder("10y");
    SET: String = "set",
        "Also create the member and client certificates listed in this YAML file.\n    \
             See certs-dev/set.yml for an example.",
        placeholder("FILE");
    OWNER: String = "owner",
        "Owner of the keys, which should be the user that the server runs as. Default: the owner\n    \
             of the directory.",
        placeholder("USER");
    CONFIG_FILE: String = "config-file",
        "The member's configuration file. It is written only if it is new, or if `etcd init`\n    \
         or `etcd join` has written to it before.\n    \
         With --address or --now, the default is etcd.conf.yml next to --pki-dir.",
        placeholder("FILE");
    CONFIG_OUT: String = "config-out",
        "Write the configuration to this file instead.", placeholder("FILE");
    IF_NEEDED: bool = "if-needed",
        "Run only if certificate files are missing from the server's own --pki-dir. A service\n    \
             uses this flag to create the files at its first start.";
    OLD_CA_KEY: String = "old-ca-key",
        "When a member is taken over: the key of the CA that its clients trust. That CA then signs\n    \
             the new root. The key is only read.",
        placeholder("FILE");
    OLD_CA: String = "old-ca",
        "The certificate of that CA, if the member's settings name no file with it.", placeholder("FILE");
    ISSUER: Vec<String> = "issuer",
        "URLs of the certificate issuer (`etcd cert serve`) at which this machine's server renews\n    \
             its certificates. Default: this machine.",
        placeholder("URL,…");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Creates a root CA, two issuing CAs (one for servers and clients, one for members), certificates
for this machine's client and peer ports, and a certificate for a first client, `admin`. The
certificates are valid for localhost, the host name, the fully qualified name, and the hosts of
the server's URLs, which are taken from the flags, the variables and the file a server would be
started with; --san adds more.

--address makes this machine the first member of a cluster: the member listens on that address,
and other machines can join. That also works on a member that has run on localhost, which keeps
its data. The configuration of a new cluster gets --compact-near-quota. Of the server's flags, the
name, the data directory, the client and peer URLs and the initial cluster are written;
`etcd config set` adds other settings.

On a packaged machine whose member runs with plaintext or with certificates from another CA, the
command takes that member over, and restarts it. The member keeps its data, addresses and settings, and
its clients keep working; see `etcd cert transition --help`.

Existing files are kept, so the command may be run again: it creates only the missing files.
--force replaces everything, including the CAs; certificates issued before are then no longer
trusted. If a member has run with the old CAs, you must accept that its clients lose access.",
    example: "init --name db1 --address 10.0.0.5 --now
init --pki-dir pki --config-file etcd.conf.yml
init --listen-client-urls https://0.0.0.0:2379 \\
  --advertise-client-urls https://10.0.0.5:2379 --san db1.example.org",
    flags: FLAGS,
    takes_server_flags: true,
    run: Some(|command, parsed, env| {
        perform_as("etcd init", if command.path == "init" { run_init } else { run }, parsed, env)
    }),
    ..command(
        "cert init",
        "[flags]",
        "Sets up a first member: its CA, certificates and configuration",
    )
};

/// How long `--now` waits for the member.
const START_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// `etcd init` promises a member even where it writes no settings; `etcd cert init` only certificates.
fn run_init(args: &Args, context: &Context) -> Result<Report, CommandError> {
    args.restore_package_directories()?;
    if !args.on(&IF_NEEDED)
        && !configures(args)
        && let Some(report) = takeover::run(None, args, context)?
    {
        return Ok(report);
    }
    if !args.on(&IF_NEEDED) && !configures(args) && !args.layout()?.root().exists() {
        refuse_other_member(args, context)?;
    }
    run(args, context)
}

/// Whether the member's configuration is written, besides the certificates.
fn configures(args: &Args) -> bool {
    file_to_write(args).is_some() || args.get(&ADDRESS).is_some() || args.on(&NOW)
}

fn refuse_other_member(args: &Args, context: &Context) -> Result<(), CommandError> {
    let file = file_to_write(args);
    let layout = args.layout()?;
    let only = CertTask::InitCertificates.command(layout.dir());
    let alternative = &format!("To create only a CA and certificates, run `{only}`. ");
    Setup { layout: &layout, file, flags: server_flags(args, file), alternative }
        .refuse_other_member(context)
}

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    if args.on(&IF_NEEDED) {
        if args.on(&DRY_RUN) {
            let text = "--dry-run cannot be combined with --if-needed; leave --if-needed out";
            return Err(CommandError::Usage(text.to_owned()));
        }
        let unused = [*ADDRESS, *CA_TTL, *CONFIG_OUT, *KEY_TYPE, *NOW, *SET, *TTL];
        args.warn_of(&unused, "with --if-needed");
        return first_start::run(args, context);
    }
    args.restore_package_directories()?;
    if configures(args) {
        if let Some(report) = takeover::run(None, args, context)? {
            return Ok(report);
        }
        refuse_other_member(args, context)?;
        unused_flags::refuse_protections(args)?;
    }
    if let Some(flag) = [&OLD_CA_KEY, &OLD_CA].iter().find(|flag| args.is_given(flag)) {
        return Err(CommandError::Usage(format!(
            "--{} is for a member that is taken over, and this machine has no such member; nothing \
             was changed",
            flag.name
        )));
    }
    create(args, context)
}

fn create(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let set = args.get(&SET).map(Set::read).transpose()?.unwrap_or_default();
    let layout = args.layout()?;
    let with_suffix = |layout: Layout| if set.insecure { layout.insecure() } else { layout };
    let mut plan = plan::of_certificates(&with_suffix(layout.clone()), args);
    let is_dry_run = args.guard(&plan)?.is_some();
    if args.on(&FORCE) && !layout.is_separated() && !is_dry_run {
        separate_cas(layout.dir())?;
    }
    let layout = if args.on(&FORCE) || !layout.has_ca() { layout.for_new_cas() } else { layout };
    let layout = with_suffix(layout);
    let force = args.on(&FORCE);
    check_has_keys(&layout, force)?;
    let configured = Configured::of(&layout, args, context)?;
    let config = match &configured {
        Some(configured) => configured.machine.config_with(configured.settings.flags())?,
        None => configuration(&layout, args, context)?,
    };
    unused_flags::warn(args, configured.as_ref(), &config);
    let options = options(args, &set)?;
    let lives = options.lives;
    let key_type = args.key_type()?;
    let owner = context::owner(args.get(&OWNER))?;
    let replaces_copy = !force && copied_ca::is_copied(&layout);
    if replaces_copy && !copied_ca::is_replaceable(&Pki::open(layout.clone(), context.now)?)? {
        copied_ca::refuse(&layout)?;
    }
    if is_dry_run {
        if replaces_copy {
            plan.change(
                "replace the CAs, which another machine has created, and their certificates",
            );
        }
        if let Some(configured) = &configured {
            plan::add_settings(&mut plan, configured, &config, args)?;
        }
        return Ok(args.guard(&plan)?.unwrap_or_default());
    }
    let mut pki = Pki::create(layout, owner, context.now)?;
    pki.set_key_type(key_type);
    if force {
        Joined::forget(pki.layout())?;
    }
    let mut report = Report::default();
    let mut steps = if replaces_copy { copied_ca::replace(&pki, lives)? } else { Vec::new() };
    add_steps(&mut steps, make(&pki, &config, &options, configured.is_some(), &mut report)?);
    if force {
        copied_ca::forget(&pki)?;
    }
    if configured.is_some() {
        copied_ca::adopt(&pki)?;
        add_steps(&mut steps, mark_as_member(&pki, &config)?);
    }
    steps.extend(set.make(&pki, lives.leaf, force)?);
    let layout = pki.layout().clone();
    let is_roots = pki.owner().is_some_and(|owner| owner.uid == 0);
    // The units that `--now` starts need the lock.
    drop(pki);
    if let Some(Configured { machine, settings }) = &configured {
        steps.extend(machine.write(settings, "init", force)?);
        report.set("config", machine.file.display().to_string().into());
    }
    summary::report_files(&layout, &steps, &mut report)?;
    if replaces_copy {
        report.say(copied_ca::REPLACED);
    }
    let machine = configured.map(|configured| configured.machine);
    if args.on(&NOW) {
        // An earlier run may have written settings that the running member does not have.
        let is_current = steps.iter().all(|step| step.action == Action::Kept)
            && machine.as_ref().is_some_and(Machine::runs_with_present_settings);
        if !is_current {
            report.say("etcd.service was started and now uses the current settings");
            systemctl::stop()?;
        }
        systemctl::start()?;
        report.say(systemctl::await_voter(START_TIMEOUT)?);
    }
    let installation = machine::installation(&layout, context);
    summary::report_next(
        &layout,
        &config,
        machine.as_ref(),
        &installation,
        args,
        is_roots,
        &mut report,
    );
    Ok(report)
}

pub(crate) fn options(args: &Args, set: &Set) -> Result<Options, CommandError> {
    Ok(Options {
        sans: args.sans(&SAN)?,
        lives: lifetimes(args, set)?,
        ttl: args.ttl(&TTL)?,
        issuers: context::issuers(args.list(&ISSUER), format!("https://127.0.0.1:{PORT}"))?,
        force: args.on(&FORCE),
    })
}

fn lifetimes(args: &Args, set: &Set) -> Result<Lifetimes, CommandError> {
    let usual = Lifetimes::default();
    Ok(Lifetimes {
        ca: args.ttl(&CA_TTL)?.or(set.ca_ttl).unwrap_or(usual.ca),
        leaf: args.ttl(&TTL)?.or(set.leaf_ttl).unwrap_or(usual.leaf),
    })
}

/// A `--config-file` that the operator has written is only read.
fn file_to_write(args: &Args) -> Option<&str> {
    let is_new_or_ours = |file: &&str| settings::check(file.as_ref(), false).is_ok();
    args.get(&CONFIG_OUT).or(args.get(&CONFIG_FILE).filter(is_new_or_ours))
}

/// The server's flags, including `--config-file` unless that is the file to be `written`.
fn server_flags(args: &Args, written: Option<&str>) -> Vec<String> {
    let file = args.get(&CONFIG_FILE).filter(|file| Some(*file) != written);
    file.map(|file| format!("--config-file={file}")).into_iter().chain(args.rest.clone()).collect()
}

/// Refuses a directory whose CAs are on another machine: what `init` made there would be of no use.
fn check_has_keys(layout: &Layout, force: bool) -> Result<(), CommandError> {
    if !force && !layout.has_ca() && layout.ca(Side::Client).is_file() {
        return Err(no_ca(layout, layout.ca_key(Side::Client)).into());
    }
    Ok(())
}

/// The member whose configuration is to be written, and its new settings.
struct Configured {
    machine: Machine,
    settings: Settings,
}

impl Configured {
    /// `None` if only certificates are wanted.
    fn of(layout: &Layout, args: &Args, context: &Context) -> Result<Option<Self>, CommandError> {
        let given = file_to_write(args);
        args.address()?;
        if !configures(args) {
            return Ok(None);
        }
        let machine = if args.on(&FORCE) && args.on(&DRY_RUN) {
            Machine::find(layout.clone(), given, context)?
        } else {
            Machine::to_configure(layout.clone(), given, args.on(&FORCE), context)?
        };
        machine.check_now(args.on(&NOW))?;
        let config = machine.config_with(server_flags(args, given))?;
        let mut settings = machine.first_settings(&config, &args.rest, args.address()?)?;
        if machine::names(&args.rest, NEAR_QUOTA) {
            settings.set(NEAR_QUOTA, config.compaction.near_quota.to_string());
        } else if !machine.sets(NEAR_QUOTA)?
            && new_cluster::is_new(&config)
            && new_cluster::is_new(&machine.config_with(settings.flags())?)
        {
            settings.set(NEAR_QUOTA, "true");
        }
        Ok(Some(Self { machine, settings }))
    }
}

/// Loads the configuration that the server would have with these certificate files.
fn configuration(layout: &Layout, args: &Args, context: &Context) -> Result<Config, CommandError> {
    let flags = flags(layout).into_iter().chain(server_flags(args, None));
    let flags: Vec<_> = flags.map(Into::into).collect();
    let loaded = config::Launch::new(&flags, context.env.iter().cloned())
        .load(datadir::contents)
        .map_err(CommandError::Ended)?;
    Ok(loaded.config)
}
