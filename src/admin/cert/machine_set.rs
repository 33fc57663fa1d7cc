//! Creates the CAs and the certificates that one machine needs.

use std::time::Duration;

use super::{context, gitignore};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_installation::CertTask;
use etcd_pki::certs::{
    ADMIN, Action, Layout, Leaf, Lifetimes, MachineId, Pki, Purpose, Step, full_name, host_name,
    member_mark, named_host, own_names, write_all,
};
use etcd_pki::issuer::{IssuerAddress, PORT};

#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// Further names of the server's and the peer certificate.
    pub(crate) sans: Vec<String>,
    pub(crate) lives: Lifetimes,
    /// The validity of a certificate that is renewed to get more names. By default it stays.
    pub(crate) ttl: Option<Duration>,
    /// Where this machine renews its certificates.
    pub(crate) issuers: Vec<Url>,
    /// Whether existing files are replaced.
    pub(crate) force: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            sans: Vec::new(),
            lives: Lifetimes::default(),
            ttl: None,
            issuers: vec![Url::https("127.0.0.1", PORT)],
            force: false,
        }
    }
}

/// Creates the CAs, the server, peer and admin certificates, and `issuer.json`. With `add_names`, a
/// certificate that lacks one of the member's hosts is renewed with it.
pub(crate) fn make(
    pki: &Pki,
    config: &Config,
    options: &Options,
    add_names: bool,
    report: &mut Report,
) -> Result<Vec<Step>, CommandError> {
    let hosts = wanted(config, &options.sans).into();
    make_for(pki, config, hosts, options, add_names, report)
}

/// Like [`make`], with the SANs of each certificate.
pub(crate) fn make_for(
    pki: &Pki,
    config: &Config,
    hosts: Vec<(Purpose, Vec<String>)>,
    options: &Options,
    add_names: bool,
    report: &mut Report,
) -> Result<Vec<Step>, CommandError> {
    let Options { force, lives, .. } = *options;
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
            done = pki.renew(&files, &hosts, options.ttl)?;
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
    steps.push(write_issuer(pki, options)?);
    Ok(steps)
}

/// Ties this machine's certificates to the member's name, if it has been given one.
pub(crate) fn mark_as_member(pki: &Pki, config: &Config) -> Result<Vec<Step>, CommandError> {
    let name = &config.member.name;
    Ok(if name == "default" { Vec::new() } else { pki.mark_as_member(name)? })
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

/// Writes `issuer.json`, which tells this machine's server where to renew its certificates.
fn write_issuer(pki: &Pki, options: &Options) -> Result<Step, CommandError> {
    let path = pki.layout().issuer();
    let issuers = options.issuers.clone();
    let root = context::pin(pki.layout())?;
    let what = "the URLs of the issuers that renew certificates (`etcd cert serve`)".to_owned();
    let existing = path.exists();
    if existing && !options.force {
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

/// The SANs of each certificate: this machine's names, the hosts of its URLs, and `--san`.
pub(crate) fn wanted(config: &Config, more: &[String]) -> [(Purpose, Vec<String>); 3] {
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
