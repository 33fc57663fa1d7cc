//! The global flags of version 2, and the variables that stand in for them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;

use crate::session::credentials;
use etcd_base::args::{Kind, Values, flags, secret};
use etcd_base::types::go_formats::io_error;
use etcd_base::types::url::mask_logins;
use etcd_command::Environment;
use etcd_command::failure::Failure;
use etcd_config::{Tls, TlsLimits};
use etcd_net::transport::{Material, TlsError};

const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";

flags! { pub(super) GLOBAL;
    CA_FILE: String = "ca-file", "verify certificates of servers with this CA bundle";
    CERT_FILE: String = "cert-file", "TLS certificate of this client";
    DEBUG: bool = "debug", "print the endpoints, and each request as a curl command";
    DISCOVERY_SRV: String = "discovery-srv",
        "domain name to query for SRV records of the endpoints", short('D');
    DISCOVERY_SRV_NAME: String = "discovery-srv-name", "service name to query with --discovery-srv";
    ENDPOINT: String = "endpoint", "older name of --endpoints";
    ENDPOINTS: String = "endpoints",
        "comma-separated member URLs; defaults to 127.0.0.1:2379 and 127.0.0.1:4001";
    INSECURE_DISCOVERY: bool = "insecure-discovery", "accept SRV records of endpoints without TLS";
    KEY_FILE: String = "key-file", "private key of --cert-file";
    NO_SYNC: bool = "no-sync",
        "use the endpoints as given, not the URLs that the members advertise";
    OUTPUT: String = "output",
        "output format: simple, extended or json", default("simple"), short('o');
    PEERS: String = "peers", "older name of --endpoints", short('C');
    TIMEOUT: Duration = "timeout", "how long to wait for one member to start responding", default("2s");
    TOTAL_TIMEOUT: Duration = "total-timeout",
        "total timeout of a request across all members; does not apply to watches", default("5s");
    USERNAME: String = "username",
        "username[:password] (Go etcd servers only); prompts if the password is omitted", short('u');
}

/// Fills unset flags from their variables, such as `--ca-file` from `ETCDCTL_CA_FILE`. Some flags
/// have no variable in etcd.
pub(super) fn read_variables(
    values: &mut Values,
    environment: &Environment,
) -> Result<(), Failure> {
    let has_none = [DEBUG.name, NO_SYNC.name, OUTPUT.name, TIMEOUT.name, TOTAL_TIMEOUT.name];
    for flag in GLOBAL.iter().filter(|flag| !has_none.contains(&flag.name)) {
        let name = format!("ETCDCTL_{}", flag.name.to_uppercase().replace('-', "_"));
        let Some(value) = environment.get(&name).filter(|value| !value.is_empty()) else {
            continue;
        };
        if flag.kind == Kind::Bool {
            // As in etcd, any non-empty value turns a boolean flag on.
            values.put(flag, "true".to_owned());
        } else if values.text(flag).is_empty() {
            secret::check(flag.name, value)
                .map_err(|why| Failure::bad_args(format!("{name}: {why}")))?;
            values.put(flag, value.clone());
        }
    }
    Ok(())
}

/// The endpoints from `--endpoints`, `--endpoint` or `--peers`, in that order. Those without a
/// scheme get `https` if a TLS file is given.
pub(super) fn endpoints(values: &Values) -> Vec<String> {
    let given = [ENDPOINTS, ENDPOINT, PEERS].map(|flag| values.text(&flag));
    let list = given.into_iter().find(|list| !list.is_empty()).unwrap_or(DEFAULT_ENDPOINTS);
    let scheme = if tls_files(values) == Tls::default() { "http" } else { "https" };
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items
        .map(|item| {
            if item.contains("://") {
                mask_logins(item).into()
            } else {
                format!("{scheme}://{item}")
            }
        })
        .collect()
}

pub(super) fn tls_files(values: &Values) -> Tls {
    let file = |flag| values.non_empty(flag).map(PathBuf::from);
    Tls {
        cert_file: file(&CERT_FILE),
        key_file: file(&KEY_FILE),
        trusted_ca_file: file(&CA_FILE),
        ..Tls::default()
    }
}

/// The TLS configuration; without a file of CAs it trusts the system's.
pub(super) fn tls(files: &Tls) -> Result<Arc<ClientConfig>, String> {
    let material = Material::load(files, &TlsLimits::default());
    let config = material.and_then(|material| material.client_config(false));
    let mut config = config.map_err(|error| match error {
        TlsError::NoRoots => {
            "this machine has no CA bundle; pass the cluster's CA with --ca-file".into()
        }
        TlsError::Read { path, source, .. } => {
            format!("open {}: {}", path.display(), io_error(&source))
        }
        other => other.to_string(),
    })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

pub(super) fn user(values: &Values) -> Result<Option<(String, String)>, Failure> {
    credentials(values.text(&USERNAME), "")
}
