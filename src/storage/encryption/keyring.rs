//! The wrapped data keys of a store, as lines of its format header.

use std::path::Path;

use zeroize::Zeroizing;

use super::{Cipher, KeyError, MasterKey, MasterKeys, WrappedKey};
use crate::StorageError;
use etcd_base::types::hex::{hex, unhex};

/// Limit for a wrapped key with its master key's ID, so that two of them fit into a format header.
const MAX_WRAPPED_BYTES: usize = 7 << 10;
const PLAINTEXT: &str = "none";

/// Which data key a store is under. The default is a store in plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keyring {
    /// `None` for plaintext.
    pub(crate) key: Option<StoredKey>,
    /// Set while some files may not be under `key` yet.
    pub(crate) previous: Option<Previous>,
}

/// What a store was under before a change of its key began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Previous {
    pub(crate) key: Option<StoredKey>,
    /// The number of the state database that is under it.
    pub(crate) state: u64,
}

/// A data key as the header holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredKey {
    pub(crate) wrapped: WrappedKey,
    /// The key's [`Cipher::id`]. A key service with another key may return wrong bytes and no error.
    fingerprint: u64,
}

impl Keyring {
    pub(crate) fn is_plaintext(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn encode(&self) -> String {
        if self.is_plaintext() {
            return String::new();
        }
        let previous = self.previous.as_ref().map(|Previous { key, state }| {
            format!("previous key: {state} {}\n", encode_key(key.as_ref()))
        });
        format!("key: {}\n{}", encode_key(self.key.as_ref()), previous.unwrap_or_default())
    }

    /// Finds the keys among the lines of a header; `None` if they are missing or malformed.
    pub(crate) fn decode(header: &str) -> Option<Self> {
        let field = |name: &str| header.lines().find_map(|line| line.strip_prefix(name));
        let previous = match field("previous key: ") {
            Some(text) => {
                let (state, key) = text.split_once(' ')?;
                Some(Previous { key: decode_key(key)?, state: state.parse().ok()? })
            }
            None => None,
        };
        Some(Self { key: decode_key(field("key: ")?)?, previous })
    }
}

fn encode_key(key: Option<&StoredKey>) -> String {
    key.map_or_else(
        || PLAINTEXT.to_owned(),
        |StoredKey { wrapped, fingerprint }| {
            let master_id = hex(wrapped.master_id.as_bytes());
            format!("{master_id} {} {fingerprint:016x}", hex(&wrapped.bytes))
        },
    )
}

fn decode_key(text: &str) -> Option<Option<StoredKey>> {
    if text == PLAINTEXT {
        return Some(None);
    }
    let (master_id, rest) = text.split_once(' ')?;
    let (bytes, fingerprint) = rest.split_once(' ')?;
    let master_id = String::from_utf8(unhex(master_id)?).ok()?;
    let wrapped = WrappedKey { master_id, bytes: unhex(bytes)? };
    Some(Some(StoredKey { wrapped, fingerprint: u64::from_str_radix(fingerprint, 16).ok()? }))
}

/// A data key that is ready for use.
#[derive(Clone, Debug)]
pub(crate) struct DataKey {
    pub(crate) cipher: Cipher,
    pub(crate) wrapped: WrappedKey,
}

/// A data key that one of the given master keys has unwrapped.
pub(crate) struct Unwrapped {
    pub(crate) key: DataKey,
    /// Whether that was the current master key.
    pub(crate) by_current: bool,
    bytes: Zeroizing<Vec<u8>>,
}

impl DataKey {
    /// Makes a random data key, and checks that `master` gives it back before anything depends on it.
    pub(crate) fn generate(master: &dyn MasterKey) -> Result<Self, StorageError> {
        let (cipher, bytes) = Cipher::generate()?;
        Ok(Self { cipher, wrapped: wrap(master, &bytes)? })
    }

    pub(crate) fn stored(&self) -> StoredKey {
        StoredKey { wrapped: self.wrapped.clone(), fingerprint: self.cipher.id() }
    }

    /// Unwraps the data key of the store in `dir` with whichever master key fits.
    pub(crate) fn open(
        stored: &StoredKey,
        masters: &MasterKeys,
        dir: &Path,
    ) -> Result<Unwrapped, StorageError> {
        let StoredKey { wrapped, fingerprint } = stored;
        let mut failure = None;
        for (position, master) in masters.all().enumerate() {
            match master.unwrap_key(wrapped) {
                Ok(Some(bytes)) => {
                    let cipher = Cipher::new(&bytes).ok().filter(|it| it.id() == *fingerprint);
                    let Some(cipher) = cipher else { continue };
                    let key = Self { cipher, wrapped: wrapped.clone() };
                    let by_current = position == 0 && masters.current.is_some();
                    return Ok(Unwrapped { key, by_current, bytes });
                }
                Ok(None) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        let dir = dir.to_path_buf();
        let master_id = wrapped.master_id.escape_debug().to_string();
        let given: Vec<String> = masters.all().map(ToString::to_string).collect();
        Err(match failure {
            Some(error) => {
                let dir = dir.display();
                KeyError(format!("{error}; {dir} is encrypted with master key {master_id}")).into()
            }
            None if given.is_empty() => StorageError::MissingKey { dir, master_id },
            None => StorageError::WrongKey { dir, master_id, given: given.join(", ") },
        })
    }
}

impl Unwrapped {
    /// Wraps the key anew if `master` has moved on to another ID, as key services do.
    pub(crate) fn rewrap(&mut self, master: &dyn MasterKey) -> Result<(), StorageError> {
        if master.id()? != self.key.wrapped.master_id {
            self.key.wrapped = wrap(master, &self.bytes)?;
        }
        Ok(())
    }
}

fn wrap(master: &dyn MasterKey, data_key: &[u8]) -> Result<WrappedKey, KeyError> {
    let wrapped = master.wrap(data_key)?;
    let length = wrapped.master_id.len() + wrapped.bytes.len();
    let why = if length > MAX_WRAPPED_BYTES {
        format!("the wrapped key is {length} bytes long, but the limit is {MAX_WRAPPED_BYTES}")
    } else if master.unwrap_key(&wrapped)?.is_none_or(|bytes| **bytes != *data_key) {
        "the key service encrypted the data key, but did not decrypt it back to the same key"
            .to_owned()
    } else {
        return Ok(wrapped);
    };
    Err(KeyError(format!("master key {master} cannot be used: {why}; check the key service")))
}

#[cfg(test)]
mod tests {
    use std::fmt;
    use std::sync::Arc;

    use super::*;

    /// A key service that does not authenticate what it decrypts.
    struct Unauthenticated(u8);

    impl fmt::Display for Unauthenticated {
        fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(out, "service {}", self.0)
        }
    }

    impl MasterKey for Unauthenticated {
        fn id(&self) -> Result<String, KeyError> {
            Ok(self.to_string())
        }

        fn wrap(&self, data_key: &[u8]) -> Result<WrappedKey, KeyError> {
            let bytes = data_key.iter().map(|byte| byte ^ self.0).collect();
            Ok(WrappedKey { master_id: self.id()?, bytes })
        }

        fn unwrap_key(&self, wrapped: &WrappedKey) -> Result<Option<Zeroizing<Vec<u8>>>, KeyError> {
            Ok(Some(Zeroizing::new(self.wrap(&wrapped.bytes)?.bytes)))
        }
    }

    #[test]
    fn wrong_bytes_from_a_key_service_are_a_wrong_key() {
        let key = DataKey::generate(&Unauthenticated(1)).unwrap();
        let keyring = Keyring { key: Some(key.stored()), previous: None };
        assert_eq!(Keyring::decode(&keyring.encode()), Some(keyring));
        let mut masters = MasterKeys::default();
        masters.current.replace(Arc::new(Unauthenticated(2)));
        let refused = DataKey::open(&key.stored(), &masters, Path::new("data"));
        assert!(matches!(refused, Err(StorageError::WrongKey { .. })));
        masters.previous.push(Arc::new(Unauthenticated(1)));
        let opened = DataKey::open(&key.stored(), &masters, Path::new("data")).unwrap();
        assert_eq!((opened.key.cipher.id(), opened.by_current), (key.cipher.id(), false));
    }
}
