//! `etcd join` with the token of a client.

use super::applications;
use super::join::{
    CLIENT_URL, CONFIG_OUT, DATA_DIR, ENCRYPTION_KEY, FORCE, IF_NEEDED, PEER_URL, timeout,
};
use crate::cert::context::{self, Context};
use crate::cert::role;
use crate::commands::args::Args;
use crate::commands::flags::{ADDRESS, CONFIG_FILE, NOW, SAN};
use crate::error::CommandError;
use crate::machine::applications::{Registration, Request};
use crate::machine::client_renewal::ClientRenewal;
use crate::machine::enrolment::{Enrolment, NewKeys, other_root};
use crate::machine::joined::{Joined, certificate_problem, kept};
use crate::machine::member_of_others;
use crate::machine::survey::Root;
use crate::report::Report;
use crate::user_certificate::Login;
use etcd_base::types::url::Url;
use etcd_command::guard::{Harm, Plan};
use etcd_installation::CertTask;
use etcd_pki::certs::{CertificateRole, Layout, Purpose, Step};
use etcd_pki::issuer::{Role, Token};

/// Succeeds if the directory has a client that needs no token.
pub(super) fn without_token(
    login: Option<Login>,
    layout: &Layout,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let role = login.as_ref().and_then(|login| role::in_file(&login.files(layout).certificate));
    let role = role.unwrap_or(CertificateRole::Application);
    let problem = match login {
        None => format!("no client has joined in {}", layout.dir().display()),
        Some(login) => match client_problem(&login.name, layout, args, context)? {
            None => return keep_client(&login, layout, args, context),
            Some(problem) => problem,
        },
    };
    let create = CertTask::CreateClientToken { name: "NAME", role }.without_dir();
    Err(CommandError::NeedsToken(format!("{problem}; pass a token, which `{create}` creates")))
}

pub(super) fn run(token: &Token, args: &Args, context: &Context) -> Result<Report, CommandError> {
    if args.on(&NOW) {
        return Err(CommandError::Usage(
            "--now starts a member, but the token is for a client".to_owned(),
        ));
    }
    let unused = [*ADDRESS, *CLIENT_URL, *CONFIG_FILE, *CONFIG_OUT, *DATA_DIR, *PEER_URL, *SAN];
    args.warn_of(&unused, "with the token of a client");
    args.warn_of(&[*ENCRYPTION_KEY], "with the token of a client");
    let home = args.home_layout(context);
    let is_in_home = home.is_some();
    let layout = home.map_or_else(|| args.layout(), Ok)?;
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
    let registration = prepare(&token.name, &layout, applications::request(args)?.as_ref())?;
    let wanted = [(Purpose::Client, Vec::new())];
    let keys = NewKeys { force, key_type: args.key_type()? };
    let enrolment =
        Enrolment::request(token, &layout, &wanted, keys, None, timeout(args)?, context)?;
    if enrolment.leaves_ca && !force {
        return Err(other_root(&layout, harm.as_deref()));
    }
    let steps = enrolment.install(context)?;
    let endpoints = reached(token, enrolment.enrolled.client_urls.clone());
    let login = Login { name: token.name.clone(), endpoints };
    login.write(&layout)?;
    let report = complete_client(&login, &layout, registration, steps, is_in_home, context)?;
    enrolment.finish()?;
    Ok(report)
}

fn client_problem(
    name: &str,
    layout: &Layout,
    args: &Args,
    context: &Context,
) -> Result<Option<String>, CommandError> {
    certificate_problem(
        layout,
        &[(layout.pair(Purpose::Client, name), Vec::new())],
        args.key_type()?,
        context,
    )
}

/// Leaves the certificate of a client that has joined before, and applies the application's flags.
fn keep_client(
    login: &Login,
    layout: &Layout,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let application = applications::request(args)?;
    let is_in_home = args.home_layout(context).is_some();
    let is_outdated = match &application {
        Some(request) => Registration::is_outdated(&login.name, layout, request)?,
        None => ClientRenewal::of(&login.name, layout, is_in_home, context).is_outdated()?,
    };
    let mut plan = Plan::default();
    if is_outdated {
        plan.change(format!("register {:?} for automatic certificate renewal", login.name));
    }
    if let Some(mut preview) = args.guard(&plan)? {
        report_client(login, layout, &mut preview);
        return Ok(preview);
    }
    let registration = prepare(&login.name, layout, application.as_ref())?;
    let steps = vec![kept(&login.files(layout))];
    let mut report = complete_client(login, layout, registration, steps, is_in_home, context)?;
    report.set("changed", is_outdated.into());
    Ok(report)
}

/// `None` if the client is no application.
fn prepare(
    name: &str,
    layout: &Layout,
    application: Option<&Request>,
) -> Result<Option<Registration>, CommandError> {
    application.map(|request| Registration::prepare(name, layout, request)).transpose()
}

/// Completes the registration, and says how the certificate is used and renewed.
fn complete_client(
    login: &Login,
    layout: &Layout,
    registration: Option<Registration>,
    mut steps: Vec<Step>,
    is_in_home: bool,
    context: &Context,
) -> Result<Report, CommandError> {
    let mut report = Report::default();
    let renewal = match registration {
        Some(registration) => registration.complete(&mut steps, &mut report)?,
        None => ClientRenewal::of(&login.name, layout, is_in_home, context)
            .arrange(&mut steps, &mut report),
    };
    report.files(&steps, layout.dir());
    report_client(login, layout, &mut report);
    let role = role::in_file(&login.files(layout).certificate);
    if let Some(role) = role {
        report.say(format!("The certificate is for {:?} ({role}).", login.name));
    }
    let trial = role::trial_command(role);
    if is_in_home {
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
