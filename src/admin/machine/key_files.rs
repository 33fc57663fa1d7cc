//! Loads the keys and certificates that a member's settings name, as its start would.

use etcd_base::types::clock::unix_time;
use etcd_config::{Config, Encryption, KeySource, Tls};
use etcd_net::transport::{Material, Port};

/// Reads the master keys that are files. A credential exists only inside its service.
pub(crate) fn key_file_error(mut settings: Encryption) -> Option<String> {
    let is_file = |source: &KeySource| matches!(source, KeySource::File(_));
    settings.key = settings.key.filter(is_file);
    settings.old_keys.retain(is_file);
    etcd_key_sources::load(&settings).err().map(|error| error.to_string())
}

/// Loads the TLS files as the listeners would, which checks keys, validity periods and cipher
/// suites.
pub(crate) fn certificates(config: &Config, errors: &mut Vec<String>, warnings: &mut Vec<String>) {
    let member = &config.member;
    let client = [&member.listen_client_urls[..], &member.listen_client_http_urls].concat();
    let sides = [
        (
            "client",
            client.iter().chain(&member.listen_metrics_urls).any(|url| url.scheme.is_tls()),
            &config.client_tls,
            Port::Client,
        ),
        (
            "peer",
            member.listen_peer_urls.iter().any(|url| url.scheme.is_tls()),
            &config.peer_tls,
            Port::Peer,
        ),
    ];
    for (side, listens, tls, port) in sides {
        if listens {
            match open(tls, config, port) {
                Ok(lines) => {
                    warnings.extend(lines.into_iter().map(|line| format!("{side}: {line}")))
                }
                Err(reason) => errors.push(format!("{side}: {reason}")),
            }
        }
    }
}

fn open(tls: &Tls, config: &Config, port: Port) -> Result<Vec<String>, String> {
    let material =
        Material::for_port(tls, &config.tls, port).map_err(|reason| reason.to_string())?;
    let now = i64::try_from(unix_time().as_secs()).unwrap_or(i64::MAX);
    material.check_valid_at(now).map_err(|reason| reason.to_string())?;
    // With `--auto-tls` there is no certificate until the server generates one.
    if material.certificate().is_some() {
        material.server_config().map_err(|reason| reason.to_string())?;
    }
    Ok(material.warnings().to_vec())
}
