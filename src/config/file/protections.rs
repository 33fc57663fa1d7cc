//! Keys that etcd ignores, but that ask for security. A server must not start with less than they ask for.

use crate::config::invisible;
use crate::config::table::{self, Setting};

/// A setting that restricts who may connect, or how.
struct Protection {
    /// Its keys of any time and section, as [`squeeze`] leaves them and without a leading `peer`.
    keys: &'static [&'static str],
    /// Its flag for clients, and that for peers.
    flags: [&'static str; 2],
}

const PROTECTIONS: [Protection; 9] = [
    Protection {
        keys: &["clientcertauth", "certauth"],
        flags: ["client-cert-auth", "peer-client-cert-auth"],
    },
    Protection {
        keys: &["trustedcafile", "cafile"],
        flags: ["trusted-ca-file", "peer-trusted-ca-file"],
    },
    Protection { keys: &["clientcrlfile", "crlfile"], flags: ["client-crl-file", "peer-crl-file"] },
    Protection {
        keys: &["clientcertallowedcn", "certallowedcn", "allowedcn", "allowedcns"],
        flags: ["client-cert-allowed-cn", "peer-cert-allowed-cn"],
    },
    Protection {
        keys: &[
            "clientcertallowedhostname",
            "certallowedhostname",
            "allowedhostname",
            "allowedhostnames",
        ],
        flags: ["client-cert-allowed-hostname", "peer-cert-allowed-hostname"],
    },
    Protection { keys: &["ciphersuites"], flags: ["cipher-suites"; 2] },
    Protection { keys: &["tlsminversion"], flags: ["tls-min-version"; 2] },
    Protection { keys: &["requiretls"], flags: ["require-tls"; 2] },
    Protection { keys: &["hostwhitelist"], flags: ["host-whitelist"; 2] },
];

/// The setting that an ignored key stands for.
pub(super) struct Intent {
    pub(super) setting: &'static Setting,
    /// The same setting for peers, if the key may as well mean that.
    pub(super) alternative: Option<&'static Setting>,
    /// False if the key or its section is misspelt, so that the setting is a guess.
    pub(super) is_certain: bool,
}

/// What `key` in `section` asks for, if that is a protection.
pub(super) fn intent(section: &str, key: &str) -> Option<Intent> {
    let (outer, squeezed) = (squeeze(section), squeeze(key));
    let stem = squeezed.strip_prefix("peer").unwrap_or(&squeezed);
    let keys = || PROTECTIONS.iter().flat_map(|protection| protection.keys.iter().copied());
    let is_exact = keys().any(|known| known == stem);
    // `client-cert-file` is a setting of its own, however near it is to `client-crl-file`.
    if !is_exact && table::by_flag(key).is_some() {
        return None;
    }
    let nearest = table::nearest(stem, keys())?;
    let protection = PROTECTIONS.iter().find(|protection| protection.keys.contains(&nearest))?;
    let [client, peer] = protection.flags.map(table::named);
    let is_peer = outer.contains("peer") || squeezed.starts_with("peer");
    let has_side = is_peer || section.is_empty() || outer.contains("client");
    // A key that is indented with no-break spaces has lost its section.
    let is_placed =
        (section.is_empty() || super::is_section(section)) && invisible::find(key).is_none();
    Some(Intent {
        setting: if is_peer { peer? } else { client? },
        alternative: peer.filter(|_| !has_side),
        is_certain: is_exact && is_placed,
    })
}

/// Whether a line that is not parsed seems to turn a protection on.
pub(super) fn is_asked_in(line: &str) -> bool {
    let line = squeeze(line.split('#').next().unwrap_or_default());
    let mut keys = PROTECTIONS.iter().flat_map(|protection| protection.keys);
    keys.any(|key| line.split_once(key).is_some_and(|(_, value)| !matches!(value, "" | "false")))
}

/// The setting that implies `name`: trusted CAs make a server demand certificates.
pub(super) fn implied_by(name: &str) -> Option<&'static str> {
    match name {
        "client-cert-auth" => Some("trusted-ca-file"),
        "peer-client-cert-auth" => Some("peer-trusted-ca-file"),
        _ => None,
    }
}

/// Only the letters and digits, in lower case.
fn squeeze(text: &str) -> String {
    text.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase()
}
