//! Reads the users, roles and passwords that `--statefulset-auth-config-map` declares. They come
//! from the API, since mounted files lag, and pods would then revert each other's changes.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::Pod;
use etcd_base::args::password::stripped;
use etcd_base::files::FileText;
use etcd_config::auth_file::{self, AuthFile};
use etcd_state::logins::MAX_PASSWORD_BYTES;

const ACCOUNTS: &str = "auth.json";
const PASSWORDS: &str = "passwords.json";

#[derive(PartialEq)]
pub struct DeclaredAuth {
    pub file: AuthFile,
    /// By user: the password as its Secret has it, or why that cannot be used.
    pub passwords: BTreeMap<String, Result<Zeroizing<String>, String>>,
}

#[derive(Deserialize)]
struct SecretKey {
    name: String,
    key: String,
}

impl Pod {
    pub async fn declared_auth(&self) -> Result<DeclaredAuth, String> {
        let name = &self.config.statefulset.auth_config_map;
        let parsed = self.api.get("configmaps", name).await.and_then(|object| {
            parse(&object.data).map_err(|error| format!("the ConfigMap {name} is invalid: {error}"))
        });
        self.note_object("configmap", name, parsed.is_ok());
        let (file, sources) = parsed?;
        let mut passwords = BTreeMap::new();
        let mut secrets = BTreeMap::new();
        for (user, source) in sources {
            let password = self.password(&source).await;
            *secrets.entry(source.name).or_insert(true) &= password.is_ok();
            passwords.insert(user, password);
        }
        self.note_password_secrets(secrets);
        Ok(DeclaredAuth { file, passwords })
    }

    /// Notes whether each Secret is usable, and clears the failures of those that are no longer named.
    fn note_password_secrets(&self, secrets: BTreeMap<String, bool>) {
        let mut named = self.password_secrets.lock();
        for name in named.iter().filter(|name| !secrets.contains_key(*name)) {
            self.note_object("secret", name, true);
        }
        for (name, is_usable) in &secrets {
            self.note_object("secret", name, *is_usable);
        }
        *named = secrets.into_keys().collect();
    }

    async fn password(&self, source: &SecretKey) -> Result<Zeroizing<String>, String> {
        let SecretKey { name, key } = source;
        let secret = self.api.get("secrets", name).await?;
        let bytes = secret.data.get(key).and_then(|value| STANDARD.decode(value).ok());
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok()).map(Zeroizing::new);
        text.filter(|text| is_password(text)).ok_or_else(|| {
            format!(
                "the Secret {name} has no password under the key {key}; store a password under \
                 that key, in UTF-8 and with at most {MAX_PASSWORD_BYTES} bytes"
            )
        })
    }
}

fn is_password(text: &str) -> bool {
    (1..=MAX_PASSWORD_BYTES).contains(&stripped(text).len()) && !text.contains('\0')
}

fn parse(
    data: &BTreeMap<String, String>,
) -> Result<(AuthFile, BTreeMap<String, SecretKey>), String> {
    let text = data.get(ACCOUNTS).ok_or_else(|| format!("it lacks the key {ACCOUNTS}"))?;
    // `kubectl create configmap --from-file` keeps a byte order mark.
    let text = FileText::decode(text.as_bytes()).lossy();
    let file = auth_file::parse(&text).map_err(|error| format!("{ACCOUNTS}: {}", error.text))?;
    let sources = serde_json::from_str(data.get(PASSWORDS).map_or("{}", String::as_str));
    Ok((file, sources.map_err(|error| format!("{PASSWORDS}: {error}"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_cannot_be_hashed_counts_as_unreadable() {
        assert!(is_password(&format!("{}\n", "x".repeat(72))));
        for text in ["\n", "a\0b", &"x".repeat(73)] {
            assert!(!is_password(text), "{text:?}");
        }
    }

    #[test]
    fn the_released_config_map_is_read_and_an_empty_one_is_refused() {
        let sample = include_str!("../../tests/released/kubernetes/etcd-auth.json");
        let (file, sources) = parse(&serde_json::from_str(sample).unwrap()).unwrap();
        assert!(file.users["shop"].contains("app"));
        assert_eq!([&sources["root"].name, &sources["root"].key], ["logins", "root"]);
        assert!(parse(&BTreeMap::new()).is_err());
    }
}
