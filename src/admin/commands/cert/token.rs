//! `etcd cert token`: creates, lists and revokes join tokens.

use std::time::Duration;

use serde_json::json;
use zeroize::Zeroizing;

use crate::cert::context::{self, Context, short_duration, timestamp};
use crate::cert::{copied_ca, role};
use crate::commands::args::Args;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::voters::Voters;
use crate::report::Report;
use etcd_base::args::{Flag, flags, octal};
use etcd_base::types::go_formats;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_installation::{Advice, CertTask, Installation};
use etcd_net::transport::{TlsError, random};
use etcd_pki::certs::{
    CertificateRole, Layout, Pki, Side, check_client_name, check_name, full_name, host_name,
    named_host, own_names,
};
use etcd_pki::issuer::{Addresses, PORT, Record, Role, Token, Tokens};

flags! { FLAGS;
    ROLE: String = "role",
        "What the machine joins as: member, or a client with the role application (keys and \
         maintenance), monitor (health and metrics) or administrator (everything). client means \
         application.", placeholder("ROLE");
    NAME: String = "name", "Name of the member or client, as it appears in its certificates.", placeholder("NAME");
    TTL: String = "ttl", "How long the token is valid.", placeholder("30m");
    USES: String = "uses", "How many clients may use the token. A member's token works once.", placeholder("1");
    ISSUER: Vec<String> = "issuer",
        "URLs of the issuer. Default: port 2382 at the local member's address or, without a \
         local member, at this machine's host name.", placeholder("URL,…");
    SAN: Vec<String> = "san",
        "Extra host names and addresses, besides NAME, that the member's certificates may have.",
        placeholder("NAME,…");
    CAN_ISSUE: bool = "can-issue",
        "Also give the new member the keys of the issuing CAs, so that certificates can still be \
         issued and renewed if this machine is lost.";
    STANDBY: bool = "standby", "Join as a standby: a learner that is never promoted, for \
        disaster recovery.";
}

const ROLES: &str = "member, application, monitor or administrator";

pub(crate) static COMMAND: Command = Command {
    description: "\
A token allows one machine (or --uses clients) to get a certificate for NAME from the issuer. The
token holds the issuer's address, the fingerprint of the root CA, and a secret, of which the
issuer keeps only a hash. The token is printed on standard output, and instructions for its use on
standard error. A client named root, admin or etcd-issuer needs --role administrator.",
    example: "cert token create --role member --name db2 --can-issue
cert token create --role application --name backup --ttl 1d
cert token create --role monitor --name prometheus
cert token list
cert token revoke 59165c9df9e88ebb",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert token",
        "create|list|revoke ID [flags]",
        "Manages tokens that let machines join",
    )
};

const DEFAULT_TTL: Duration = Duration::from_secs(30 * 60);
/// Upper limit of `--uses`.
const MAX_USES: u32 = 1000;

impl From<TlsError> for CommandError {
    fn from(error: TlsError) -> Self {
        Self::Failed(error.to_string())
    }
}

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    match args.rest.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["create"] => create(args, context),
        ["list"] => {
            args.warn_of(FLAGS, "on `list`");
            list(args, context)
        }
        ["revoke", id] => {
            args.warn_of(FLAGS, "on `revoke`");
            // Whoever passes the token itself must not get it back in an error message.
            let token = Token::parse(id).ok();
            revoke(args, context, token.as_ref().map_or(id, |token| &token.id))
        }
        _ => {
            let hint = "specify a subcommand: etcd cert token create|list|revoke ID";
            Err(CommandError::Usage(hint.to_owned()))
        }
    }
}

fn create(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let needed = |flag: &Flag<String>, what: &str| {
        let missing = || CommandError::Usage(format!("--{} is needed: {what}", flag.name));
        args.get(flag).ok_or_else(missing)
    };
    let client_role = client_role(needed(&ROLE, ROLES)?)?;
    let role = if client_role.is_some() { Role::Client } else { Role::Member };
    let name = needed(&NAME, "the name of the member or client")?.to_owned();
    check_name(&name)?;
    let life = args.ttl(&TTL)?.unwrap_or(DEFAULT_TTL);
    let uses = uses(args, role)?;
    if let Some(client_role) = client_role {
        check_client_name(&name, client_role)?;
        args.warn_of(&[*SAN], "in the token of a client");
    }
    let can_issue = args.on(&CAN_ISSUE);
    let standby = args.on(&STANDBY);
    if let Some(flag) =
        [&CAN_ISSUE, &STANDBY].iter().find(|flag| args.on(flag) && role != Role::Member)
    {
        return Err(CommandError::Usage(format!("--{} works only with --role member", flag.name)));
    }
    let pki = context::open_to_sign(args.layout()?, context)?;
    let own = Addresses::read(pki.layout())?.or_else(|| configured(pki.layout(), context));
    let issuers = match args.list(&ISSUER) {
        given if given.is_empty() => context::issuers(given, own_url(own.as_ref(), role)?)?,
        given => context::issuers(given, String::new())?,
    };
    pki.ca(Side::Client)?;
    if role == Role::Member { copied_ca::adopt(&pki) } else { copied_ca::refuse(pki.layout()) }?;
    let warning = warning_of_greater_role(&pki, &name, client_role)?;
    let root = context::pin(pki.layout())?;
    let id = hex(&random::<8>()?);
    let secret = Zeroizing::new(random::<32>()?.to_vec());
    let expires = context.now.saturating_add(life).as_secs();
    let record = Record {
        id: id.clone(),
        secret_sha256: hex(&sha256(&secret)),
        role,
        client_role: client_role.filter(|role| *role != CertificateRole::Application),
        name: name.clone(),
        hosts: args.sans(&SAN)?,
        expires,
        uses_left: uses,
        address: None,
        keys: Vec::new(),
        member: None,
        revoked: false,
        can_issue,
        standby,
    };
    let tokens = Tokens::beside(&pki.layout().ca_dir());
    tokens.sweep(&pki, context.now)?;
    tokens.create(&pki, &record)?;
    let token = Token {
        issuers,
        root,
        id,
        secret,
        role,
        client_role,
        name,
        can_issue,
        standby,
        prepared: None,
    };
    let mut report = describe(&token, &record);
    let installation = crate::machine::installation(pki.layout(), context);
    report.note_next(&next_steps(&token, &installation, pki.is_in_transition()?));
    warn_of_transition(&token, &pki, context, &mut report)?;
    warning.into_iter().for_each(|warning| report.warn(warning));
    Ok(report)
}

/// The role that the value of `--role` gives to a client; `None` for a member.
fn client_role(word: &str) -> Result<Option<CertificateRole>, CommandError> {
    if word == Role::Member.as_str() {
        return Ok(None);
    }
    let unknown = || CommandError::Usage(format!("--role must be {ROLES}, not {word:?}"));
    role::parse(word).map(Some).ok_or_else(unknown)
}

/// A token with a lesser role takes nothing from the certificates that the name has already.
fn warning_of_greater_role(
    pki: &Pki,
    name: &str,
    given: Option<CertificateRole>,
) -> Result<Option<String>, CommandError> {
    let Some(given) = given.filter(|role| *role < CertificateRole::Administrator) else {
        return Ok(None);
    };
    let of_name = pki.valid()?.into_iter().filter(|(info, _)| info.name() == name);
    let greatest = of_name.filter_map(|(info, _)| info.client_role()).max();
    Ok(greatest.filter(|held| *held > given).map(|held| {
        format!(
            "the present certificates of {name:?} keep the role {held}; to end them, run `{}`, and \
             then create a new token",
            CertTask::Revoke { serial: name }.command(pki.layout().dir())
        )
    }))
}

/// Who a token is for, such as `client "shop" (application)`.
fn holder(record: &Record) -> String {
    let role = record.certificate_role().map(|role| format!(" ({role})")).unwrap_or_default();
    format!("{} {:?}{role}", record.role.as_str(), record.name)
}

/// Warns of a token for a new member, which cannot join during the transition to mutual TLS.
fn warn_of_transition(
    token: &Token,
    pki: &Pki,
    context: &Context,
    report: &mut Report,
) -> Result<(), CommandError> {
    if token.role == Role::Member
        && pki.is_in_transition()?
        && let Some(names) = member_names(pki.layout(), context)
        && !names.contains(&token.name)
    {
        report.warn(format!(
            "no member is named {:?}, and no new member can join until the transition to mutual TLS \
             has ended. The members are {}. If you meant one of them, run `etcd cert token revoke {}`, \
             and create a token with that name",
            token.name,
            names.join(", "),
            token.id
        ));
    }
    Ok(())
}

fn member_names(layout: &Layout, context: &Context) -> Option<Vec<String>> {
    let config = Machine::find(layout.clone(), None, context).ok()?.config().ok()?;
    let voters = Voters::around(&config).ok()??;
    Some(voters.members.into_iter().map(|member| member.name).collect())
}

fn describe(token: &Token, record: &Record) -> Report {
    let Token { issuers, id, role, can_issue, .. } = token;
    let text = token.to_text();
    let role = *role;
    let can_issue = *can_issue;
    let uses = record.uses_left;
    let expires = record.expires;
    let mut report = Report::default();
    report.say(&text);
    report.set("token", text.into());
    report.set("id", id.clone().into());
    report.set("role", role.as_str().into());
    report.set("client_role", json!(record.certificate_role()));
    report.set("name", record.name.clone().into());
    report.set("uses", uses.into());
    report.set("can_issue", can_issue.into());
    report.set("standby", record.standby.into());
    report.set("expires", expires.into());
    let urls: Vec<String> = issuers.iter().map(ToString::to_string).collect();
    report.set("issuers", urls.into());
    // Notes go to standard error, so that standard output holds only the token.
    report.note(format!(
        "token {id} for {}, valid until {}; keep the token secret, it cannot be shown again",
        holder(record),
        timestamp(expires.cast_signed())
    ));
    report
}

fn next_steps(token: &Token, installation: &Installation, is_in_transition: bool) -> Vec<String> {
    let name = &token.name;
    let join = CertTask::Join.without_dir();
    let rejoin = CertTask::Rejoin { force: false }.without_dir();
    let now = if installation.is_packaged() { " --now" } else { "" };
    let takes_over = is_in_transition && token.role == Role::Member;
    let machine = if takes_over { "that machine" } else { "the new machine" };
    let mut next = match token.role {
        Role::Client => vec![format!("enter the token on the new machine:  {join}")],
        Role::Member if takes_over => {
            vec![
                format!(
                    "to take the member {name:?} over, enter the token on its machine:  {join}"
                ),
                format!("or, to repair that member after it has been taken over:  {rejoin}"),
            ]
        }
        Role::Member => vec![
            format!("enter the token on the new machine:  {join}{now}"),
            format!("or, to replace or repair an existing member {name:?}:  {rejoin}"),
        ],
    };
    let urls = Vec::from_iter(token.issuers.iter().map(Url::to_string)).join(", ");
    let start = Advice::StartIssuer { listen: None }.instruction(installation);
    next.push(format!(
        "the issuer must be reachable from {machine} at {urls}; if the issuer is not running, {start}"
    ));
    if token.client_role == Some(CertificateRole::Application) {
        next.push(format!(
            "if authentication is enabled, the application also needs the etcd user {name:?}, with a \
             role for its keys"
        ));
    }
    next
}

/// The issuer's addresses by the member's settings, if those say more than the host name does.
fn configured(layout: &Layout, context: &Context) -> Option<Addresses> {
    let config = Machine::find(layout.clone(), None, context).ok()?.config().ok()?;
    let addresses = Addresses::of_member(&config);
    let url = Url::parse(addresses.advertise.first()?).ok()?;
    let host = named_host(&url)?;
    (!own_names().contains(&host)).then_some(addresses)
}

/// Where this machine's issuer is reached: beside the member, or else by the host name.
fn own_url(addresses: Option<&Addresses>, role: Role) -> Result<String, CommandError> {
    match addresses.map(|addresses| addresses.advertise.first()) {
        Some(Some(url)) => Ok(url.clone()),
        Some(None) if role == Role::Member => {
            let text = "this member runs on localhost, where no other machine can reach it; give the member \
             a network address (the member keeps its data)";
            Err(CommandError::Repairable(text.to_owned(), CertTask::SetAddress))
        }
        Some(None) => Ok(format!("https://127.0.0.1:{PORT}")),
        None => {
            let own = full_name().or_else(host_name).unwrap_or_else(|| "localhost".to_owned());
            Ok(format!("https://{own}:{PORT}"))
        }
    }
}

fn uses(args: &Args, role: Role) -> Result<u32, CommandError> {
    let Some(text) = args.get(&USES) else { return Ok(1) };
    octal::warn("--uses", text);
    let uses = go_formats::parse_uint(text, 0).ok().and_then(|uses| u32::try_from(uses).ok());
    let uses = uses.filter(|uses| (1..=MAX_USES).contains(uses));
    let uses = uses.ok_or_else(|| {
        CommandError::Usage(format!("--uses must be 1 to {MAX_USES}, not {text:?}"))
    })?;
    if role == Role::Member && uses > 1 {
        let hint = "a member's token has one use, because each member has its own name; create a \
            token for each member";
        return Err(CommandError::Usage(hint.to_owned()));
    }
    Ok(uses)
}

fn list(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let pki = Pki::open(args.layout()?, context.now)?;
    let records = Tokens::beside(&pki.layout().ca_dir()).all()?;
    let mut report = Report::default();
    let mut lines =
        vec![["ID", "ROLE", "NAME", "USES", "EXPIRES", "LEFT", "STATE"].map(str::to_owned)];
    for record in &records {
        let left = record.expires.cast_signed() - context.seconds();
        lines.push([
            record.id.clone(),
            record.role.as_str().to_owned()
                + &record.certificate_role().map(|role| format!(",{role}")).unwrap_or_default()
                + if record.can_issue { ",issuer" } else { "" }
                + if record.standby { ",standby" } else { "" },
            record.name.clone(),
            record.uses_left.to_string(),
            timestamp(record.expires.cast_signed()),
            short_duration(left),
            record.state(context.now).to_owned(),
        ]);
    }
    report.columns(&lines);
    let entry = |record: &Record| {
        json!({
            "id": record.id,
            "role": record.role.as_str(),
            "client_role": record.certificate_role(),
            "name": record.name,
            "can_issue": record.can_issue,
            "standby": record.standby,
            "uses_left": record.uses_left,
            "expires": record.expires,
            "state": record.state(context.now),
            "member_id": record.member.map(|(id, _)| format!("{id:x}")),
        })
    };
    report.set("tokens", records.iter().map(entry).collect());
    Ok(report)
}

fn revoke(args: &Args, context: &Context, id: &str) -> Result<Report, CommandError> {
    let pki = Pki::open(args.layout()?, context.now)?;
    let tokens = Tokens::beside(&pki.layout().ca_dir());
    let Some(mut record) = tokens.find(id)? else {
        return Err(CommandError::Failed(format!(
            "there is no token {id:?}; `{}` lists all tokens",
            CertTask::ListTokens.command(pki.layout().dir())
        )));
    };
    let mut report = Report::default();
    let whose = format!("token {id} for {}", holder(&record));
    report.set("revoked", id.into());
    report.set("changed", (!record.revoked).into());
    if record.revoked {
        report.say(format!("kept      {whose} was revoked already"));
    } else {
        // A revoked join token's record is marked, not deleted, so that revoking can be repeated
        // and `token list` still shows it.
        record.revoked = true;
        tokens.write(&pki, &record)?;
        report.say(format!("revoked   {whose}"));
    }
    if record.can_issue && !record.keys.is_empty() {
        report.warn(
            "the machine that used the token has the keys of the issuing CAs; only `etcd cert \
             rotate-ca` invalidates those keys",
        );
    }
    if !record.keys.is_empty() {
        report.next(&[format!(
            "certificates that were issued for the token stay valid; to revoke them: {}",
            CertTask::Revoke { serial: &record.name }.command(pki.layout().dir())
        )]);
    }
    Ok(report)
}
