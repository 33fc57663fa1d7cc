//! Refuses a secret that is given instead of the path of its file. Errors and logs repeat paths, so
//! every parser of flags, variables and settings files calls [`check`] before it keeps a value.

use std::io::ErrorKind;
use std::path::{Component, Path};

/// The flags of all programs that name files with secrets. A certificate's file may hold its key.
const FILE_FLAGS: [&str; 21] = [
    "ca-file",
    "cacert",
    "cert",
    "cert-file",
    "client-cert-file",
    "client-key-file",
    "dest-cert",
    "dest-key",
    "discovery-cert",
    "discovery-key",
    "encryption-key",
    "encryption-old-keys",
    "identity",
    "key",
    "key-file",
    "peer-cert-file",
    "peer-client-cert-file",
    "peer-client-key-file",
    "peer-key-file",
    "peer-trusted-ca-file",
    "trusted-ca-file",
];
/// The flag whose option `priv-key` names the file of a private key or of an HMAC secret.
const AUTH_TOKEN: &str = "auth-token";
/// Text that only keys have: of PEM, of PEM in base64, and of age.
const MARKERS: [&str; 3] = ["-----BEGIN", "LS0tLS1CRUdJTi", "AGE-SECRET-KEY-"];
/// The length of 16 bytes in base64.
const MIN_ENCODED_BYTES: usize = 24;

/// Fails, without repeating `value`, if the flag takes a path and `value` is a secret instead.
pub fn check(flag: &str, value: &str) -> Result<(), String> {
    check_in(Path::new(""), flag, value)
}

/// Like [`check`], where relative paths begin at `directory`.
pub fn check_in(directory: &Path, flag: &str, value: &str) -> Result<(), String> {
    let is_refused = match flag {
        AUTH_TOKEN => has_signing_key(directory, value),
        _ => FILE_FLAGS.contains(&flag) && is_key(directory, value),
    };
    if !is_refused {
        return Ok(());
    }
    let option = if flag == AUTH_TOKEN { "priv-key of " } else { "" };
    Err(format!(
        "{option}--{flag} takes the path of a file, but the value is not a path (and is not \
         shown, as it may be a key): write the key to a file that only its owner can read, and \
         specify that file's path"
    ))
}

/// Whether `text`, or an item of the list that it is, has the form of a key and names no file.
pub fn is_key(directory: &Path, text: &str) -> bool {
    let is_encoded_key = |item: &str| match item.rsplit_once(':') {
        // The name of a credential may look random, but has no padding.
        Some((_, name)) => name.ends_with('=') && is_random(name),
        None => is_random(item) && !begins_as_path(directory, item),
    };
    !directory.join(text).exists()
        && (MARKERS.iter().any(|marker| text.contains(marker))
            || text.split(',').map(str::trim).any(is_encoded_key))
}

/// Whether `text` could be random bytes in hexadecimal digits or in base64.
fn is_random(text: &str) -> bool {
    let count = |is_counted: fn(&u8) -> bool| text.bytes().filter(is_counted).count();
    let base64 = count(|byte| byte.is_ascii_alphanumeric() || b"+/-_=\r\n".contains(byte));
    let is_mixed = count(u8::is_ascii_uppercase).min(count(u8::is_ascii_lowercase)) >= 4;
    text.len() >= MIN_ENCODED_BYTES
        && base64 == text.len()
        && (is_mixed || text.ends_with('=') || count(u8::is_ascii_hexdigit) == text.len())
}

/// Whether the first name in `text` may exist, as `/etc` does in the path of a missing file.
fn begins_as_path(directory: &Path, text: &str) -> bool {
    let has_name = |path: &&Path| path.components().any(|part| part != Component::RootDir);
    Path::new(text).ancestors().filter(has_name).last().is_some_and(|first| {
        let exists = directory.join(first).try_exists();
        exists.unwrap_or_else(|error| error.kind() == ErrorKind::PermissionDenied)
    })
}

/// An HMAC secret may be any text, so it is told from a path only by naming nothing that exists.
fn has_signing_key(directory: &Path, options: &str) -> bool {
    let option = |name: &str| options.split(',').find_map(|option| option.strip_prefix(name));
    let is_hmac = option("sign-method=").is_some_and(|method| method.starts_with("HS"));
    let is_path = |text: &str| {
        text.is_empty()
            || begins_as_path(directory, text)
            || text.starts_with('/') && !is_random(text)
    };
    ["priv-key=", "pub-key="].into_iter().filter_map(option).any(|text| is_key(directory, text))
        || is_hmac && option("priv-key=").is_some_and(|text| !is_path(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE64: &str = "/k3Vq0Zr+Xw8yLmN2pTb5HcJd7FgA1sEuRiOo9Q4WxY=";

    #[test]
    fn keys_are_refused_and_paths_are_not() {
        let listed = format!("a.key,{BASE64}");
        let prefixed = format!("credential:{BASE64}");
        let hex = "0f".repeat(32);
        for key in [BASE64, &BASE64[1..43], &listed, &prefixed, &hex, "-----BEGIN EC"] {
            assert!(!check("encryption-key", key).unwrap_err().contains(key));
            assert_eq!(check("namespace", key), Ok(()));
        }
        for path in [
            "",
            "missing",
            "MissingProductionMasterKey.key",
            "/missing/secrets/etcd-master-key",
            "/etc/MissingDirectory/ProductionKey",
            "kms:unix:///run/kms.sock",
            "credential:EtcdEncryptionKeyOfProduction",
        ] {
            assert_eq!(check("encryption-key", path), Ok(()), "{path}");
        }
    }

    #[test]
    fn a_signing_key_is_found_among_the_options_of_tokens() {
        for (method, key, is_refused) in [
            ("HS256", "hunter2.x", true),
            ("HS256", BASE64, true),
            ("HS256", "/missing/secret", false),
            ("HS256", "./missing", false),
            ("RS256", "missing", false),
            ("RS256", "-----BEGIN RSA", true),
        ] {
            let options = format!("jwt,priv-key={key},sign-method={method}");
            assert_eq!(check(AUTH_TOKEN, &options).is_err(), is_refused, "{options}");
        }
    }
}
