//! How the backup units connect to the member of `etcd.service`, as far as its settings say.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::global_flags::{CACERT, CERT, ENDPOINTS, KEY};
use crate::session::Environment;
use etcd_base::files;
use etcd_base::types::go_formats::io_error;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_config::stack::{Entry, Origin};
use etcd_installation::Installation;
use etcd_pki::certs::{CertificateInfo, Files, Layout, certificates_in};

pub(crate) fn unit_path(environment: &Environment) -> Option<&str> {
    environment.get("SYSTEMD_UNIT_PATH").map(String::as_str)
}

/// `None` if `etcd.service` is not installed. The error says why its settings are unknown.
pub(crate) fn config(environment: &Environment) -> Result<Option<Config>, String> {
    let Some(installation) = Installation::of_service(unit_path(environment))? else {
        return Ok(None);
    };
    if !installation.has_known_settings() {
        return Err("etcd.service starts a script, so etcdctl cannot tell which flags etcd runs \
             with"
            .to_owned());
    }
    let loaded = installation.load().map_err(|exit| exit.stderr.trim().to_owned())?;
    Ok(Some(loaded.config))
}

/// Prefers TLS, because a certificate is also a login. `has_certificate` says that the unit's
/// settings name one.
pub(super) fn entries(config: &Config, has_certificate: bool) -> Result<Vec<Entry>, String> {
    let (secure, plain): (Vec<_>, Vec<_>) = urls(config).partition(|url| url.scheme.is_tls());
    let values = match (over_tls(config, &secure, has_certificate), plain.first()) {
        (Ok(values), _) => values,
        (Err(_), Some(url)) => vec![(ENDPOINTS.name, url.to_string())],
        (Err(why), None) => return Err(why),
    };
    let entry = |(name, text)| Entry::new(name, text, Origin::derived("etcd.service"));
    Ok(values.into_iter().map(entry).collect())
}

/// The advertised URLs come last, because they may lead through a proxy.
fn urls(config: &Config) -> impl Iterator<Item = Url> {
    let dialled = |url: &Url| {
        let is_any = url.host().parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        let is_loopback = ["127.0.0.1", "localhost", ""].contains(&url.host());
        match url.port().filter(|_| is_any || is_loopback) {
            Some(port) => ["127.0.0.1", "localhost"]
                .map(|host| Url { scheme: url.scheme, ..Url::https(host, port) })
                .into(),
            None => vec![url.clone()],
        }
    };
    let all = config.member.listen_client_urls.iter().chain(&config.member.advertise_client_urls);
    all.filter(|url| !url.scheme.is_unix()).flat_map(dialled)
}

fn over_tls(
    config: &Config,
    urls: &[Url],
    has_certificate: bool,
) -> Result<Vec<(&'static str, String)>, String> {
    let tls = &config.client_tls;
    let served = tls
        .cert_file
        .as_ref()
        .ok_or("the member has no --cert-file, so its identity cannot be verified")?;
    check_readable(served)?;
    let chain = certificates_in(served);
    // During a transition, the member may present its old certificate instead.
    let old = tls
        .old
        .iter()
        .flat_map(|old| &old.cert_file)
        .flat_map(|file| certificates_in(file).into_iter().next());
    let old = Vec::from_iter(old);
    let is_served = |url: &&Url| {
        chain.first().is_some_and(|own| own.is_for(url.host()))
            && old.iter().all(|old| old.is_for(url.host()))
    };
    let url = urls.iter().find(is_served);
    let url = url.ok_or_else(|| {
        format!(
            "the server certificate {} is not valid for any of the member's client URLs",
            served.display()
        )
    })?;
    let mut values = vec![(ENDPOINTS.name, url.to_string())];
    let root = Some(Layout::of(files::parent(served)).root());
    let cas = [&root, &tls.trusted_ca_file, &config.peer_tls.trusted_ca_file, &tls.cert_file];
    // If none of these has signed it, the system's CAs verify the member.
    let ca = cas.into_iter().flatten().find(|ca| has_signed(ca, &chain));
    values.extend(ca.map(|ca| (CACERT.name, ca.display().to_string())));
    if tls.verifies_callers() && !has_certificate {
        let pair = client_pair(config)?;
        values.push((CERT.name, pair.certificate.display().to_string()));
        values.push((KEY.name, pair.key.display().to_string()));
    }
    Ok(values)
}

/// The certificate `admin`, or else one of the member's own that its client port accepts.
fn client_pair(config: &Config) -> Result<Files, String> {
    let port = &config.client_tls;
    let trusted = port.trusted_ca_file.as_deref();
    trusted.map(check_readable).transpose()?;
    let admin = trusted.map(|ca| Layout::of(files::parent(ca)).admin());
    let pair = |certificate: &Option<PathBuf>, key: &Option<PathBuf>| {
        Some(Files { certificate: certificate.clone()?, key: key.clone()? })
    };
    let own = [port, &config.peer_tls].into_iter().flat_map(|tls| {
        [pair(&tls.client_cert_file, &tls.client_key_file), pair(&tls.cert_file, &tls.key_file)]
    });
    let is_allowed = |leaf: &CertificateInfo| {
        let hosts = &port.allowed_hostname;
        leaf.connects
            && (port.allowed_cn.is_empty() || port.allowed_cn.contains(&leaf.common_name))
            && (hosts.is_empty() || hosts.iter().any(|host| leaf.is_for(host)))
    };
    let mut why = "the member demands a client certificate, and etcdctl found no suitable \
        certificate in the member's configuration"
        .to_owned();
    for pair in admin.into_iter().chain(own.flatten()) {
        let chain = certificates_in(&pair.certificate);
        if chain.first().is_some_and(is_allowed) && trusted.is_none_or(|ca| has_signed(ca, &chain))
        {
            match check_readable(&pair.key) {
                Ok(()) => return Ok(pair),
                Err(unreadable) => why = unreadable,
            }
        }
    }
    Err(why)
}

/// Compares names and key identifiers. The handshake checks the signatures.
fn has_signed(bundle: &Path, chain: &[CertificateInfo]) -> bool {
    let is_issuer = |ca: &CertificateInfo, one: &CertificateInfo| {
        let keys = ca.key_id.as_ref().zip(one.issuer_key_id.as_ref());
        ca.subject == one.issuer && keys.is_none_or(|(own, named)| own == named)
    };
    certificates_in(bundle).iter().any(|ca| chain.iter().any(|one| is_issuer(ca, one)))
}

fn check_readable(path: &Path) -> Result<(), String> {
    let opened = files::open(path).map(drop);
    opened.map_err(|error| format!("cannot read {}: {}", path.display(), io_error(&error)))
}
