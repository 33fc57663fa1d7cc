//! `etcd init`: creates the CAs and all certificates that one node needs.

pub(crate) mod described_set;
pub(crate) mod first_start;
mod plan;
mod summary;
mod unused_flags;

use std::time::Duration;

use crate::args::Args;
use crate::cert::commands::init::described_set::Set;
use crate::cert::context::{self, Context};
use crate::cert::{copied_ca, gitignore};
use crate::error::CommandError;
use crate::flags::{ADDRESS, FORCE, KEY_TYPE, NOW, SAN, TTL};
use crate::handler::{command, perform_as};
use crate::machine::Machine;
use crate::machine::joined::Joined;
use crate::machine::other_member::Setup;
use crate::machine::settings::{self, DATA_DIR, INITIAL_CLUSTER, NEAR_QUOTA, Settings};
use crate::machine::{new_cluster, systemctl, takeover};
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_config::{self as config, Config};
use etcd_installation::CertTask;
use etcd_pki::certs::{
    ADMIN, Action, Layout, Leaf, Lifetimes, MachineId, Pki, Purpose, Side, Step, full_name,
    host_name, member_mark, named_host, no_ca, own_names, separate_cas, write_all,
};
use etcd_pki::issuer::{IssuerAddress, PORT};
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
    context::restore_package_directories(args)?;
    if !args.on(&IF_NEEDED)
        && !configures(args)
        && let Some(report) = takeover::run(None, args, context)?
    {
        return Ok(report);
    }
    if !args.on(&IF_NEEDED) && !configures(args) && !context::layout(args)?.root().exists() {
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
    let layout = context::layout(args)?;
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
    context::restore_package_directories(args)?;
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
    let set = Set::of(args)?;
    let layout = context::layout(args)?;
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
    let lives = lifetimes(args, &set)?;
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
    add_steps(&mut steps, make(&pki, &config, args, lives, configured.is_some(), &mut report)?);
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
    let installation = context::installation(&layout, context);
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

pub(crate) fn lifetimes(args: &Args, set: &Set) -> Result<Lifetimes, CommandError> {
    let usual = Lifetimes::default();
    Ok(Lifetimes {
        ca: args.ttl(&CA_TTL)?.or(set.ca_ttl).unwrap_or(usual.ca),
        leaf: args.ttl(&TTL)?.or(set.leaf_ttl).unwrap_or(usual.leaf),
    })
}

/// Each file is reported once, with its first change.
pub(crate) fn add_steps(steps: &mut Vec<Step>, more: Vec<Step>) {
    for step in more {
        steps.retain(|known| known.path != step.path || known.action != Action::Kept);
        if steps.iter().all(|known| known.path != step.path) {
            steps.push(step);
        }
    }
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

/// Ties this machine's certificates to the member's name, if it has been given one.
pub(crate) fn mark_as_member(pki: &Pki, config: &Config) -> Result<Vec<Step>, CommandError> {
    let name = &config.member.name;
    Ok(if name == "default" { Vec::new() } else { pki.mark_as_member(name)? })
}

/// Refuses a directory whose CAs are on another machine: what `init` made there would be of no use.
fn check_has_keys(layout: &Layout, force: bool) -> Result<(), CommandError> {
    if !force && !layout.has_ca() && layout.ca(Side::Client).is_file() {
        return Err(no_ca(layout, layout.ca_key(Side::Client)).into());
    }
    Ok(())
}

fn names(args: &Args, flag: &str) -> bool {
    args.rest.iter().any(|word| word.trim_start_matches('-').split('=').next() == Some(flag))
}

/// The name, data directory and URLs of a first member. `config` includes the flags in `args`.
pub(crate) fn first_settings(
    machine: &Machine,
    config: &Config,
    args: &Args,
) -> Result<Settings, CommandError> {
    let mut settings = Settings::of(config).secured();
    if !names(args, DATA_DIR) {
        machine.choose_data_dir(&mut settings, &config.member.name)?;
    }
    if let Some(host) = context::address(args)? {
        settings.move_to(config, host);
    }
    if !names(args, INITIAL_CLUSTER) && config.cluster.initial_members.len() == 1 {
        settings.list_self(config);
    }
    Ok(settings)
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
        context::address(args)?;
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
        let mut settings = first_settings(&machine, &config, args)?;
        if names(args, NEAR_QUOTA) {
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

/// Creates the CAs, the server, peer and admin certificates, and `issuer.json`. With `add_names`, a
/// certificate that lacks one of the member's hosts is renewed with it.
pub(crate) fn make(
    pki: &Pki,
    config: &Config,
    args: &Args,
    lives: Lifetimes,
    add_names: bool,
    report: &mut Report,
) -> Result<Vec<Step>, CommandError> {
    let hosts = wanted(config, &context::sans(args, &SAN)?).into();
    make_for(pki, config, hosts, args, lives, add_names, report)
}

/// Like [`make`], with the SANs of each certificate.
pub(crate) fn make_for(
    pki: &Pki,
    config: &Config,
    hosts: Vec<(Purpose, Vec<String>)>,
    args: &Args,
    lives: Lifetimes,
    add_names: bool,
    report: &mut Report,
) -> Result<Vec<Step>, CommandError> {
    let force = args.on(&FORCE);
    gitignore::cover_pki(pki.layout());
    let mut steps = pki.ensure_cas(lives.ca, force)?;
    let member =
        Some(&config.member.name).filter(|name| *name != "default" && short(name) == *name);
    let name = member.cloned().or_else(full_name).or_else(host_name);
    let name = name.unwrap_or_else(|| "localhost".to_owned());
    // A missing certificate gets the machine of those that stay, which a new machine would retire.
    let files =
        [Purpose::Server, Purpose::Peer, Purpose::Client].map(|it| pki.layout().pair(it, ADMIN));
    let staying = files.iter().filter(|_| !force).filter_map(|it| pki.owned(it).ok().flatten());
    let machine = match (member, staying.map(|info| MachineId::of(&info)).min()) {
        (None, _) => None,
        (Some(_), Some(known)) => known,
        (Some(name), None) => Some(pki.new_machine_id(name)?),
    };
    for (purpose, hosts) in hosts {
        let common_name = if purpose == Purpose::Client { ADMIN } else { short(&name) }.to_owned();
        let files = pki.layout().pair(purpose, &common_name);
        let mut leaf =
            Leaf { common_name, hosts: hosts.clone(), purpose, validity: pki.validity(lives.leaf) };
        if let Some(machine) = machine {
            leaf.hosts.extend([member_mark(&name), machine.mark()]);
        }
        let mut done = pki.ensure_leaf(&files, &leaf, force)?;
        if let Some(info) = context::certificates(&files.certificate)?.first()
            && add_names
            && !hosts.iter().all(|host| info.is_for(host))
            && pki.purpose(info)?.is_some()
        {
            done = pki.renew(&files, &hosts, args.ttl(&TTL)?)?;
        }
        if let [Step { path, action: Action::Kept, .. }] = done.as_slice() {
            check_kept(path, pki, &hosts, report)?;
        }
        steps.extend(done);
        if purpose != Purpose::Client {
            let word = if purpose == Purpose::Server { "server" } else { "peer" };
            report.set(&format!("{word}_names"), hosts.into());
        }
    }
    steps.push(write_issuer(pki, args, force)?);
    Ok(steps)
}

/// Writes `issuer.json`, which tells this machine's server where to renew its certificates.
fn write_issuer(pki: &Pki, args: &Args, force: bool) -> Result<Step, CommandError> {
    let path = pki.layout().issuer();
    let issuers = context::issuers(args.list(&ISSUER), format!("https://127.0.0.1:{PORT}"))?;
    let root = context::pin(pki.layout())?;
    let what = "the URLs of the issuers that renew certificates (`etcd cert serve`)".to_owned();
    let existing = path.exists();
    if existing && !force {
        return Ok(Step { path, action: Action::Kept, what });
    }
    write_all(&[IssuerAddress { issuers, root, generation: pki.trusted()?.generation }
        .file(&path, pki.owner())])?;
    let action = if existing { Action::Replaced } else { Action::Made };
    Ok(Step { path, action, what })
}

/// A common name has at most 64 characters (RFC 5280, appendix A.1). A longer host name is still
/// among the SANs.
fn short(name: &str) -> &str {
    if name.len() <= 64 { name } else { "etcd" }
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

/// The SANs of each certificate: this machine's names, the hosts of its URLs, and `--san`.
fn wanted(config: &Config, more: &[String]) -> [(Purpose, Vec<String>); 3] {
    let member = &config.member;
    let hosts = |urls: [&[Url]; 2]| {
        let mut hosts = own_names();
        hosts.extend(urls.concat().iter().filter_map(named_host));
        hosts.extend(more.iter().cloned());
        let mut seen = std::collections::HashSet::new();
        hosts.retain(|host| seen.insert(host.clone()));
        hosts
    };
    [
        (Purpose::Server, hosts([&member.advertise_client_urls, &member.listen_client_urls])),
        (Purpose::Peer, hosts([&member.initial_advertise_peer_urls, &member.listen_peer_urls])),
        (Purpose::Client, Vec::new()),
    ]
}

/// Warns if an existing certificate that was kept is from another CA or lacks a SAN.
fn check_kept(
    path: &std::path::Path,
    pki: &Pki,
    hosts: &[String],
    report: &mut Report,
) -> Result<(), CommandError> {
    let info = context::certificates(path)?;
    let Some(info) = info.first() else { return Ok(()) };
    if pki.purpose(info)?.is_none() {
        report.warn(format!(
            "{} was issued by {:?}, which is not a CA of this directory; the certificate was kept \
             unchanged",
            path.display(),
            info.issuer
        ));
        return Ok(());
    }
    let missing: Vec<&str> =
        hosts.iter().filter(|host| !info.is_for(host)).map(String::as_str).collect();
    if !missing.is_empty() {
        let stem = path.file_name().unwrap_or_default().to_string_lossy();
        let stem = stem.split('.').next().unwrap_or_default().to_owned();
        let missing = missing.join(",");
        let renew = CertTask::AddHosts { name: &stem, hosts: &missing }.command(pki.layout().dir());
        report.warn(format!(
            "the existing certificate {} was kept, but is not valid for {missing}; to add the \
             missing names: {renew}",
            path.display()
        ));
    }
    Ok(())
}

/// The server's TLS flags (`--cert-file` and so on) for the files that `etcd cert` created.
pub(crate) fn flags(layout: &Layout) -> Vec<String> {
    let mut flags = Vec::new();
    for (prefix, purpose, crl) in
        [("", Purpose::Server, "client-crl-file"), ("peer-", Purpose::Peer, "peer-crl-file")]
    {
        let pair = layout.pair(purpose, "");
        let side = purpose.side();
        flags.push(format!("--{prefix}cert-file={}", pair.certificate.display()));
        flags.push(format!("--{prefix}key-file={}", pair.key.display()));
        flags.push(format!("--{prefix}client-cert-auth"));
        flags.push(format!("--{prefix}trusted-ca-file={}", layout.ca(side).display()));
        flags.push(format!("--{crl}={}", layout.revocations(side).display()));
    }
    flags
}
