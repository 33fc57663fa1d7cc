//! `etcd cert verify`: diagnoses why a TLS connection fails.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::cert::context::{self, Context, short_duration, timestamp};
use crate::checklist::Checklist;
use crate::commands::args::Args;
use crate::commands::cert::checks::render;
use crate::commands::cert::handshake::{self, Probe, Prober, load_pair};
use crate::commands::flags::{CACERT, TIMEOUT};
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::key_advice::chmod_command;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::hex::hex;
use etcd_base::types::url::Url;
use etcd_command::Command;
use etcd_installation::CertTask;
use etcd_net::transport::{
    CertificateAlert, ChainError, HandshakeFailure, ProbeResult, TlsError, verify_chain,
};
use etcd_pki::certs::{
    CertificateInfo, CertificateRole, Layout, Purpose, RevocationList, Side, read,
};

flags! { FLAGS + [CACERT, TIMEOUT];
    PAIR: bool = "pair", "Check a certificate and a key instead of a server.";
    CERT: String = "cert",
        "Client certificate to present; clients/admin.crt if not given.", placeholder("FILE");
    KEY: String = "key", "Private key of --cert.", placeholder("FILE");
    SERVER_NAME: String = "server-name",
        "Host name to send as SNI and to expect in the certificate. Default: the URL's host.", placeholder("NAME");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
With a URL: connects, performs a handshake, and reports for each step whether it passed and how to
fix it: whether the server is reachable, speaks TLS, presents a chain that leads to --cacert, is
within its validity period, has serverAuth, has the requested name, and accepts our certificate.
With --pair: whether a key belongs to its certificate, who can read it, dates, chain and purpose.
Exit code: 0 when all is well, 1 when not.",
    example: "cert verify https://db1:2379
cert verify --pair /etc/etcd/pki/server.crt /etc/etcd/pki/server.key",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert verify",
        "URL | --pair CERT KEY [flags]",
        "Checks a TLS connection step by step and explains what fails",
    )
};

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    match (args.on(&PAIR), args.rest.as_slice()) {
        (true, [certificate, key]) => {
            args.warn_of(&[*CERT, *KEY, *SERVER_NAME, *TIMEOUT], "with --pair");
            pair(Path::new(certificate), Path::new(key), args, context)
        }
        (false, [url]) => server(url, args, context),
        _ => {
            let hint = "specify a server or a key pair: etcd cert verify URL, or etcd cert verify \
                --pair CERT KEY";
            Err(CommandError::Usage(hint.to_owned()))
        }
    }
}

fn server(word: &str, args: &Args, context: &Context) -> Result<Report, CommandError> {
    let url = handshake::url(word)?;
    let name = args.get(&SERVER_NAME).unwrap_or(url.host()).to_owned();
    let layout = args.layout()?;
    let usual = layout.pair(Purpose::Client, "admin");
    let usual = (usual.certificate.is_file() && std::fs::File::open(&usual.key).is_ok())
        .then_some((usual.certificate.as_path(), usual.key.as_path()));
    let prober = Prober::with(args, [args.get(&CERT), args.get(&KEY)], usual)?;
    let mut checks = Checklist::default();
    match prober.probe(&url, &name)? {
        Probe::Unreachable(error) => {
            let (detail, fix) = handshake::explain(&error, &url);
            checks.fail("reachable", detail, &fix);
        }
        Probe::Reached(probe) => {
            checks.pass("reachable", format!("{} takes connections", url.authority));
            protocol(&probe, &url, &mut checks);
            let chain = handshake::chain(&probe, &url)?;
            if let Some(leaf) = chain.first() {
                trust(
                    &probe.chain,
                    &chain,
                    handshake::cacert(args)?.as_deref(),
                    false,
                    &mut checks,
                );
                dates(&chain, context, &mut checks);
                serving(leaf, &name, &layout, &mut checks);
                if let Some(own) = prober.certificates().first() {
                    stated_role(own, &mut checks);
                }
                client(&probe, &prober, &layout, context, &mut checks);
            }
        }
    }
    Ok(render(&checks))
}

/// Checks that the server speaks TLS, and reports version, cipher suite and ALPN protocol.
fn protocol(probe: &ProbeResult, url: &Url, checks: &mut Checklist) {
    let shook = !probe.chain.is_empty();
    match &probe.fault {
        Some(HandshakeFailure::Plaintext) => checks.fail(
            "protocol",
            "the server speaks plaintext on this port",
            "use http:// in the endpoint, or enable TLS on the server: give it an https:// \
             listen URL, --cert-file and --key-file",
        ),
        Some(HandshakeFailure::Incompatible(why)) => checks.fail(
            "protocol",
            format!("no version or cipher suite in common ({why}); TLS 1.2 and 1.3 were offered"),
            "compare --tls-min-version, --tls-max-version and --cipher-suites of the server",
        ),
        Some(HandshakeFailure::Silent) if !shook => checks.fail(
            "protocol",
            "the server accepts the connection but does not respond",
            "another program may be listening on that port, or the server is stuck: \
             check the server's log",
        ),
        Some(HandshakeFailure::Closed) if !shook => checks.fail(
            "protocol",
            "the server closes the connection before it presents a certificate",
            "the server may speak plaintext (http://), or may not be etcd: check its log",
        ),
        Some(HandshakeFailure::Other(why)) if !shook => checks.fail(
            "protocol",
            why.clone(),
            "check the server's log for the reason for the rejection",
        ),
        _ if !handshake::is_https(url) => checks.fail(
            "protocol",
            "the URL uses http, but the server speaks TLS",
            "use https:// in the endpoint",
        ),
        _ => {
            let version = probe.version.unwrap_or("TLS");
            let suite = probe.suite.as_deref().unwrap_or("unknown cipher suite");
            let inside = probe.alpn.as_deref().unwrap_or("no ALPN protocol");
            checks.pass("protocol", format!("{version}, {suite}, {inside}"));
        }
    }
}

/// Checks that the chain leads to a trusted CA, ignoring dates.
fn trust(
    chain: &[Vec<u8>],
    info: &[CertificateInfo],
    ca: Option<&Path>,
    client: bool,
    checks: &mut Checklist,
) {
    let Some(leaf) = info.first() else { return };
    let links: Vec<String> =
        info.iter().map(|one| format!("{:?} by {:?}", one.common_name, one.issuer_name)).collect();
    let links = links.join(", ");
    let Some(ca) = ca else {
        checks.skip("chain", format!("{links}; --cacert names the CAs to trust"));
        return;
    };
    // Verify at a time when the whole chain is valid, so that only the `dates` check reports
    // expiry.
    let timestamp = info.iter().map(|one| one.not_before).max().unwrap_or_default();
    match verify_chain(chain, ca, client, timestamp) {
        Ok(()) => checks.pass("chain", format!("{links}; trusted by {}", ca.display())),
        Err(ChainError::UnknownIssuer) => {
            let trusted = context::certificates(ca).unwrap_or_default();
            let trusted: Vec<&str> = trusted.iter().map(|one| one.subject.as_str()).collect();
            let last = info.last().unwrap_or(leaf);
            let detail = format!(
                "{links}; the chain is not trusted: the last certificate's issuer is {:?} but \
                 the trusted CA file {} holds only {}",
                last.issuer,
                ca.display(),
                trusted.join(", ")
            );
            let fix = "pass the root CA of the server's certificate with --cacert; if you \
                already do, the server does not send its intermediate CA certificate: append \
                that certificate to the server's --cert-file";
            checks.fail("chain", detail, fix);
        }
        // A certificate's key usage and dates have checks of their own, apart from the chain's.
        Err(ChainError::Purpose) => {
            checks.skip(
                "chain",
                format!(
                    "{links}; the certificate chain is not valid for this \
                purpose; see the checks below"
                ),
            );
        }
        Err(ChainError::Dates) => {
            checks.skip(
                "chain",
                format!(
                    "{links}; these certificates' validity periods do not overlap; see the \
                    checks below"
                ),
            );
        }
        Err(ChainError::Other(why)) => {
            checks.fail("chain", format!("{links}: {why}"), "reissue the certificate");
        }
    }
}

fn dates(chain: &[CertificateInfo], context: &Context, checks: &mut Checklist) {
    let now = context.seconds();
    for info in chain {
        let name = &info.common_name;
        let until = timestamp(info.not_after);
        let left = info.not_after - now;
        if left < 0 {
            let detail = format!("{name:?} expired {} ago, at {until}", short_duration(-left));
            checks.fail(
                "dates",
                detail,
                "get a new certificate from the CA (`etcd cert renew`, if `etcd cert` created it)",
            );
        } else if now < info.not_before {
            let from = timestamp(info.not_before);
            let detail = format!(
                "{name:?} is not valid before {from}; this machine's clock says {}",
                timestamp(now)
            );
            checks.fail("dates", detail, "check the clocks of both machines");
        } else {
            checks.pass(
                "dates",
                format!("{name:?} is valid until {until} ({})", short_duration(left)),
            );
        }
    }
}

/// Checks that the certificate has `serverAuth` and a SAN for `name`.
fn serving(leaf: &CertificateInfo, name: &str, layout: &Layout, checks: &mut Checklist) {
    if leaf.serves {
        checks.pass("purpose", "valid for servers (serverAuth)");
    } else {
        checks.fail(
            "purpose",
            "not valid for servers: the extended key usage lacks serverAuth",
            "replace the certificate with one from `etcd cert issue server`, or from your own CA",
        );
    }
    let hosts = leaf.real_hosts();
    let hosts = if hosts.is_empty() { "nothing".to_owned() } else { hosts.join(", ") };
    if leaf.is_for(name) {
        checks.pass("name", format!("{name} is among {hosts}"));
    } else if let Some(mistake) = leaf.address_as_name(name) {
        checks.fail("name", mistake.to_string(), "reissue the certificate");
    } else {
        checks.fail(
            "name",
            format!(
                "the certificate does not cover the requested name {name}; it is valid for: {hosts}"
            ),
            &format!(
                "connect with one of the certificate's names, or add the requested name by \
                 running this on the server: {}",
                CertTask::AddHosts { name: "server", hosts: name }.elsewhere(layout.dir())
            ),
        );
    }
}

/// Shows the role of a client's certificate from the built-in CAs.
fn stated_role(leaf: &CertificateInfo, checks: &mut Checklist) {
    if let Some(role) = leaf.client_role() {
        checks.pass("role", format!("the certificate {:?} states the role {role}", leaf.name()));
    }
}

/// Checks whether the server accepted our client certificate.
fn client(
    probe: &ProbeResult,
    prober: &Prober,
    layout: &Layout,
    context: &Context,
    checks: &mut Checklist,
) {
    let name = "client";
    let has_certificate = prober.has_certificate();
    match (&probe.fault, probe.requests_certificate) {
        (Some(HandshakeFailure::Certificate(why)), _) if !has_certificate => checks.fail(
            name,
            format!("the server demands a client certificate and got none ({why})"),
            "pass a client certificate with --cert and --key",
        ),
        (Some(HandshakeFailure::Certificate(why)), _) => {
            let (reason, fix) =
                refusal_reason(*why, &prober.certificates(), &probe.accepted_cas, layout, context);
            let detail = format!("the server refuses the client certificate ({why}): {reason}");
            checks.fail(name, detail, &fix);
        }
        (Some(fault), true) => checks.fail(
            name,
            format!("the server requested a certificate and then ended the connection ({fault})"),
            "search the server's log for `rejected connection` to find the reason",
        ),
        (Some(fault), false) => checks.fail(
            name,
            format!("the connection failed after the handshake ({fault})"),
            "check the server's log",
        ),
        (None, true) if has_certificate => {
            checks.pass(name, "the server accepted the client certificate")
        }
        (None, true) => {
            checks.pass(name, "the server requests a certificate but does not require one")
        }
        (None, false) => checks.pass(name, "the server requests no client certificate"),
    }
}

/// Works out why a server refused the client certificate, from its TLS alert, the CAs that it
/// accepts, the certificate itself and the local CRLs. Returns the reason and the fix.
fn refusal_reason(
    alert: CertificateAlert,
    presented: &[CertificateInfo],
    takes: &[String],
    layout: &Layout,
    context: &Context,
) -> (String, String) {
    let now = context.seconds();
    let Some(leaf) = presented.first() else {
        return (
            "the client certificate cannot be read on this machine".to_owned(),
            "pass another client certificate with --cert and --key".to_owned(),
        );
    };
    let name = &leaf.common_name;
    let issuer = &leaf.issuer;
    let role = leaf.client_role().filter(|role| *role != CertificateRole::Application);
    let another = CertTask::Issue { kind: "client", name, force: true, role }.command(layout.dir());
    if leaf.not_after < now {
        let text = format!("{name:?} expired at {}", timestamp(leaf.not_after));
        return (text, format!("{}, or {another}", CertTask::Renew.command(layout.dir())));
    }
    if now < leaf.not_before {
        let text = format!("{name:?} is not valid before {}", timestamp(leaf.not_before));
        return (text, "check the clocks of both machines".to_owned());
    }
    if !leaf.connects {
        let text = format!(
            "{name:?} cannot be used as a client certificate: it was issued for a server, or \
             lacks clientAuth"
        );
        return (text, format!("present a client's certificate: {another}"));
    }
    let is_taken = |info: &CertificateInfo| takes.contains(&info.issuer);
    if !takes.is_empty() && !presented.iter().any(is_taken) {
        let text = format!(
            "the certificate was issued by {issuer:?}, and the server accepts only \
             certificates from {takes:?}"
        );
        let fix = "present a certificate from an accepted CA, or add this certificate's CA to \
            the server's --trusted-ca-file";
        return (text, fix.to_owned());
    }
    let is_listed = Side::ALL.iter().any(|side| {
        let text = read(&layout.revocations(*side)).ok().flatten().unwrap_or_default();
        let lists = RevocationList::all_from_pem("", text.as_bytes()).unwrap_or_default();
        lists.iter().any(|list| leaf.is_among(&list.serials()))
    });
    match alert {
        _ if is_listed || alert == CertificateAlert::Revoked => {
            (format!("{name:?}, serial number {}, was revoked", hex(&leaf.serial)), another)
        }
        CertificateAlert::AccessDenied => (
            format!("the server does not allow the certificate's name {name:?}"),
            "compare --client-cert-allowed-cn and --client-cert-allowed-hostname of the server"
                .to_owned(),
        ),
        CertificateAlert::UnknownCa => (
            format!(
                "the trusted CA has the same name as the certificate's issuer, {issuer:?}, but \
                 did not sign the certificate"
            ),
            format!("the CAs have been replaced since the certificate was issued: {another}"),
        ),
        _ => (
            "local checks found no problem with the certificate".to_owned(),
            "search the server's log for `rejected connection` to find the reason".to_owned(),
        ),
    }
}

fn pair(
    certificate: &Path,
    key: &Path,
    args: &Args,
    context: &Context,
) -> Result<Report, CommandError> {
    let mut checks = Checklist::default();
    let chain = context::certificates(certificate);
    let chain = match chain {
        Ok(chain) => {
            let count = chain.len();
            checks.pass("certificate", format!("{} holds {count}", certificate.display()));
            chain
        }
        Err(error) => {
            let fix = "pass two PEM files in this order: --pair CERT KEY";
            checks.fail("certificate", error.to_string(), fix);
            Vec::new()
        }
    };
    private_key(certificate, key, context, &mut checks);
    if let Some(leaf) = chain.first() {
        dates(&chain, context, &mut checks);
        let ca = match args.get(&CACERT) {
            None => nearby_root(certificate),
            Some(path) => Some(context::absolute(path)?),
        };
        let ders: Vec<Vec<u8>> = chain.iter().map(|info| info.der.clone()).collect();
        trust(&ders, &chain, ca.as_deref(), !leaf.serves, &mut checks);
        use_of(leaf, &mut checks);
        stated_role(leaf, &mut checks);
    }
    Ok(render(&checks))
}

/// Checks the certificate's extended key usage and SANs.
fn use_of(leaf: &CertificateInfo, checks: &mut Checklist) {
    let may = match (leaf.serves, leaf.connects) {
        (true, true) => {
            "valid for servers and clients (serverAuth and clientAuth); a peer certificate needs \
             both"
        }
        (true, false) => "valid for servers (serverAuth)",
        (false, true) => "valid for clients (clientAuth)",
        (false, false) => "",
    };
    if may.is_empty() {
        let fix = "reissue the certificate with serverAuth or clientAuth";
        checks.fail("purpose", "valid for neither servers nor clients", fix);
    } else {
        checks.pass("purpose", may);
    }
    let hosts = leaf.real_hosts().join(", ");
    match (leaf.serves, hosts.is_empty()) {
        (true, true) => checks.fail(
            "name",
            "the certificate lists no host name and no address",
            "reissue the certificate with subject alternative names: clients ignore the common \
             name",
        ),
        (true, false)
            if let Some(mistake) =
                leaf.dns_names.iter().find_map(|name| leaf.address_as_name(name)) =>
        {
            checks.fail("name", mistake.to_string(), "reissue the certificate");
        }
        (_, true) => checks.pass("name", format!("it is {:?}", leaf.common_name)),
        (_, false) => checks.pass("name", format!("the certificate is valid for {hosts}")),
    }
}

/// Checks that the key matches the certificate, and that only its owner can read it.
fn private_key(certificate: &Path, path: &Path, context: &Context, checks: &mut Checklist) {
    let presented = path.display();
    match load_pair(certificate, path) {
        Ok(_) => checks.pass("key", format!("{presented} belongs to the certificate")),
        Err(why @ TlsError::KeyMismatch { .. }) => checks.fail(
            "key",
            why.to_string(),
            "use the matching key, or replace both the certificate and the key (`etcd cert \
             renew`, if `etcd cert` created them)",
        ),
        Err(why @ TlsError::Content { .. }) => {
            checks.fail("key", why.to_string(), "correct or replace that file");
        }
        Err(why) => checks.fail(
            "key",
            why.to_string(),
            "check the order of the files (--pair CERT KEY), and run this command as the user \
             that runs etcd",
        ),
    }
    if !path.exists() {
        return;
    }
    let mode = std::fs::metadata(path).map_or(0, |found| found.permissions().mode() & 0o777);
    if mode & 0o077 == 0 {
        checks.pass("mode", format!("{mode:04o}: only the owner can access the key"));
    } else {
        let fix = chmod_command(path, context);
        checks.fail("mode", format!("{mode:04o}: others can read the key or change it"), &fix);
    }
}

/// Finds `ca.crt` in the certificate's directory or up to two levels above it.
fn nearby_root(certificate: &Path) -> Option<PathBuf> {
    let absolute = std::path::absolute(certificate).ok()?;
    let dirs = absolute.ancestors().skip(1).take(3);
    dirs.map(|dir| Layout::of(dir).root()).find(|root| root.is_file())
}
