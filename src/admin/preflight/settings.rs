//! Loads the settings, and the keys and certificates that they name, as a start would.

use super::report::Report;
use crate::machine::key_files::{certificates, key_file_error};
use crate::machine::problems::loose_directories;
use etcd_base::telemetry::metrics::Registry;
use etcd_config::stack::Layer;
use etcd_config::{Launch, Loaded, Token};
use etcd_net::transport::Material;
use etcd_state::logins::JwtKeys;
use etcd_storage::datadir;

/// Returns the configuration, unless it is invalid.
pub(super) fn check(launch: &Launch, report: &mut Report) -> Option<Loaded> {
    let loaded = match launch.load(datadir::contents) {
        Ok(loaded) => loaded,
        Err(exit) if exit.code == 0 => {
            report.refused("these flags do not start a server");
            return None;
        }
        Err(exit) => {
            exit.reasons().iter().for_each(|reason| report.refused(reason));
            return None;
        }
    };
    if let Some(file) = launch.file() {
        overrides(&file, &loaded, report);
    }
    let config = &loaded.config;
    let mut warnings = loaded.warnings.clone();
    let mut errors = Vec::new();
    certificates(config, &mut errors, &mut warnings);
    // A member also dials with these files, so it loads them even if it listens without TLS.
    let peer = &config.peer_tls;
    if !config.member.listen_peer_urls.iter().any(|url| url.scheme.is_tls())
        && (peer.cert_file.is_some() || peer.trusted_ca_file.is_some())
    {
        errors
            .extend(Material::load(peer, &config.tls).err().map(|error| format!("peer: {error}")));
    }
    errors.extend(key_file_error(config.encryption.clone()));
    if let Token::Jwt(options) = &config.auth.token {
        let keys = JwtKeys::open(options.clone(), config.tls.loose_keys, &Registry::new());
        errors.extend(keys.err().map(|error| error.to_string()));
    }
    errors.extend(loose_directories(config));
    errors.iter().for_each(|error| report.refused(error));
    warnings.iter().for_each(|warning| report.differs(warning));
    Some(loaded)
}

/// Names the variables and flags that the Go etcd ignored because it had a file.
fn overrides(file: &str, loaded: &Loaded, report: &mut Report) {
    let origins = loaded.provenance.iter().filter(|setting| setting.name != "config-file");
    let origins: Vec<&str> = origins
        .filter(|setting| matches!(setting.layer(), Some(Layer::Environment | Layer::Flag)))
        .map(|setting| setting.origin.as_str())
        .collect();
    if !origins.is_empty() {
        report.differs(format!(
            "the Go etcd ignores these settings when it reads {file}, but this binary lets them \
             override the file: {}; remove these settings to keep the values in the file \
             (replacing the Go etcd with the deb or rpm package does this for you)",
            origins.join(", ")
        ));
    }
}
