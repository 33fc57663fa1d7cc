//! Encryption at rest. A store has one random data key, which its format header holds wrapped by a
//! [`MasterKey`]. `docs/internals/format.md` has the layouts.
//!
//! | file | job |
//! |---|---|
//! | `cipher.rs` | authenticated encryption under a data key |
//! | `master_key.rs` | the interface to whatever holds a master key |
//! | `keyring.rs` | the wrapped data keys of a store |

mod cipher;
mod keyring;
mod master_key;

pub use cipher::{Cipher, CipherError, KEY_BYTES};
pub(super) use keyring::{DataKey, Keyring, Previous};
pub use master_key::{KeyError, MasterKey, MasterKeys, WrappedKey};
