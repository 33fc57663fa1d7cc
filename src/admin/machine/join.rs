//! `etcd join`: obtains certificates from the issuer and, for a member, joins the cluster.

use crate::args::Args;
use crate::cert::context::{self, Context};
use crate::cert::role;
use crate::error::CommandError;
use crate::flags::{ADDRESS, KEY_TYPE, NOW, SAN};
use crate::handler::{command, perform_as};
use crate::machine::Machine;
use crate::machine::applications::{self, Registration};
use crate::machine::client_renewal::ClientRenewal;
use crate::machine::enrolment::{Enrolment, NewKeys, Root, other_root};
use crate::machine::joined::{Joined, certificate_problem, kept};
use crate::machine::local_member::CONFIG_FILE;
use crate::machine::member::Member;
use crate::machine::other_member::Setup;
use crate::machine::{takeover, token_input};
use crate::report::Report;
use crate::user_certificate::Login;
use etcd_base::args::{Flag, Spec, flags};
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, Harm, Plan, YES};
use etcd_config::MemberFile;
use etcd_installation::CertTask;
use etcd_pki::certs::{CertificateRole, Layout, Purpose, Step};
use etcd_pki::issuer::{Role, Token};

flags! { pub(crate) FLAGS + [ADDRESS, NOW, SAN, KEY_TYPE, CONFIG_FILE, DRY_RUN, YES, ACCEPT_LOSS];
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

const IF_NEEDED: Flag<bool> = Flag::new(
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
    run: Some(|_, parsed, env| perform_as("etcd join", run, parsed, env)),
    ..command("cert join", "[TOKEN] [flags]", "Joins this machine to a cluster as a member or a client")
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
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
        Role::Member => {
            context::restore_package_directories(args)?;
            if let Some(report) = takeover::run(Some(&token), args, context)? {
                return Ok(report);
            }
            refuse_other_member(Some(&token), args, context)?;
            Member::plan(Some(token), args, context)?.join(args.on(&IF_NEEDED))
        }
        Role::Client => join_as_client(&token, args, context),
    }
}

/// Refuses to make this machine a member beside one that it has already.
pub(super) fn refuse_other_member(
    token: Option<&Token>,
    args: &Args,
    context: &Context,
) -> Result<(), CommandError> {
    let settings = [
        ("name", token.map(|token| token.name.as_str())),
        ("data-dir", args.get(&DATA_DIR)),
        ("listen-client-urls", args.get(&CLIENT_URL)),
        ("listen-peer-urls", args.get(&PEER_URL)),
    ];
    let flags = settings.iter().filter_map(|(name, value)| Some(format!("--{name}={}", (*value)?)));
    let setup = Setup {
        layout: &context::layout(args)?,
        file: args.get(&CONFIG_FILE).or(args.get(&CONFIG_OUT)),
        flags: flags.collect(),
        alternative: "",
    };
    setup.refuse_other_member(context)
}

/// Succeeds if the directory has a member or a client that needs no token.
fn without_token(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let layout = context::own_layout(args, context)?;
    layout.check_readable()?;
    args.warn_of(&[*FORCE], "without a token");
    let login = Login::read(&layout);
    let is_member = login.is_none() || layout.pair(Purpose::Peer, "").certificate.exists();
    let is_application = applications::is_requested(args);
    if args.on(&NOW) || (is_member && !is_application) {
        args.warn_of(applications::FLAGS, "on a member");
        let file = args.get(&CONFIG_FILE).or(args.get(&CONFIG_OUT));
        refuse_other_member(None, args, context)?;
        let machine = Machine::find(context::layout(args)?, file, context)?;
        return Member::plan_on(machine, None, args, context)?.join(true);
    }
    let role = login.as_ref().and_then(|login| role::in_file(&login.files(&layout).certificate));
    let role = role.unwrap_or(CertificateRole::Application);
    let problem = match login {
        None => format!("no client has joined in {}", layout.dir().display()),
        Some(login) => match client_problem(&login.name, &layout, args, context)? {
            None => return keep_client(&login, &layout, args, context),
            Some(problem) => problem,
        },
    };
    let create = CertTask::CreateClientToken { name: "NAME", role }.without_dir();
    Err(CommandError::NeedsToken(format!("{problem}; pass a token, which `{create}` creates")))
}

fn join_as_client(token: &Token, args: &Args, context: &Context) -> Result<Report, CommandError> {
    if args.on(&NOW) {
        return Err(CommandError::Usage(
            "--now starts a member, but the token is for a client".to_owned(),
        ));
    }
    let unused = [*ADDRESS, *CLIENT_URL, *CONFIG_FILE, *CONFIG_OUT, *DATA_DIR, *PEER_URL, *SAN];
    args.warn_of(&unused, "with the token of a client");
    args.warn_of(&[*ENCRYPTION_KEY], "with the token of a client");
    let layout = context::home_layout(args, context).map_or_else(|| context::layout(args), Ok)?;
    let force = args.on(&FORCE);
    let root = Root::of(token, &layout);
    let is_repeated = Joined::read(&layout).has(token) && !force;
    let present_role = role::in_file(&layout.pair(Purpose::Client, &token.name).certificate);
    if (is_repeated || (args.on(&IF_NEEDED) && root == Root::Same))
        && token.client_role.is_none_or(|role| present_role == Some(role))
        && let Some(login) = Login::read(&layout)
        && client_problem(&token.name, &layout, args, context)?.is_none()
    {
        return keep_client(&Login { name: token.name.clone(), ..login }, &layout, args, context);
    }
    let harm = member_of_others(&layout).filter(|_| root != Root::Same);
    if root == Root::Other && !force {
        return Err(other_root(&layout, harm.as_deref()));
    }
    let mut plan = Plan::default();
    let dir = layout.dir().display();
    plan.change(format!("use the token to get a client certificate for {:?} in {dir}", token.name));
    if let Some(cause) = harm.as_ref().filter(|_| force) {
        plan.harm(Harm::Access, Harm::Access.with_consent(cause));
    }
    if let Some(preview) = args.guard(&plan)? {
        return Ok(preview);
    }
    let registration = Registration::prepare(&token.name, &layout, args)?;
    let wanted = [(Purpose::Client, Vec::new())];
    let keys = NewKeys { force, key_type: args.key_type()? };
    let enrolment = Enrolment::request(token, &layout, &wanted, keys, None, args, context)?;
    if enrolment.leaves_ca && !force {
        return Err(other_root(&layout, harm.as_deref()));
    }
    let steps = enrolment.install(context)?;
    let endpoints = reached(token, enrolment.enrolled.client_urls.clone());
    let login = Login { name: token.name.clone(), endpoints };
    login.write(&layout)?;
    let report = complete_client(&login, &layout, registration, steps, args, context)?;
    enrolment.finish()?;
    Ok(report)
}

fn client_problem(
    name: &str,
    layout: &Layout,
    args: &Args,
    context: &Context,
) -> Result<Option<String>, CommandError> {
    certificate_problem(layout, &[(layout.pair(Purpose::Client, name), Vec::new())], args, context)
}

/// Leaves the certificate of a client that has joined before, and applies the application's flags.
fn keep_client(
    login: &Login,
    layout: &Layout,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let is_outdated = if applications::is_requested(args) {
        Registration::is_outdated(&login.name, layout, args)?
    } else {
        ClientRenewal::of(&login.name, layout, args, context).is_outdated()?
    };
    let mut plan = Plan::default();
    if is_outdated {
        plan.change(format!("register {:?} for automatic certificate renewal", login.name));
    }
    if let Some(mut preview) = args.guard(&plan)? {
        report_client(login, layout, &mut preview);
        return Ok(preview);
    }
    let registration = Registration::prepare(&login.name, layout, args)?;
    let steps = vec![kept(&login.files(layout))];
    let mut report = complete_client(login, layout, registration, steps, args, context)?;
    report.set("changed", is_outdated.into());
    Ok(report)
}

/// Completes the registration, and says how the certificate is used and renewed.
fn complete_client(
    login: &Login,
    layout: &Layout,
    registration: Option<Registration>,
    mut steps: Vec<Step>,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let mut report = Report::default();
    let renewal = match registration {
        Some(registration) => registration.complete(&mut steps, &mut report)?,
        None => {
            ClientRenewal::of(&login.name, layout, args, context).arrange(&mut steps, &mut report)
        }
    };
    report.steps(&steps);
    report_client(login, layout, &mut report);
    let trial = role::trial_command(role::in_file(&login.files(layout).certificate));
    if context::home_layout(args, context).is_some() {
        report.next(&[format!(
            "test the connection (etcdctl finds and renews the certificate automatically):\netcdctl {trial}"
        )]);
    } else {
        let endpoints = login.endpoints.join(",");
        let etcdctl = context::etcdctl(&endpoints, &layout.root(), &login.files(layout));
        let usage = format!("try the connection:\n{etcdctl} {trial}");
        report.next(&Vec::from_iter(renewal.into_iter().chain([usage])));
    }
    Ok(report)
}

/// Says so if the directory is that of a member of a cluster with others.
pub(super) fn member_of_others(layout: &Layout) -> Option<String> {
    let file = MemberFile::read(&layout.member_file()).ok()??;
    let is_needed = file.members.len() > 1 && layout.pair(Purpose::Peer, "").key.exists();
    is_needed.then(|| {
        format!(
            "the member {} and its backups need the CA that is installed now. Choose another \
             --pki-dir for the client's certificate.",
            file.name
        )
    })
}

/// The client URLs for this machine: the advertised ones, without loopback URLs unless the issuer
/// is local. If none is left, port 2379 of the issuer's host, where a member usually runs.
fn reached(token: &Token, advertised: Vec<String>) -> Vec<String> {
    let is_near = token.issuers.iter().any(Url::is_local);
    let serves = |text: &String| Url::parse(text).is_ok_and(|url| is_near || !url.is_local());
    let advertised: Vec<String> = advertised.into_iter().filter(serves).collect();
    if !advertised.is_empty() {
        return advertised;
    }
    token.issuers.iter().map(|issuer| Url::https(issuer.host(), 2379).to_string()).collect()
}

fn report_client(login: &Login, layout: &Layout, report: &mut Report) {
    report.enrolled(&login.name, Role::Client);
    if let Some(role) = role::in_file(&login.files(layout).certificate) {
        report.set("client_role", role.as_str().into());
    }
}
