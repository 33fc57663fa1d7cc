//! The age key of an encrypted member's backups.
//!
//! Whoever saves a backup gets the public key, and the private key sealed with the member's master
//! key. The backup carries the sealed key, so a restore needs nothing but the master key.
//!
//! A new master key gets a new age key, which the old master key does not open. The earlier age keys
//! are sealed with it, so the new master key opens the earlier backups too.

use std::fmt;
use std::sync::Arc;

use zeroize::Zeroizing;

use crate::at_rest::BackupKey;
use crate::encryption::{generate, recipient_of};
use etcd_base::types::hex::{hex, unhex};
use etcd_storage::encryption::{Cipher, KeyError, MasterKey, WrappedKey};

/// The associated data of the sealed private keys.
const CONTEXT: &[u8] = b"etcd backup keys";

/// An age identity file, newest key first, that is encrypted with a key which a master key wraps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedKey {
    wrapped: WrappedKey,
    encrypted: Vec<u8>,
}

impl SealedKey {
    pub fn parse(text: &str) -> Option<Self> {
        let (master_id, rest) = text.trim().split_once(' ')?;
        let (bytes, encrypted) = rest.split_once(' ')?;
        let master_id = String::from_utf8(unhex(master_id)?).ok()?;
        let wrapped = WrappedKey { master_id, bytes: unhex(bytes)? };
        Some(Self { wrapped, encrypted: unhex(encrypted)? })
    }

    pub fn master_id(&self) -> &str {
        &self.wrapped.master_id
    }

    /// Checks that `master` gives the keys back, before any backup depends on them.
    fn seal(identities: &str, master: &Arc<dyn MasterKey>) -> Result<Self, KeyError> {
        let failed = |why: &dyn fmt::Display| KeyError(format!("master key {master}: {why}"));
        let (cipher, key) = Cipher::generate().map_err(|error| failed(&error))?;
        let encrypted = cipher.encrypt(CONTEXT, identities.as_bytes());
        let encrypted = encrypted.map_err(|error| failed(&error))?;
        let sealed = Self { wrapped: master.wrap(&key)?, encrypted };
        match sealed.open([master])? {
            Some(_) => Ok(sealed),
            None => Err(failed(&"it does not decrypt what it has encrypted")),
        }
    }

    /// The identity file; `None` if it is sealed with none of `masters`.
    pub(crate) fn open<'a>(
        &self,
        masters: impl IntoIterator<Item = &'a Arc<dyn MasterKey>>,
    ) -> Result<Option<Zeroizing<String>>, KeyError> {
        let mut failure = None;
        for master in masters {
            match master.unwrap_key(&self.wrapped) {
                Ok(key) => {
                    if let Some(identities) = key.and_then(|key| self.decrypt(&key)) {
                        return Ok(Some(identities));
                    }
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    fn decrypt(&self, key: &[u8]) -> Option<Zeroizing<String>> {
        let plain = Cipher::new(key).ok()?.decrypt(CONTEXT, &self.encrypted).ok()?;
        String::from_utf8(plain).ok().map(Zeroizing::new)
    }
}

impl fmt::Display for SealedKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WrappedKey { master_id, bytes } = &self.wrapped;
        write!(out, "{} {} {}", hex(master_id.as_bytes()), hex(bytes), hex(&self.encrypted))
    }
}

/// A member's backup key at a start, and what its file is to hold.
pub struct Provided {
    pub key: BackupKey,
    pub file: String,
}

/// Finds the key for the `current` master key in `file`, or makes one. The file has a sealed key on
/// each line, oldest first. A line that no master key opens stays, since its key may be given later.
pub fn provide(
    file: &str,
    current: &Arc<dyn MasterKey>,
    previous: &[Arc<dyn MasterKey>],
) -> Result<Provided, KeyError> {
    let current_id = current.id()?;
    let lines: Vec<&str> = file.lines().collect();
    let mut kept = Vec::new();
    let mut opened = Vec::new();
    for line in &lines {
        // A key service may take seconds to refuse a key that it lacks.
        let is_worth_trying = |sealed: &SealedKey| {
            sealed.master_id() == current_id || !previous.is_empty() || lines.last() == Some(line)
        };
        let sealed = SealedKey::parse(line).filter(is_worth_trying);
        match sealed.and_then(|sealed| Opened::of(sealed, current, previous)) {
            Some(key) => opened.push(key),
            None => kept.push(*line),
        }
    }
    if let [only] = opened.as_slice()
        && only.is_by_current
        && only.sealed.master_id() == current_id
        && let Some(recipient) = recipient_of(&only.identities)
    {
        let key = BackupKey { recipient, sealed: only.sealed.to_string() };
        return Ok(Provided { key, file: file.to_owned() });
    }
    let new = generate(false).map_err(KeyError)?;
    let earlier = opened.iter().rev().flat_map(|key| key.identities.lines());
    let secrets = new.identity.lines().chain(earlier).filter(|line| !line.starts_with('#'));
    let identities = Zeroizing::new(secrets.collect::<Vec<_>>().join("\n"));
    let sealed = SealedKey::seal(&identities, current)?.to_string();
    kept.push(&sealed);
    let file = kept.join("\n") + "\n";
    Ok(Provided { key: BackupKey { recipient: new.recipient, sealed }, file })
}

struct Opened {
    sealed: SealedKey,
    identities: Zeroizing<String>,
    is_by_current: bool,
}

impl Opened {
    fn of(
        sealed: SealedKey,
        current: &Arc<dyn MasterKey>,
        previous: &[Arc<dyn MasterKey>],
    ) -> Option<Self> {
        let by_current = sealed.open([current]).ok().flatten();
        let is_by_current = by_current.is_some();
        let identities = by_current.or_else(|| sealed.open(previous).ok().flatten())?;
        Some(Self { sealed, identities, is_by_current })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A master key that does not authenticate what it decrypts, like some key services.
    struct Mask(u8);

    impl fmt::Display for Mask {
        fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(out, "mask {}", self.0)
        }
    }

    impl MasterKey for Mask {
        fn id(&self) -> Result<String, KeyError> {
            Ok(self.to_string())
        }

        fn wrap(&self, key: &[u8]) -> Result<WrappedKey, KeyError> {
            let bytes = key.iter().map(|byte| byte ^ self.0).collect();
            Ok(WrappedKey { master_id: self.id()?, bytes })
        }

        fn unwrap_key(&self, wrapped: &WrappedKey) -> Result<Option<Zeroizing<Vec<u8>>>, KeyError> {
            Ok(Some(Zeroizing::new(self.wrap(&wrapped.bytes)?.bytes)))
        }
    }

    fn master(number: u8) -> Arc<dyn MasterKey> {
        Arc::new(Mask(number))
    }

    /// The public keys of the private keys that a master key gets out of a sealed key.
    fn recipients(provided: &Provided, number: u8) -> Vec<String> {
        let opened = SealedKey::parse(&provided.key.sealed).unwrap().open([&master(number)]);
        let identities = opened.unwrap().unwrap_or_default();
        identities.lines().map(|line| recipient_of(line).unwrap()).collect()
    }

    #[test]
    fn the_key_lasts_as_long_as_the_master_key() {
        let first = provide("", &master(1), &[]).unwrap();
        let again = provide(&first.file, &master(1), &[master(2)]).unwrap();
        assert_eq!((&again.key, &again.file), (&first.key, &first.file));
        assert!(!first.file.contains("AGE-SECRET-KEY"));
    }

    #[test]
    fn a_new_master_key_opens_earlier_backups_and_an_old_one_no_later_ones() {
        let first = provide("", &master(1), &[]).unwrap();
        let second = provide(&first.file, &master(2), &[master(1)]).unwrap();
        let third = provide(&second.file, &master(3), &[master(2)]).unwrap();
        let all = [&third, &second, &first].map(|provided| provided.key.recipient.clone());
        assert_eq!(recipients(&third, 3), all);
        assert!(recipients(&third, 2).is_empty() && all[0] != all[1]);
        assert_eq!(third.file.lines().count(), 1);
    }

    #[test]
    fn a_key_that_cannot_be_opened_is_kept_until_it_can() {
        let first = provide("", &master(1), &[]).unwrap();
        let damaged = format!("{}not a key\r\n", first.file);
        let second = provide(&damaged, &master(2), &[]).unwrap();
        assert_eq!(recipients(&second, 2).len(), 1);
        let third = provide(&second.file, &master(2), &[master(1)]).unwrap();
        assert_eq!(recipients(&third, 2)[1..], [second.key.recipient, first.key.recipient]);
        assert_eq!(third.file, format!("not a key\n{}\n", third.key.sealed));
    }
}
