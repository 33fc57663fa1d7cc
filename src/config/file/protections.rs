//! Recognizes security settings among the keys that etcd ignores. A server must not start with less
//! security than the operator meant to configure.

use crate::schema::Setting;
use crate::settings::audit::Audit;
use crate::settings::encryption::Encryption;
use crate::settings::member::Member;
use crate::settings::tls::{ClientTls, PeerTls, TlsFlags};
use crate::{invisible, settings};
use etcd_base::args::suggest::nearest;

/// A setting that restricts who may connect, or how, or who can read the data, or records that.
struct Protection {
    /// The security setting's YAML keys in any etcd version or section, after [`normalize`] and
    /// without a leading `peer`.
    keys: &'static [&'static str],
    /// The security setting's flag name for client connections, and that for peer connections.
    flags: [&'static str; 2],
}

const PROTECTIONS: [Protection; 11] = [
    Protection {
        keys: &["clientcertauth", "certauth"],
        flags: [ClientTls::CERT_AUTH.name, PeerTls::CERT_AUTH.name],
    },
    Protection {
        keys: &["trustedcafile", "cafile"],
        flags: [ClientTls::TRUSTED_CA_FILE.name, PeerTls::TRUSTED_CA_FILE.name],
    },
    Protection {
        keys: &["clientcrlfile", "crlfile"],
        flags: [ClientTls::CRL_FILE.name, PeerTls::CRL_FILE.name],
    },
    Protection {
        keys: &["clientcertallowedcn", "certallowedcn", "allowedcn", "allowedcns"],
        flags: [ClientTls::ALLOWED_CN.name, PeerTls::ALLOWED_CN.name],
    },
    Protection {
        keys: &[
            "clientcertallowedhostname",
            "certallowedhostname",
            "allowedhostname",
            "allowedhostnames",
        ],
        flags: [ClientTls::ALLOWED_HOSTNAME.name, PeerTls::ALLOWED_HOSTNAME.name],
    },
    Protection { keys: &["ciphersuites"], flags: [TlsFlags::CIPHER_SUITES.name; 2] },
    Protection { keys: &["tlsminversion"], flags: [TlsFlags::MIN_VERSION.name; 2] },
    Protection { keys: &["requiretls"], flags: [TlsFlags::REQUIRED.name; 2] },
    Protection { keys: &["hostwhitelist"], flags: [Member::HOST_WHITELIST.name; 2] },
    Protection { keys: &["encryptionkey"], flags: [Encryption::KEY.name; 2] },
    Protection { keys: &["auditlogoutput"], flags: [Audit::OUTPUT.name; 2] },
];

/// The security setting that the operator meant by a YAML key that etcd ignores.
pub(crate) struct Intent {
    pub(crate) setting: &'static Setting,
    /// The `--peer-*` counterpart of `setting`, if the ignored YAML key could mean either one.
    pub(super) alternative: Option<&'static Setting>,
    /// False if the YAML key or its section is misspelt, so that the intended setting is a guess.
    pub(super) is_certain: bool,
}

/// The security setting that `key` in `section` stands for, if any.
pub(crate) fn intent(section: &str, key: &str) -> Option<Intent> {
    let outer = normalize(section);
    let squeezed = normalize(key);
    let stem = squeezed.strip_prefix("peer").unwrap_or(&squeezed);
    let keys = || PROTECTIONS.iter().flat_map(|protection| protection.keys.iter().copied());
    let is_exact = keys().any(|known| known == stem);
    // A YAML key that names a real flag is no typo: `client-cert-file` is not `client-crl-file`.
    if !is_exact && settings::by_flag(key).is_some() {
        return None;
    }
    let similar = nearest(stem, keys())?;
    let protection = PROTECTIONS.iter().find(|protection| protection.keys.contains(&similar))?;
    let [client, peer] = protection.flags.map(settings::named);
    let is_peer = outer.contains("peer") || squeezed.starts_with("peer");
    let has_side = is_peer || section.is_empty() || outer.contains("client");
    // A key that is indented with no-break spaces has lost its section.
    let is_in_section =
        (section.is_empty() || super::is_section(section)) && invisible::find(key).is_none();
    Some(Intent {
        setting: if is_peer { peer? } else { client? },
        alternative: peer.filter(|_| !has_side),
        is_certain: is_exact && is_in_section,
    })
}

/// Whether an unparsed line seems to enable a security setting.
pub(super) fn is_enabled_in(line: &str) -> bool {
    let line = normalize(line.split('#').next().unwrap_or_default());
    let mut keys = PROTECTIONS.iter().flat_map(|protection| protection.keys);
    keys.any(|key| line.split_once(key).is_some_and(|(_, value)| !matches!(value, "" | "false")))
}

/// The setting that implies `name`: trusted CAs make a server require client certificates.
pub(crate) fn implied_by(name: &str) -> Option<&'static str> {
    let pairs = [
        (ClientTls::CERT_AUTH, ClientTls::TRUSTED_CA_FILE),
        (PeerTls::CERT_AUTH, PeerTls::TRUSTED_CA_FILE),
    ];
    pairs.into_iter().find(|(implied, _)| implied.name == name).map(|(_, by)| by.name)
}

/// Keeps only letters and digits, in lower case.
fn normalize(text: &str) -> String {
    text.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase()
}
