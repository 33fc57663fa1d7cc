//! The wrapped data keys of a store, as lines of its format header.

use std::path::Path;

use zeroize::Zeroizing;

use super::{Cipher, KeyError, MasterKey, MasterKeys, WrappedKey};
use crate::storage::StorageError;
use crate::types::hex::{hex, unhex};

/// Limit for a wrapped key with its master key's ID, so that two of them fit into a format header.
const MAX_WRAPPED_BYTES: usize = 7 << 10;
const PLAINTEXT: &str = "none";

/// Which data key a store is under. The default is a store in plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keyring {
    /// `None` for plaintext.
    pub(crate) key: Option<WrappedKey>,
    /// Set while some files may not be under `key` yet.
    pub(crate) previous: Option<Previous>,
}

/// What a store was under before a change of its key began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Previous {
    pub(crate) key: Option<WrappedKey>,
    /// The number of the state database that is under it.
    pub(crate) state: u64,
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

fn encode_key(key: Option<&WrappedKey>) -> String {
    key.map_or_else(
        || PLAINTEXT.to_owned(),
        |key| format!("{} {}", hex(key.master_id.as_bytes()), hex(&key.bytes)),
    )
}

fn decode_key(text: &str) -> Option<Option<WrappedKey>> {
    if text == PLAINTEXT {
        return Some(None);
    }
    let (master_id, bytes) = text.split_once(' ')?;
    let master_id = String::from_utf8(unhex(master_id)?).ok()?;
    Some(Some(WrappedKey { master_id, bytes: unhex(bytes)? }))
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

    /// Unwraps the data key of the store in `dir` with whichever master key fits.
    pub(crate) fn open(
        wrapped: &WrappedKey,
        masters: &MasterKeys,
        dir: &Path,
    ) -> Result<Unwrapped, StorageError> {
        let mut failure = None;
        for (position, master) in masters.all().enumerate() {
            match master.unwrap_key(wrapped) {
                Ok(Some(bytes)) => {
                    let key = Self { cipher: Cipher::new(&bytes)?, wrapped: wrapped.clone() };
                    let by_current = position == 0 && masters.current.is_some();
                    return Ok(Unwrapped { key, by_current, bytes });
                }
                Ok(None) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        let (dir, master_id) = (dir.to_path_buf(), wrapped.master_id.escape_debug().to_string());
        let given: Vec<String> = masters.all().map(ToString::to_string).collect();
        Err(match failure {
            Some(error) => error.into(),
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
        format!("it wraps a key in {length} bytes, and the limit is {MAX_WRAPPED_BYTES}")
    } else if master.unwrap_key(&wrapped)?.is_none_or(|bytes| **bytes != *data_key) {
        "it does not unwrap the key that it has just wrapped".to_owned()
    } else {
        return Ok(wrapped);
    };
    Err(KeyError(format!("master key {master} cannot be used: {why}; check the key service")))
}
