//! `etcd init`: creates the CAs and all certificates that one node needs.

use super::args::Args;
use super::flags::{ADDRESS, FORCE, KEY_TYPE, NOW, PKI_DIR, SAN, TTL, VERBOSE};
use super::handler::{command, perform_as};
use crate::cert::context::{self, Context};
use crate::cert::described_set::Set;
use crate::cert::machine_set::Options;
use crate::error::CommandError;
use crate::machine::request::{Action, InitOnly, Request};
use crate::machine::{first_start, run, settings};
use crate::report::Report;
use etcd_base::args::flags;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_pki::certs::Lifetimes;
use etcd_pki::issuer::PORT;

flags! { pub(crate) FLAGS + [ADDRESS, NOW, SAN, TTL, KEY_TYPE, FORCE, DRY_RUN, YES, ACCEPT_LOSS, VERBOSE];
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
        perform_as("etcd init", if command.path == "init" { init } else { cert_init }, parsed, env)
    }),
    ..command(
        "cert init",
        "[flags]",
        "Sets up a first member: its CA, certificates and configuration",
    )
};

fn init(args: &Args, context: &Context) -> Result<Report, CommandError> {
    perform(Action::Init, args, context)
}

fn cert_init(args: &Args, context: &Context) -> Result<Report, CommandError> {
    perform(Action::InitCertificates, args, context)
}

fn perform(action: Action, args: &Args, context: &Context) -> Result<Report, CommandError> {
    if args.on(&IF_NEEDED) {
        return if_needed(args, context);
    }
    // A `--config-file` that the operator has written is only read.
    let is_new_or_ours = |file: &&str| settings::check(file.as_ref(), false).is_ok();
    let file = args.get(&CONFIG_OUT).or(args.get(&CONFIG_FILE).filter(is_new_or_ours));
    let set = args.get(&SET).map(|file| Set::read(file).map(|set| (file.to_owned(), set)));
    let set = set.transpose()?;
    let owner = args.get(&OWNER);
    let request = Request {
        action,
        pki_dir: args.layout()?.dir().to_owned(),
        file: file.map(str::to_owned),
        server_flags: args.rest.clone(),
        address: args.address()?.map(str::to_owned),
        key_type: args.key_type()?,
        certificates: options(args, set.as_ref().map(|(_, set)| set))?,
        init: InitOnly {
            read_file: args.get(&CONFIG_FILE).filter(|it| Some(*it) != file).map(str::to_owned),
            set,
            owner: owner.map(str::to_owned).zip(context::owner(owner)?),
            old_ca: args.get(&OLD_CA).map(context::absolute).transpose()?,
            old_ca_key: args.get(&OLD_CA_KEY).map(Into::into),
        },
        force: args.on(&FORCE),
        now: args.on(&NOW),
        consent: args.consent()?,
        ..Request::default()
    };
    run::run(&request, context)
}

fn if_needed(args: &Args, context: &Context) -> Result<Report, CommandError> {
    if args.on(&DRY_RUN) {
        let text = "--dry-run cannot be combined with --if-needed; leave --if-needed out";
        return Err(CommandError::Usage(text.to_owned()));
    }
    let unused = [*ADDRESS, *CA_TTL, *CONFIG_OUT, *KEY_TYPE, *NOW, *SET, *TTL];
    args.warn_of(&unused, "with --if-needed");
    let file = args.get(&CONFIG_FILE).map(|file| format!("--config-file={file}"));
    let dir = args.get(&PKI_DIR).filter(|_| args.is_given(&PKI_DIR));
    let dir = dir.map(|dir| format!("--pki-dir={dir}"));
    let flags = file.into_iter().chain(args.rest.clone()).chain(dir).collect();
    let options = Options { lives: Lifetimes::default(), ..options(args, None)? };
    first_start::run(flags, &options, context::owner(args.get(&OWNER))?, context)
}

fn options(args: &Args, set: Option<&Set>) -> Result<Options, CommandError> {
    let usual = Lifetimes::default();
    let ttl = args.ttl(&TTL)?;
    let lives = Lifetimes {
        ca: args.ttl(&CA_TTL)?.or(set.and_then(|set| set.ca_ttl)).unwrap_or(usual.ca),
        leaf: ttl.or(set.and_then(|set| set.leaf_ttl)).unwrap_or(usual.leaf),
    };
    Ok(Options {
        sans: args.sans(&SAN)?,
        lives,
        ttl,
        issuers: context::issuers(args.list(&ISSUER), format!("https://127.0.0.1:{PORT}"))?,
        force: args.on(&FORCE),
    })
}
