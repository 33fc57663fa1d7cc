//! `etcd cert csr` and `etcd cert sign`: certificates for private keys that never leave their
//! machine.

use std::path::Path;

use crate::cert::context::{self, Context, timestamp};
use crate::cert::{copied_ca, role};
use crate::commands::args::Args;
use crate::commands::flags::{FORCE, KEY_TYPE, ROLE, SAN, TTL};
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::hex::hex;
use etcd_command::Command;
use etcd_installation::CertTask;
use etcd_pki::certs::{
    Action, CertificateInfo, CertificateRole, Key, Leaf, Lifetimes, New, Owner, Pki, Present,
    Purpose, Request, Step, Validity, Wanted, check_client_name, check_name, is_reserved,
    own_names, read, read_pem, sibling, verdict, write_all,
};

flags! { CSR_FLAGS + [SAN, KEY_TYPE];
    OUT: String = "out", "Write into this directory.", placeholder("DIR");
    FORCE_REQUEST: bool = "force", "Replace an existing request. The key is never replaced.";
}

pub(crate) static CSR: Command = Command {
    description:
        "\
Use this to keep a private key on the machine that uses it. The CSR is signed on the machine with the
CA (`etcd cert sign`); only public files travel between the machines. An existing key is used again.
The CSR of a server or peer has this machine's names as SANs, detected as in `etcd init`.",
    example: "cert csr peer db2 --san 10.0.0.6",
    flags: CSR_FLAGS,
    run: Some(|_, parsed, env| perform(request, parsed, env)),
    ..command(
        "cert csr",
        "server|peer|client NAME [flags]",
        "Creates a private key and a certificate signing request (CSR)",
    )
};

flags! { SIGN_FLAGS + [ROLE, TTL, FORCE];
    SAN_OVERRIDE: Vec<String> = "san",
        "Host names and addresses for the certificate, overriding the CSR.", placeholder("NAME,…");
    NAME: String = "name",
        "Common name for the certificate, overriding the CSR.", placeholder("NAME");
    OUT_FILE: String = "out", "Write the certificate to this file.", placeholder("FILE");
}

pub(crate) static SIGN: Command = Command {
    description: "\
The first argument (server, peer or client) sets the certificate's purpose, overriding the CSR.
The SANs are copied from the CSR unless you set --san, and are printed.
Only --role sets a client's role; the names root, admin and etcd-issuer need --role administrator.
The certificate is written beside the CSR.",
    example: "cert sign peer peer.csr
cert sign client prometheus.csr --role monitor",
    flags: SIGN_FLAGS,
    run: Some(|_, parsed, env| perform(sign, parsed, env)),
    ..command(
        "cert sign",
        "server|peer|client FILE.csr [flags]",
        "Signs a certificate signing request (CSR)",
    )
};

pub(crate) fn request(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [kind, name] = args.rest.as_slice() else {
        let hint = "specify the certificate's kind and name: etcd cert csr server|peer|client NAME";
        return Err(CommandError::Usage(hint.to_owned()));
    };
    let purpose = context::purpose(kind)?;
    check_name(name)?;
    let own = args.layout()?;
    let out = args.get(&OUT).map(context::absolute).transpose()?;
    let files = match (&out, purpose) {
        (None, _) => own.pair(purpose, name),
        (Some(out), Purpose::Client) => own.in_dir(out).files(name),
        (Some(out), _) => own.in_dir(out).pair(purpose, name),
    };
    let dir = files.key.parent().unwrap_or(own.dir()).to_owned();
    let owner = context::make_dir(&own, &dir)?;
    let leaf = Leaf {
        common_name: name.clone(),
        hosts: hosts(purpose, name, args.sans(&SAN)?),
        purpose,
        validity: Validity::starting(context.now, Lifetimes::default().leaf),
    };
    let csr = sibling(&files.key, "csr");
    let steps = write_request(&files.key, &csr, &leaf, owner, args)?;
    let mut report = Report::default();
    report.steps(&steps);
    if !leaf.hosts.is_empty() {
        report.say(format!("\nrequests {}", leaf.hosts.join(", ")));
    }
    report.set("names", leaf.hosts.into());
    let file = csr.file_name().unwrap_or_default().to_string_lossy();
    let needs_administrator = purpose == Purpose::Client
        && check_client_name(name, CertificateRole::Application).is_err();
    let role = needs_administrator.then_some(CertificateRole::Administrator);
    report.next(&[
        format!("copy {} to the machine with the CA", csr.display()),
        format!("there: {}", CertTask::Sign { kind, file: &file, role }.line_elsewhere(own.dir())),
        format!(
            "copy the certificate back to {}, together with ca.crt, client-ca.crt, peer-ca.crt, \
             client.crl and peer.crl if this machine lacks those files",
            files.certificate.display()
        ),
    ]);
    Ok(report)
}

/// The SANs for a CSR: this machine's names and `more`, or only `more` for a client.
fn hosts(purpose: Purpose, name: &str, more: Vec<String>) -> Vec<String> {
    let mut hosts = Vec::new();
    if purpose != Purpose::Client {
        hosts = own_names();
        let is_host = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.');
        hosts.extend(name.chars().all(is_host).then(|| name.to_owned()));
    }
    hosts.extend(more);
    let mut seen = std::collections::HashSet::new();
    hosts.retain(|host| seen.insert(host.clone()));
    hosts
}

/// Writes the CSR, and a key if there is none. An existing key is never replaced: a certificate may
/// be in use with it.
fn write_request(
    key_path: &Path,
    csr: &Path,
    leaf: &Leaf,
    owner: Option<Owner>,
    args: &Args,
) -> Result<Vec<Step>, CommandError> {
    let force = args.on(&FORCE_REQUEST);
    let key_type = args.key_type()?;
    let step = |path: &Path, action, what: &str| Step {
        path: path.to_owned(),
        action,
        what: what.to_owned(),
    };
    let mut steps = Vec::new();
    let key = match Key::read(key_path)? {
        Some(key) if !key.satisfies(key_type) => {
            return Err(CommandError::Failed(format!(
                "the existing key {} has a different type than --key-type requests, and may be \
                 in use: move the key away, or choose another directory with --out",
                key_path.display()
            )));
        }
        Some(key) => {
            steps.push(step(key_path, Action::Kept, "the key"));
            key
        }
        None => {
            let key = Key::generate_as(key_type.unwrap_or_default())?;
            write_all(&[New::private(key_path, key.secret().expose(), owner)])?;
            steps.push(step(key_path, Action::Made, "the private key; it stays on this machine"));
            key
        }
    };
    let what = "the signing request; contains no secrets";
    let existing = read(csr)?;
    if let Some(text) = existing.as_ref().filter(|_| !force) {
        let old = Request::read(&csr.display().to_string(), text)?;
        if old.public() != key.public() || old.hosts != leaf.hosts {
            let path = csr.display();
            return Err(CommandError::Failed(format!(
                "{path} already exists and requests a certificate for another key or other host \
                 names; use --force to replace the file"
            )));
        }
        steps.push(step(csr, Action::Kept, what));
        return Ok(steps);
    }
    write_all(&[New::public(csr, &Request::make(leaf, &key)?, owner)])?;
    let action = if existing.is_some() { Action::Replaced } else { Action::Made };
    steps.push(step(csr, action, what));
    Ok(steps)
}

pub(crate) fn sign(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [kind, file] = args.rest.as_slice() else {
        let hint = "specify the certificate's kind and the CSR file: etcd cert sign \
            server|peer|client FILE.csr";
        return Err(CommandError::Usage(hint.to_owned()));
    };
    let purpose = context::purpose(kind)?;
    let given_role = args.role(purpose)?;
    let csr = context::absolute(file)?;
    let text = read_pem(&csr)?
        .ok_or_else(|| CommandError::Failed(format!("{} does not exist", csr.display())))?;
    let request = Request::read(&csr.display().to_string(), &text)?;
    let pki = context::open_to_sign(args.layout()?, context)?;
    copied_ca::refuse(pki.layout())?;
    let out = match args.get(&OUT_FILE) {
        Some(out) => context::absolute(out)?,
        None => sibling(&csr, "crt"),
    };
    let names = args.sans(&SAN_OVERRIDE)?;
    if names.is_empty()
        && let Some(host) = request.hosts.iter().find(|host| is_reserved(host))
    {
        return Err(CommandError::Failed(format!(
            "{} requests {host:?}, but names in etcd.invalid are reserved for etcd's internal \
             use; specify other host names for the certificate with --san",
            csr.display()
        )));
    }
    let mut leaf = Leaf {
        common_name: args.get(&NAME).unwrap_or(&request.common_name).to_owned(),
        hosts: if names.is_empty() { request.hosts.clone() } else { names },
        purpose,
        validity: pki.validity(args.leaf_ttl(&TTL)?),
    };
    check_name(&leaf.common_name)?;
    if purpose == Purpose::Server {
        pki.server_names()?.add_to(&mut leaf.hosts);
    }
    if purpose == Purpose::Client {
        leaf = leaf.with_role(Some(role::choose(&leaf.common_name, given_role, &out)?));
    }
    let action = sign_request(&pki, &request, &leaf, &out, args.on(&FORCE), context)?;
    let mut report = Report::default();
    let what = leaf.describe(&read(&out)?.unwrap_or_default());
    report.steps(&[Step { path: out.clone(), action, what }]);
    if let Some(info) = context::certificates(&out)?.first() {
        report_signed(info, &mut report);
    }
    report.next(&[
        format!("copy {} back to the machine that has the key", out.display()),
        format!(
            "revoke the certificate if signing was a mistake: {}",
            CertTask::Revoke { serial: &out.to_string_lossy() }.command(pki.layout().dir())
        ),
    ]);
    Ok(report)
}

fn report_signed(info: &CertificateInfo, report: &mut Report) {
    let hosts = info.real_hosts();
    if !hosts.is_empty() {
        report.say(format!("\nvalid for {}", hosts.join(", ")));
    }
    report.say(format!("valid until {}", timestamp(info.not_after)));
    report.set("name", info.name().into());
    report.set("names", hosts.into());
    report.set("serial", hex(&info.serial).into());
    report.set("not_after", info.not_after.into());
    if let Some(role) = info.client_role() {
        report.set("client_role", role.as_str().into());
    }
}

/// Signs a CSR into `out`, unless that file already holds a matching certificate.
fn sign_request(
    pki: &Pki,
    request: &Request,
    leaf: &Leaf,
    out: &Path,
    force: bool,
    context: &Context,
) -> Result<Action, CommandError> {
    let action = match read(out)? {
        None => Action::Made,
        Some(_) if force => Action::Replaced,
        Some(text) if is_already_signed(pki, request, leaf, &text, context) => {
            return Ok(Action::Kept);
        }
        Some(_) => {
            let path = out.display();
            let why = match role::in_file(out).filter(|role| Some(*role) != leaf.role()) {
                Some(role) => &format!("already exists and has the role {role}"),
                None => "already exists and does not match this certificate signing request",
            };
            return Err(CommandError::Failed(format!("{path} {why}; --force replaces it")));
        }
    };
    let mut leaf = leaf.clone();
    if out == pki.layout().admin().certificate {
        leaf.hosts.extend(pki.own_member_marks()?);
    }
    let certificate = pki.sign_request(request, &leaf, None)?;
    let owner = out.parent().map(Owner::of).transpose()?.flatten();
    write_all(&[New::public(out, &certificate, owner)])?;
    Ok(action)
}

/// Whether `text` is a certificate for this CSR with the same names, purpose and role that is neither
/// due for renewal nor revoked.
fn is_already_signed(
    pki: &Pki,
    request: &Request,
    leaf: &Leaf,
    text: &str,
    context: &Context,
) -> bool {
    let present = Present::from_pem(text, Some(request.public()));
    let Some(info) = &present.certificate else { return false };
    let removed_hosts = info.real_hosts().into_iter().map(str::to_owned).collect();
    // A certificate may have its role without stating it.
    let wanted = Wanted { removed_hosts, ..Wanted::names_of(&leaf.with_role(None)) };
    pki.purpose(info).is_ok_and(|found| found == Some(leaf.purpose))
        && info.client_role() == leaf.role()
        && pki
            .trust_state()
            .is_ok_and(|trust| verdict(&present, &wanted, &trust, context.seconds()).is_keep())
}
