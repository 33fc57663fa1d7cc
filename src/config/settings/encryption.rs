//! Settings of encryption at rest: where the master keys come from.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::schema::settings;
use crate::value::{List, PositiveTime, Text};

settings! {
    /// The master keys of encryption at rest.
    pub struct Encryption in Security {
        /// Encrypt the data directory with this master key: the path of a file from `etcdutl
        /// encryption keygen`, credential:NAME for a systemd credential, or kms:PATH for the socket
        /// of a Kubernetes KMS v2 plugin.
        pub key: Option<KeySource> = Text("encryption-key", "") as KEY
            => |text: String| KeySource::parse_current(&text);
        /// Previous master keys, used only to decrypt, in the same format as --encryption-key. If
        /// --encryption-key is not set, etcd rewrites the data in plaintext.
        pub old_keys: Vec<KeySource> = List("encryption-old-keys", "")
            => |texts: Vec<String>| KeySource::parse_old(&texts);
        /// How long etcd waits at startup for the KMS plugin to be ready, and for each response
        /// from the plugin.
        pub kms_timeout: Duration = PositiveTime("encryption-kms-timeout", "30s");
    }
}

/// Where a master key comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A key file.
    File(PathBuf),
    /// The name of a key file in systemd's `$CREDENTIALS_DIRECTORY`.
    Credential(String),
    /// The Unix socket of a key service that speaks Kubernetes' KMS v2 protocol; `@NAME` is an
    /// abstract one.
    Kms(PathBuf),
}

impl KeySource {
    /// Parses the value of `--encryption-key`; `None` if it is empty.
    #[doc(hidden)]
    pub fn parse_current(text: &str) -> Result<Option<Self>, String> {
        (!text.is_empty()).then(|| Self::parse("encryption-key", text)).transpose()
    }

    /// Parses the values of `--encryption-old-keys`.
    #[doc(hidden)]
    pub fn parse_old(texts: &[String]) -> Result<Vec<Self>, String> {
        texts.iter().map(|text| Self::parse("encryption-old-keys", text)).collect()
    }

    fn parse(flag: &str, text: &str) -> Result<Self, String> {
        let invalid = |why: &str| Err(format!("--{flag} {text:?}: {why}"));
        match text.split_once(':') {
            _ if text.contains(char::is_control) => invalid("it has a control character"),
            Some(("credential", name)) if name.is_empty() || name.contains('/') => invalid(
                "expected credential:NAME, with the name that LoadCredential= gives the key",
            ),
            Some(("credential", name)) => Ok(Self::Credential(name.to_owned())),
            Some(("kms", endpoint)) => {
                // Kubernetes' configuration names the socket as a URL, an abstract one as `/@NAME`.
                let path = endpoint.strip_prefix("unix://").unwrap_or(endpoint);
                let path = path.strip_prefix('/').filter(|it| it.starts_with('@')).unwrap_or(path);
                if path.is_empty() || path.contains("://") {
                    return invalid("expected kms:PATH, with the path of the plugin's Unix socket");
                }
                Ok(Self::Kms(path.into()))
            }
            Some((scheme, _)) if !scheme.contains('/') => invalid(
                "expected a path, credential:NAME or kms:PATH; write ./ before a file name with a colon",
            ),
            _ => Ok(Self::File(text.into())),
        }
    }
}

/// The source as it is written in the settings.
impl fmt::Display for KeySource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(out, "{}", path.display()),
            Self::Credential(name) => write!(out, "credential:{name}"),
            Self::Kms(path) => write!(out, "kms:{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_source_is_recognised() {
        for (text, source) in [
            ("master.key", KeySource::File("master.key".into())),
            ("./a:b", KeySource::File("./a:b".into())),
            ("credential:etcd-key", KeySource::Credential("etcd-key".into())),
            ("kms:/run/kms.sock", KeySource::Kms("/run/kms.sock".into())),
            ("kms:unix:///run/kms.sock", KeySource::Kms("/run/kms.sock".into())),
            ("kms:unix:///@kms", KeySource::Kms("@kms".into())),
        ] {
            assert_eq!(KeySource::parse_current(text), Ok(Some(source)), "{text}");
        }
        assert_eq!(KeySource::parse_current(""), Ok(None));
    }

    #[test]
    fn a_malformed_source_is_refused_with_its_flag() {
        for text in ["credential:", "credential:../x", "kms:", "kms:https://a", "unix:///a", "a\n"]
        {
            let error = KeySource::parse_old(&[text.to_owned()]).unwrap_err();
            assert!(error.starts_with(&format!("--encryption-old-keys {text:?}: ")), "{error}");
        }
    }
}
