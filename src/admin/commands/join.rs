//! `etcd join`: obtains certificates from the issuer and, for a member, joins the cluster.

use std::time::Duration;

use super::{applications, join_client, token_input};
use crate::cert::context;
use crate::cert::context::Context;
use crate::cert::machine_set::Options;
use crate::commands::args::Args;
use crate::commands::flags::VERBOSE;
use crate::commands::flags::{ADDRESS, CONFIG_FILE, KEY_TYPE, NOW, SAN};
use crate::commands::handler::{command, perform_as};
use crate::error::CommandError;
use crate::machine::request::{Action, Request};
use crate::machine::run;
use crate::report::Report;
use crate::user_certificate::Login;
use etcd_base::args::{Flag, Spec, flags};
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_pki::certs::Purpose;
use etcd_pki::issuer::{Role, Token};

flags! { pub(crate) FLAGS + [ADDRESS, NOW, SAN, KEY_TYPE, CONFIG_FILE, DRY_RUN, YES, ACCEPT_LOSS, VERBOSE];
    TOKEN_FILE: String = "token-file", "Read the token from this file.", placeholder("FILE");
    CLIENT_URL: String = "client-url",
        "Client URLs of the member. Default: this machine's address, port 2379.", placeholder("URL,…");
    PEER_URL: String = "peer-url",
        "Peer URLs of the member. Default: this machine's address, port 2380.", placeholder("URL,…");
    CONFIG_OUT: String = "config-out", "The same as --config-file.", placeholder("FILE");
    ENCRYPTION_KEY: String = "encryption-key",
        "Master key for encryption at rest. Required if the cluster encrypts its data.",
        placeholder("FILE");
    DATA_DIR: String = "data-dir", "Where the member keeps its data.", placeholder("DIR");
    TIMEOUT: String = "timeout",
        "Timeout for each step: reaching the issuer, being added to the cluster, and being \
         promoted.", placeholder("5m");
    FORCE: bool = "force",
        "Create new keys, and leave the current CA or cluster. The old CA keys and data are \
         moved aside.";
}

pub(super) const IF_NEEDED: Flag<bool> = Flag::new(
    "if-needed",
    "Skip the join if this machine has already joined. The token is then optional, and is read \
     from standard input only if TOKEN is `-`.",
);

/// Those of `etcd rejoin`, those for applications, and `--if-needed`.
const ALL_FLAGS: &[Spec] = &{
    let mut all = [IF_NEEDED.spec; FLAGS.len() + applications::FLAGS.len() + 1];
    let (shared, further) = all.split_at_mut(FLAGS.len());
    shared.copy_from_slice(FLAGS);
    further.split_at_mut(applications::FLAGS.len()).0.copy_from_slice(applications::FLAGS);
    all
};

pub(crate) static COMMAND: Command = Command {
    description: "\
Asks for a token from `etcd cert token create`, or reads it from standard input.

Creates private keys, which never leave this machine, and has the certificate issuer sign
certificates for them. Nothing is sent until the issuer has been verified against the token. A
member is then added to the cluster as a learner, which is promoted once it has caught up. The
command waits if another member is joining. It writes the member's configuration file, and keeps
other settings in that file. An interrupted join can be repeated with the same token. Repeating a
finished join changes nothing, even after the token has expired. With --timeout the command also
waits for an issuer that is down.

With the tokens from `etcd prepare`, all machines run the command together. The first machine
bootstraps the cluster once all other machines are waiting and have no data.

A member that runs with plaintext or with certificates from another CA is taken over and restarted,
after `etcd init` has done that on the first member; see `etcd cert transition --help`.

With a new token, an existing member keeps its data, and gets new certificates or the CA keys. No
member can join while another is down; `etcd rejoin -` replaces a dead member. A voter of
another cluster must first leave that cluster. A machine that has run as a single-member cluster
needs --force, and if it holds keys, you must accept their loss. --dry-run does not call the
issuer, so the token stays unused.

A client that is not root gets its certificate in ~/.config/etcdctl/pki, where etcdctl finds and renews it.
If root enrols a client, a timer of the package renews the certificate.",
    example: "join --now
join --peer-url https://10.0.0.6:2380 --client-url https://10.0.0.6:2379
join --pki-dir /etc/patroni/etcd --owner postgres --on-renew 'systemctl reload patroni'",
    flags: ALL_FLAGS,
    run: Some(|_, parsed, env| perform_as("etcd join", join, parsed, env)),
    ..command("cert join", "[TOKEN] [flags]", "Joins this machine to a cluster as a member or a client")
};

fn join(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let token = match token_input::given(args)? {
        Some(token) => token,
        None if args.on(&IF_NEEDED) => return without_token(args, context),
        None => token_input::entered()?,
    };
    match token.role {
        Role::Member if applications::is_requested(args) => Err(CommandError::Usage(
            "the token is for a member; an application needs a token created with --role \
                 application"
                .to_owned(),
        )),
        Role::Member => as_member(Some(token), args, context),
        Role::Client => join_client::run(&token, args, context),
    }
}

fn as_member(token: Option<Token>, args: &Args, context: &Context) -> Result<Report, CommandError> {
    let action = Action::Join { if_needed: args.on(&IF_NEEDED) };
    run::run(&request(action, token, args)?, context)
}

/// What the flags that `etcd join` and `etcd rejoin` share ask for.
pub(super) fn request(
    action: Action,
    token: Option<Token>,
    args: &Args,
) -> Result<Request, CommandError> {
    if args.get(&CONFIG_FILE).is_some() {
        args.warn_of(&[*CONFIG_OUT], "beside --config-file");
    }
    let urls = |flag: &Flag<String>| {
        let urls = args.get(flag).map(Url::parse_list).transpose();
        urls.map_err(|error| CommandError::Usage(format!("--{}: {error}", flag.name)))
    };
    Ok(Request {
        action,
        pki_dir: args.layout()?.dir().to_owned(),
        file: args.get(&CONFIG_FILE).or(args.get(&CONFIG_OUT)).map(str::to_owned),
        force: args.on(&FORCE) && token.is_some(),
        token,
        token_file: args.get(&TOKEN_FILE).filter(|path| *path != "-").map(Into::into),
        address: args.address()?.map(str::to_owned),
        data_dir: args.get(&DATA_DIR).map(context::absolute).transpose()?,
        client_urls: urls(&CLIENT_URL)?,
        peer_urls: urls(&PEER_URL)?,
        encryption_key: args.get(&ENCRYPTION_KEY).map(str::to_owned),
        key_type: args.key_type()?,
        certificates: Options { sans: args.sans(&SAN)?, ..Options::default() },
        now: args.on(&NOW),
        consent: args.consent()?,
        timeout: timeout(args)?,
        ..Request::default()
    })
}

pub(super) fn timeout(args: &Args) -> Result<Option<Duration>, CommandError> {
    args.get(&TIMEOUT).map(|_| args.duration(&TIMEOUT, Duration::ZERO)).transpose()
}

/// Succeeds if the directory has a member or a client that needs no token.
fn without_token(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let layout = args.own_layout(context)?;
    layout.check_readable()?;
    args.warn_of(&[*FORCE], "without a token");
    let login = Login::read(&layout);
    let is_member = login.is_none() || layout.pair(Purpose::Peer, "").certificate.exists();
    let is_application = applications::is_requested(args);
    if args.on(&NOW) || (is_member && !is_application) {
        args.warn_of(applications::FLAGS, "on a member");
        return as_member(None, args, context);
    }
    join_client::without_token(login, &layout, args, context)
}
