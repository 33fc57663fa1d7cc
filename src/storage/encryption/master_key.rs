//! Master keys: what wraps and unwraps the data key of a store.

use std::fmt;
use std::sync::Arc;

use zeroize::Zeroizing;

/// A key that is kept outside the data directory. Its methods may block. It displays as the place
/// where it is kept, such as a path.
pub trait MasterKey: fmt::Display + Send + Sync {
    /// The public name under which [`Self::wrap`] wraps now. A key service may change it.
    fn id(&self) -> Result<String, KeyError>;

    /// Encrypts a data key.
    fn wrap(&self, data_key: &[u8]) -> Result<WrappedKey, KeyError>;

    /// Decrypts a data key; `None` if another master key has wrapped it.
    fn unwrap_key(&self, wrapped: &WrappedKey) -> Result<Option<Zeroizing<Vec<u8>>>, KeyError>;
}

/// A data key as a master key has encrypted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedKey {
    /// The [`MasterKey::id`] at that time.
    pub master_id: String,
    pub bytes: Vec<u8>,
}

/// Why a master key cannot be used: one line that names the key and says what to do.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub String);

/// The master keys that a process was given. The default has none.
#[derive(Clone, Default)]
pub struct MasterKeys {
    /// The key that a store is to be under; `None` for plaintext.
    pub current: Option<Arc<dyn MasterKey>>,
    /// Keys that only open a store, so that it can be rewritten.
    pub previous: Vec<Arc<dyn MasterKey>>,
}

impl fmt::Debug for MasterKeys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(self.all().map(ToString::to_string)).finish()
    }
}

impl MasterKeys {
    /// The current key, then the previous ones.
    pub fn all(&self) -> impl Iterator<Item = &Arc<dyn MasterKey>> {
        self.current.iter().chain(&self.previous)
    }
}
