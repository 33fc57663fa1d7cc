//! The global flags of version 2, and the variables that stand in for them.

use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::ClientConfig;

use crate::cli::command::failure::Failure;
use crate::cli::command::flags::{Flag, Kind, Values};
use crate::cli::command::{Environment, span, switch, text};
use crate::cli::ctl::session::credentials;
use crate::config::{Tls, TlsLimits};
use crate::transport::{Material, TlsError};
use crate::types::go_formats::io_error;

const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";

const fn short_text(name: &'static str, short: char, help: &'static str) -> Flag {
    Flag { name, short: Some(short), kind: Kind::Text, default: "", help }
}

pub(super) static GLOBAL: &[Flag] = &[
    text("ca-file", "", "verify certificates of servers with this CA bundle"),
    text("cert-file", "", "TLS certificate of this client"),
    switch("debug", "print the endpoints, and each request as a curl command"),
    short_text("discovery-srv", 'D', "domain name to query for SRV records of the endpoints"),
    text("discovery-srv-name", "", "service name to query with --discovery-srv"),
    text("endpoint", "", "older name of --endpoints"),
    text(
        "endpoints",
        "",
        "URLs of members, separated by commas; without any, ports 2379 and 4001 of 127.0.0.1",
    ),
    switch("insecure-discovery", "accept SRV records of endpoints without TLS"),
    text("key-file", "", "private key of --cert-file"),
    switch("no-sync", "use the endpoints as given, not the URLs that the members advertise"),
    Flag {
        default: "simple",
        ..short_text("output", 'o', "output format: simple, extended or json")
    },
    short_text("peers", 'C', "older name of --endpoints"),
    span("timeout", "2s", "time for one member to begin its response"),
    span("total-timeout", "5s", "time for a request to all members, except a watch"),
    short_text(
        "username",
        'u',
        "username[:password] at a Go etcd; prompts for a password that is left out",
    ),
];

/// Fills in flags from their variables, `--ca-file` from `ETCDCTL_CA_FILE`. etcd reads none for the flags left out here.
pub(super) fn read_variables(values: &mut Values, environment: &Environment) {
    let has_none = ["debug", "no-sync", "output", "timeout", "total-timeout"];
    for flag in GLOBAL.iter().filter(|flag| !has_none.contains(&flag.name)) {
        let name = format!("ETCDCTL_{}", flag.name.to_uppercase().replace('-', "_"));
        let Some(value) = environment.get(&name).filter(|value| !value.is_empty()) else {
            continue;
        };
        if flag.kind == Kind::Switch {
            // Whatever its value, as in etcd.
            values.put(flag, "true".to_owned());
        } else if values.text(flag.name).is_empty() {
            values.put(flag, value.clone());
        }
    }
}

/// The endpoints by the newest of their three flags that has any. Those without a scheme use TLS if a file for it is named.
pub(super) fn endpoints(values: &Values) -> Vec<String> {
    let given = ["endpoints", "endpoint", "peers"].map(|name| values.text(name));
    let list = given.into_iter().find(|list| !list.is_empty()).unwrap_or(DEFAULT_ENDPOINTS);
    let scheme = if tls_files(values) == Tls::default() { "http" } else { "https" };
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items
        .map(
            |item| {
                if item.contains("://") { item.to_owned() } else { format!("{scheme}://{item}") }
            },
        )
        .collect()
}

pub(super) fn tls_files(values: &Values) -> Tls {
    let file = |name| Some(values.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from);
    Tls {
        cert_file: file("cert-file"),
        key_file: file("key-file"),
        trusted_ca_file: file("ca-file"),
        ..Tls::default()
    }
}

/// The TLS configuration; without a file of CAs it trusts the system's.
pub(super) fn tls(files: &Tls) -> Result<Arc<ClientConfig>, String> {
    let material = Material::load(files, &TlsLimits::default());
    let config = material.and_then(|material| material.client_config(false));
    let mut config = config.map_err(|error| match error {
        TlsError::NoRoots => {
            "this machine has no CA bundle; name the cluster's with --ca-file".into()
        }
        TlsError::Read { path, source, .. } => {
            format!("open {}: {}", path.display(), io_error(&source))
        }
        other => other.to_string(),
    })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// The header `Authorization`, if there is a user.
pub(super) fn authorization(values: &Values) -> Result<Option<String>, Failure> {
    let user = credentials(values.text("username"), "")?;
    Ok(user
        .map(|(name, password)| format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))))
}
