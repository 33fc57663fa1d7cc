//! `etcd cert issue`: issues a certificate for another machine or a client.

use crate::cert::context::{self, Context};
use crate::cert::{copied_ca, gitignore, role, sans};
use crate::commands::args::Args;
use crate::commands::flags::{FORCE, KEY_TYPE, ROLE, SAN, TTL};
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::machine::settings::client_urls;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::files::parent;
use etcd_base::types::hex::hex;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::shell::shell_path;
use etcd_command::Command;
use etcd_installation::CertTask;
use etcd_pki::certs::{
    Action, CertificateRole, Files, Layout, Leaf, Owner, Pki, Purpose, Reason, Step, Verdict,
    certificates_in, check_name, write_all,
};
use etcd_pki::issuer::IssuerAddress;

flags! { FLAGS + [ROLE, SAN, TTL, KEY_TYPE, FORCE];
    OUT: String = "out",
        "Write into this directory. A client's files belong to the directory's owner.",
        placeholder("DIR");
    BUNDLE: String = "bundle",
        "Also write the certificate, its CA certificate and its key into one .pem file.", placeholder("pem");
    ISSUER: Vec<String> = "issuer",
        "URLs of the issuer (`etcd cert serve`) from which the new certificate will be renewed.",
        placeholder("URL,…");
    NO_COMMON_NAME: bool = "no-common-name",
        "Omit the common name. Needed for `etcd grpc-proxy`, and for a client that logs in by\n    \
             password to the JSON API of the Go etcd.";
}

pub(crate) static COMMAND: Command = Command {
    description: "\
A client certificate is written to clients/NAME.crt and .key. NAME is its common name, which etcd
takes as the user name. Server and peer certificates are written to nodes/NAME, with the CAs'
certificates but without their keys; copy that directory's contents to /etc/etcd/pki on that
machine. The certificates are valid for NAME, localhost, 127.0.0.1, ::1 and the names in --san. A
peer certificate must name the addresses from which the member connects to the others.

An existing certificate is kept, unless it was revoked or has expired. Its replacement has the same
role unless you set --role. The names root, admin and etcd-issuer need --role administrator, except
for this machine's own clients/admin.crt.",
    example: "cert issue server db2 --san db2.example.org,10.0.0.6
cert issue peer db2 --san db2.example.org,10.0.0.6
cert issue client backup --ttl 30d
cert issue client prometheus --role monitor",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert issue",
        "server|peer|client NAME [flags]",
        "Issues a certificate to another machine or client",
    )
};

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [kind, name] = args.rest.as_slice() else {
        let hint =
            "specify the certificate's kind and name: etcd cert issue server|peer|client NAME";
        return Err(CommandError::Usage(hint.to_owned()));
    };
    let purpose = context::purpose(kind)?;
    check_name(name)?;
    let given_role = args.role(purpose)?;
    let bundle = match args.get(&BUNDLE) {
        None => false,
        Some("pem") => true,
        Some(other) => {
            return Err(CommandError::Usage(format!("--bundle must be pem, not {other:?}")));
        }
    };
    let mut pki = context::open_to_sign(args.layout()?, context)?;
    copied_ca::refuse(pki.layout())?;
    pki.set_key_type(args.key_type()?);
    let leaf = leaf(&pki, purpose, name, args)?;
    let issuer = issuer(&pki, purpose, args)?;
    let destination = destination(&pki, purpose, name, args)?;
    let role = match purpose {
        Purpose::Client => Some(client_role(&pki, &destination.files, name, given_role)?),
        Purpose::Server | Purpose::Peer => None,
    };
    let earlier_role = role::in_file(&destination.files.certificate);
    let dir = parent(&destination.files.key);
    // The server's user must not get a client's key that was put out of its reach.
    if purpose == Purpose::Client
        && let Some(existing) = dir.ancestors().find(|dir| dir.exists())
        && !dir.starts_with(pki.layout().dir())
    {
        pki.set_owner(Owner::of(existing)?);
    }
    let force = args.on(&FORCE);
    let is_new_dir = !dir.exists() && !dir.starts_with(pki.layout().dir());
    // Copy the CA certificates first: if the destination already holds another CA's, this fails
    // before any file is written.
    let mut steps = match &destination.trust {
        Some(trust) => pki.copy_trust(trust, purpose, force)?,
        None => Vec::new(),
    };
    gitignore::cover_pki(pki.layout());
    if is_new_dir {
        gitignore::cover(dir);
    }
    let files = &destination.files;
    let is_unusable =
        matches!(pki.judge(files, &[])?, Verdict::Replace(Reason::Revoked | Reason::Expired));
    let has_bundle = certificates_in(&files.bundle())
        .first()
        .is_some_and(|bundled| certificates_in(&files.certificate).first() == Some(bundled));
    let replaces = force || is_unusable;
    steps.extend(pki.ensure_leaf(files, &leaf.with_role(role), replaces)?);
    if let (Some(issuer), Some(trust)) = (&issuer, &destination.trust) {
        steps.push(write_issuer(&pki, issuer, trust)?);
    }
    if bundle || (has_bundle && replaces) {
        steps.push(pki.bundle(files, force || has_bundle)?);
    }
    let mut report = Report::default();
    report.steps(&steps);
    report_names(&destination.files, &leaf, &mut report)?;
    let path = files.certificate.display();
    let present_role = role::in_file(&files.certificate);
    if let Some(present) = present_role {
        report.set("client_role", present.as_str().into());
    }
    if let Some(given) = given_role.filter(|given| present_role != Some(*given)) {
        report.code = 1;
        report.warn(format!(
            "the existing certificate {path} was kept, but does not have the role {given}; --force \
             reissues the certificate"
        ));
    } else if let Some(earlier) = earlier_role.filter(|_| earlier_role > role && !is_unusable) {
        report.warn(format!(
            "copies of the earlier certificate keep the role {earlier}; to end them, run `{}`, and \
             repeat this command",
            CertTask::Revoke { serial: name }.command(pki.layout().dir())
        ));
    }
    report.next(&next(&pki, &destination, purpose, name));
    Ok(report)
}

/// The role for the client whose certificate is written to `files`.
fn client_role(
    pki: &Pki,
    files: &Files,
    name: &str,
    given: Option<CertificateRole>,
) -> Result<CertificateRole, CommandError> {
    if *files == pki.layout().admin() {
        let role = given.unwrap_or(CertificateRole::Administrator);
        return role::choose(name, Some(role), &files.certificate);
    }
    // A certificate that `etcd cert renew` would renew proves its role, unless that is a member's.
    let revoked = pki.trust_state()?.revoked;
    let renewable = pki
        .owned(files)?
        .filter(|old| old.name() == name && !old.is_among(&revoked) && !old.is_tied_to_member());
    match renewable {
        Some(old) if given.is_none() && !pki.is_left_behind(&old)? => {
            Ok(old.client_role().unwrap_or(CertificateRole::Application))
        }
        _ => role::choose(name, given, &files.certificate),
    }
}

fn leaf(pki: &Pki, purpose: Purpose, name: &str, args: &Args) -> Result<Leaf, CommandError> {
    let mut leaf = Leaf {
        common_name: name.to_owned(),
        hosts: sans::hosts(purpose, name, args.sans(&SAN)?),
        purpose,
        validity: pki.validity(args.leaf_ttl(&TTL)?),
    };
    if purpose == Purpose::Server {
        pki.server_names()?.add_to(&mut leaf.hosts);
    }
    if args.on(&NO_COMMON_NAME) {
        if purpose != Purpose::Client || !name.is_ascii() {
            let hint = "--no-common-name works only for a client certificate with an ASCII name";
            return Err(CommandError::Usage(hint.to_owned()));
        }
        // As the first SAN, the certificate's name survives renewals, and `revoke NAME` finds it.
        leaf.hosts.insert(0, std::mem::take(&mut leaf.common_name));
    }
    Ok(leaf)
}

/// The `issuer.json` for the machine that gets the new certificate, if `--issuer` is given.
fn issuer(pki: &Pki, purpose: Purpose, args: &Args) -> Result<Option<IssuerAddress>, CommandError> {
    let given = args.list(&ISSUER);
    if given.is_empty() {
        return Ok(None);
    }
    if purpose == Purpose::Client {
        return Err(CommandError::Usage(format!(
            "--issuer is for servers and members; to renew a client's certificate automatically, \
             run `etcd join` on the client with a token from this command: {}",
            CertTask::ADD_APPLICATION.command(pki.layout().dir())
        )));
    }
    let issuers = context::issuers(given, String::new())?;
    let root = context::pin(pki.layout())?;
    Ok(Some(IssuerAddress { issuers, root, generation: pki.trusted()?.generation }))
}

fn write_issuer(pki: &Pki, issuer: &IssuerAddress, to: &Layout) -> Result<Step, CommandError> {
    let path = to.issuer();
    let action = match IssuerAddress::read(&path) {
        Ok(None) => Action::Made,
        Ok(Some(existing)) if existing == *issuer => Action::Kept,
        _ => Action::Replaced,
    };
    write_all(&[issuer.file(&path, pki.owner())])?;
    Ok(Step { path, action, what: "the URLs of the issuers that renew certificates".to_owned() })
}

/// Where a new certificate and key are written, and where copies of the CA certificates go.
struct Destination {
    files: Files,
    trust: Option<Layout>,
}

fn destination(
    pki: &Pki,
    purpose: Purpose,
    name: &str,
    args: &Args,
) -> Result<Destination, CommandError> {
    let own = pki.layout();
    let out = args.get(&OUT).map(context::absolute).transpose()?;
    let dir = match (&out, purpose) {
        (None, Purpose::Client) => {
            return Ok(Destination { files: own.pair(purpose, name), trust: None });
        }
        (None, _) => own.nodes_dir().join(name),
        (Some(out), _) => out.clone(),
    };
    if out.is_none() {
        pki.make_dir(&own.nodes_dir())?;
    }
    let trust = own.in_dir(&dir);
    // A copy of the root among the clients of a PKI directory would be taken for one of them.
    let is_in_pki_dir = dir.ends_with("clients") && own.in_dir(parent(&dir)).root().is_file();
    if purpose == Purpose::Client && is_in_pki_dir {
        return Ok(Destination { files: trust.files(name), trust: None });
    }
    let files = match purpose {
        Purpose::Client => trust.files(name),
        _ => trust.pair(purpose, name),
    };
    Ok(Destination { files, trust: Some(trust) })
}

/// Reports the certificate's SANs, and fails the command if an existing certificate that was kept
/// lacks a requested one.
fn report_names(files: &Files, leaf: &Leaf, report: &mut Report) -> Result<(), CommandError> {
    let info = context::certificates(&files.certificate)?;
    let Some(info) = info.first() else { return Ok(()) };
    let hosts = info.real_hosts();
    report.set("names", hosts.clone().into());
    report.set("serial", hex(&info.serial).into());
    report.set("not_after", info.not_after.into());
    if !hosts.is_empty() {
        report.say(format!("\nvalid for {}", hosts.join(", ")));
    }
    report.say(format!("valid until {}", context::timestamp(info.not_after)));
    if info.common_name.is_empty() != leaf.common_name.is_empty() {
        let path = files.certificate.display();
        let name = &info.common_name;
        report.warn(format!(
            "{path} already exists and was kept with the common name {name:?}; --force reissues the \
         certificate"));
    }
    let missing: Vec<&str> =
        leaf.hosts.iter().filter(|host| !info.is_for(host)).map(String::as_str).collect();
    if !missing.is_empty() {
        report.code = 1;
        report.warn(format!(
            "the existing certificate {} was kept, but is not valid for {}; --force reissues the \
             certificate",
            files.certificate.display(),
            missing.join(", ")
        ));
    }
    Ok(())
}

fn next(pki: &Pki, destination: &Destination, purpose: Purpose, name: &str) -> Vec<String> {
    match (purpose, &destination.trust) {
        (Purpose::Client, trust) => {
            let root = trust.as_ref().unwrap_or(pki.layout()).root();
            let etcdctl = context::etcdctl(&client_urls(pki.layout()), &root, &destination.files);
            let trial = role::trial_command(role::in_file(&destination.files.certificate));
            vec![format!("try the connection:\n{etcdctl} {trial}")]
        }
        (_, Some(trust)) => {
            let (other, kind) = if purpose == Purpose::Server {
                (Purpose::Peer, "peer")
            } else {
                (Purpose::Server, "server")
            };
            let dir = trust.dir().display();
            let target =
                if context::is_default_dir(pki.layout()) { DEFAULT_DIR } else { "the --pki-dir" };
            let mut next = vec![format!("copy the contents of {dir} to {target} of that machine")];
            if !trust.pair(other, name).certificate.exists() {
                let is_default = trust.dir() == pki.layout().nodes_dir().join(name);
                let out = if is_default {
                    String::new()
                } else {
                    format!(" --out {}", shell_path(trust.dir()))
                };
                next.push(format!(
                    "a member needs both a server and a peer certificate, but a proxy does not; for a \
                     member, issue the other certificate with: {}{out}",
                    CertTask::Issue { kind, name, force: false, role: None }
                        .command(pki.layout().dir())
                ));
            }
            next
        }
        (_, None) => Vec::new(),
    }
}
