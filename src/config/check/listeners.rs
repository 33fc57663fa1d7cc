//! Validates the listen and advertise URLs, and the TLS files that they need.

use std::path::PathBuf;

use super::Diagnostics;
use crate::settings::Config;
use crate::settings::member::Member;
use crate::settings::process::General;
use crate::settings::tls::{Tls, TlsFlags};
use crate::stack::{Layer, Stack};
use etcd_base::types::url::{Scheme, Url};

/// What a plaintext URL lets anyone do.
const EVERYTHING: &str = "read and write everything";
const METRICS: &str = "read metrics and health";

pub(super) fn check(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    let member = &config.member;
    let client = [&member.listen_client_urls[..], &member.listen_client_http_urls].concat();
    for urls in [&member.listen_peer_urls, &client, &member.listen_metrics_urls] {
        bindable(urls, found);
    }
    for url in &member.listen_client_http_urls {
        if member.listen_client_urls.contains(url) {
            found.error(format!(
                "cannot bind both --client-listen-urls and --client-listen-http-urls on the same \
                 url {url}"
            ));
        }
    }
    reachable(Member::ADVERTISE_PEER_URLS.name, &member.initial_advertise_peer_urls, found);
    reachable(Member::ADVERTISE_CLIENT_URLS.name, &member.advertise_client_urls, found);
    certificates("client", &client, &config.client_tls, found);
    certificates("peer", &member.listen_peer_urls, &config.peer_tls, found);
    plaintext_anywhere(stack, config, found);
    let secure = member.listen_metrics_urls.iter().any(|url| url.scheme.is_tls());
    if secure && lacks_certificate(&config.client_tls) {
        found.error(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        );
    }
}

/// Refuses plaintext URLs under `--require-tls`; otherwise warns of those that other machines can
/// reach. A metrics port on loopback is always allowed: it serves no keys, and accepts no changes.
fn plaintext_anywhere(stack: &Stack, config: &Config, found: &mut Diagnostics) {
    let member = &config.member;
    let open = |url: &&Url| url.scheme == Scheme::Http;
    let metrics = Member::LISTEN_METRICS_URLS.name;
    let open_metrics = member.listen_metrics_urls.iter().filter(open).filter(|url| !url.is_local());
    if config.tls.required {
        let (demand, remedy) = tls_demand(stack, config);
        let mut refuse = |flag: &str, url: &Url, advice: String| {
            let origin = stack.describe(flag);
            found.error(format!(
                "--{flag} has {url} ({origin}), but {demand} allows no plaintext: {advice}"
            ));
        };
        for (flag, urls) in data_urls(member) {
            for url in urls.iter().filter(open) {
                let advice = format!(
                    "write https://{}, with certificates (`etcd cert init` creates them), or \
                     {remedy}; anyone who can reach a plaintext URL can then {EVERYTHING} without \
                     a certificate",
                    url.authority
                );
                refuse(flag, url, advice);
            }
        }
        for url in open_metrics {
            let port = url.port().unwrap_or_default();
            let advice = format!(
                "write http://127.0.0.1:{port}, which only this machine can reach, or https://{}, \
                 which uses the client port's certificates, or {remedy}; anyone who can reach this \
                 URL can then {METRICS}",
                url.authority
            );
            refuse(metrics, url, advice);
        }
        return;
    }
    let mut warn = |flag: &str, url: &Url, may: &str| {
        found.warn(format!(
            "--{flag} has {url}: anyone who can reach this URL can {may}, unencrypted; use https, \
             and set --require-tls to forbid plaintext URLs"
        ));
    };
    for (flag, urls) in data_urls(member).iter().filter(|(flag, _)| flag.starts_with("listen-")) {
        for url in urls.iter().filter(open).filter(|url| !url.is_local()) {
            warn(flag, url, EVERYTHING);
        }
    }
    open_metrics.for_each(|url| warn(metrics, url, METRICS));
}

/// The URLs that lead to the keys, by their flags.
fn data_urls(member: &Member) -> [(&'static str, &[Url]); 5] {
    [
        (Member::LISTEN_CLIENT_URLS.name, &member.listen_client_urls),
        (Member::LISTEN_CLIENT_HTTP_URLS.name, &member.listen_client_http_urls),
        (Member::LISTEN_PEER_URLS.name, &member.listen_peer_urls),
        (Member::ADVERTISE_CLIENT_URLS.name, &member.advertise_client_urls),
        (Member::ADVERTISE_PEER_URLS.name, &member.initial_advertise_peer_urls),
    ]
}

/// Whether these are the settings of an etcd without TLS: clients get plaintext, and only the
/// defaults of `--pki-dir` are https. Any other member needs that directory for its certificates.
fn is_written_for_plaintext(stack: &Stack, member: &Member) -> bool {
    let has_tls = |urls: &[Url]| urls.iter().any(|url| url.scheme.is_tls());
    let is_derived = |flag| stack.origin(flag).is_some_and(|it| it.layer == Layer::Derived);
    let mut others = data_urls(member).into_iter().filter(|(flag, _)| !is_derived(flag));
    !has_tls(&member.listen_client_urls) && !others.any(|(_, urls)| has_tls(urls))
}

/// Names the flag, variable or file key that requires TLS, and says how to turn it off.
fn tls_demand(stack: &Stack, config: &Config) -> (String, String) {
    match stack.origin(TlsFlags::REQUIRED.name) {
        Some(origin) if origin.layer == Layer::Environment => {
            let has_pki_variable = General::PKI_DIR.layer(stack) == Some(Layer::Environment);
            let remedy = if has_pki_variable && is_written_for_plaintext(stack, &config.member) {
                "set ETCD_REQUIRE_TLS=false and an empty ETCD_PKI_DIR (for etcd.service, run \
                 `etcd config set require-tls=false pki-dir=`), which turns off all TLS"
            } else {
                "set ETCD_REQUIRE_TLS=false (for etcd.service, run `etcd config set require-tls=false`)"
            };
            ("ETCD_REQUIRE_TLS=true".to_owned(), remedy.to_owned())
        }
        Some(origin) if origin.layer == Layer::File => {
            (format!("require-tls ({origin})"), "write require-tls: false there".to_owned())
        }
        _ => ("--require-tls".to_owned(), "drop --require-tls".to_owned()),
    }
}

/// A listen URL needs an IP address or `localhost`, because other names may resolve to anything.
fn bindable(urls: &[Url], found: &mut Diagnostics) {
    for url in urls.iter().filter(|url| !url.scheme.is_unix()) {
        let host = url.host();
        if host != "localhost" && host.parse::<std::net::IpAddr>().is_err() {
            found.error(format!("expected IP in URL for binding ({url})"));
        }
    }
}

fn reachable(name: &str, urls: &[Url], found: &mut Diagnostics) {
    let nowhere = urls.iter().find(|url| !url.scheme.is_unix() && url.host().is_empty());
    if let Some(url) = nowhere {
        let list: Vec<String> = urls.iter().map(ToString::to_string).collect();
        found.error(format!(
            "--{name} {:?} must be \"host:port\" (unexpected empty host ({url}))",
            list.join(",")
        ));
    }
}

fn lacks_certificate(tls: &Tls) -> bool {
    tls.cert_file.is_none() && tls.key_file.is_none() && !tls.auto
}

fn certificates(side: &str, urls: &[Url], tls: &Tls, found: &mut Diagnostics) {
    if urls.iter().any(|url| url.scheme.is_tls()) {
        key_pairs(tls, found);
    }
    for url in urls {
        match (url.scheme.is_tls(), side) {
            (true, "client") if lacks_certificate(tls) => found.error(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} \
                 with HTTPS scheme"
            )),
            (true, _) if lacks_certificate(tls) => found.error(format!(
                "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
                url.authority
            )),
            (true, _) => {}
            (false, _) => plaintext(side, url, tls, found),
        }
    }
}

/// Refuses a certificate without its key, and a key without its certificate.
fn key_pairs(tls: &Tls, found: &mut Diagnostics) {
    let show = |path: &Option<PathBuf>| {
        path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
    };
    let cert = &tls.cert_file;
    let key = &tls.key_file;
    if cert.is_some() != key.is_some() {
        found.error(format!(
            "KeyFile and CertFile must both be present[key: {}, cert: {}]",
            show(key),
            show(cert)
        ));
    }
    let cert = &tls.client_cert_file;
    let key = &tls.client_key_file;
    if cert.is_some() != key.is_some() {
        found.error(format!(
            "ClientKeyFile and ClientCertFile must both be present or both absent: key: {}, cert: {}",
            show(key),
            show(cert)
        ));
    }
}

fn plaintext(side: &str, url: &Url, tls: &Tls, found: &mut Diagnostics) {
    if tls.cert_file.is_some() || tls.key_file.is_some() {
        found.warn(format!(
            "scheme is HTTP while key and cert files are present; ignoring key and cert files \
             ({side} url {url})"
        ));
    }
    if tls.auto {
        found.warn(format!(
            "scheme is HTTP while auto TLS is enabled; this listener has no TLS ({side} url \
             {url})"
        ));
    }
    if tls.client_cert_auth {
        found.warn(format!(
            "scheme is HTTP while client certificates are required; ignoring that requirement \
             ({side} url {url})"
        ));
    }
}
