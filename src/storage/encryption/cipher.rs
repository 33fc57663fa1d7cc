//! AES-256-GCM under subkeys of a data key.
//!
//! A [`Cipher`] encrypts under a subkey that HKDF derives from a random salt, with a counter as the
//! nonce. Neither is ever read back from disk to continue it. So a restart, a restored backup or a
//! copied directory begins with another subkey, and no nonce is used twice under one.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{hkdf, hmac, rand};
use parking_lot::{Mutex, RwLock};
use zeroize::Zeroizing;

/// Length of a data key.
pub const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 12;
const PREFIX_BYTES: usize = SALT_BYTES + size_of::<u32>();
const TAG_BYTES: usize = 16;
/// Bytes after which a subkey is replaced, well within the limits of GCM. Each message counts with
/// its overhead, so the counter stays below 2^31.
const MAX_SUBKEY_BYTES: u64 = 64 << 30;
/// Subkeys kept for decrypting. A store has about one for each start of its member.
const MAX_CACHED_SUBKEYS: usize = 1024;

type Salt = [u8; SALT_BYTES];

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    #[error("the key has {0} bytes, expected {KEY_BYTES}")]
    KeyLength(usize),
    #[error("it fails authentication")]
    Unauthentic,
    #[error("the cryptographic library failed")]
    Library,
}

impl From<Unspecified> for CipherError {
    fn from(_: Unspecified) -> Self {
        Self::Library
    }
}

/// Authenticated encryption under one data key. Clones share it.
#[derive(Clone)]
pub struct Cipher(Arc<Inner>);

struct Inner {
    secret: hkdf::Prk,
    id: u64,
    names: hmac::Key,
    encrypting: Mutex<Option<Subkey>>,
    decrypting: RwLock<HashMap<Salt, Arc<LessSafeKey>>>,
}

/// The subkey for new messages, and how much it has encrypted.
struct Subkey {
    salt: Salt,
    key: Arc<LessSafeKey>,
    messages: u32,
    bytes: u64,
}

impl fmt::Debug for Cipher {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Cipher({:016x})", self.id())
    }
}

impl Cipher {
    /// Bytes by which encryption lengthens a message: salt, counter and tag.
    pub const OVERHEAD: usize = PREFIX_BYTES + TAG_BYTES;

    /// A cipher with a random key, and that key.
    pub fn generate() -> Result<(Self, Zeroizing<Vec<u8>>), CipherError> {
        let mut key = Zeroizing::new(vec![0; KEY_BYTES]);
        rand::fill(&mut key)?;
        Ok((Self::new(&key)?, key))
    }

    pub fn new(key: &[u8]) -> Result<Self, CipherError> {
        if key.len() != KEY_BYTES {
            return Err(CipherError::KeyLength(key.len()));
        }
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"etcd encryption at rest").extract(key);
        let mut digest = [0; 32];
        secret.expand(&[b"id"], hkdf::HKDF_SHA256)?.fill(&mut digest)?;
        let id = u64::from_be_bytes(*digest.first_chunk().ok_or(CipherError::Library)?);
        let names = hmac::Key::from(secret.expand(&[b"names"], hmac::HMAC_SHA256)?);
        let encrypting = Mutex::default();
        let decrypting = RwLock::default();
        Ok(Self(Arc::new(Inner { secret, id, names, encrypting, decrypting })))
    }

    /// A fingerprint of the key, which is no secret.
    pub fn id(&self) -> u64 {
        self.0.id
    }

    /// A keyed hash of `name`, under which something can be found without showing the name.
    pub(crate) fn pseudonym(&self, name: &[u8]) -> Vec<u8> {
        hmac::sign(&self.0.names, name).as_ref().to_vec()
    }

    /// Encrypts a message. `context` says where it belongs: it is not stored, and decrypting needs
    /// the same.
    pub fn encrypt(&self, context: &[u8], plain: &[u8]) -> Result<Vec<u8>, CipherError> {
        let length = plain.len() + Self::OVERHEAD;
        let (salt, key, counter) = self.reserve(length as u64)?;
        let mut out = Vec::with_capacity(length);
        out.extend_from_slice(&salt);
        out.extend_from_slice(&counter);
        out.extend_from_slice(plain);
        let body = &mut out[PREFIX_BYTES..];
        let tag = key.seal_in_place_separate_tag(nonce(counter), Aad::from(context), body)?;
        out.extend_from_slice(tag.as_ref());
        Ok(out)
    }

    pub fn decrypt(&self, context: &[u8], encrypted: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (salt, rest) = encrypted.split_first_chunk().ok_or(CipherError::Unauthentic)?;
        let (counter, body) = rest.split_first_chunk().ok_or(CipherError::Unauthentic)?;
        let key = self.cached(salt)?;
        let mut out = body.to_vec();
        let plain = key.open_in_place(nonce(*counter), Aad::from(context), &mut out);
        let length = plain.map_err(|_| CipherError::Unauthentic)?.len();
        out.truncate(length);
        Ok(out)
    }

    /// A subkey and a counter value that no other message has.
    fn reserve(&self, bytes: u64) -> Result<(Salt, Arc<LessSafeKey>, [u8; 4]), CipherError> {
        let mut slot = self.0.encrypting.lock();
        let subkey = match &mut *slot {
            Some(subkey) if subkey.bytes < MAX_SUBKEY_BYTES => subkey,
            spent => {
                let mut salt = Salt::default();
                rand::fill(&mut salt)?;
                spent.insert(Subkey { salt, key: self.derive(&salt)?, messages: 0, bytes: 0 })
            }
        };
        subkey.messages += 1;
        subkey.bytes += bytes;
        Ok((subkey.salt, Arc::clone(&subkey.key), subkey.messages.to_be_bytes()))
    }

    fn cached(&self, salt: &Salt) -> Result<Arc<LessSafeKey>, CipherError> {
        if let Some(key) = self.0.decrypting.read().get(salt) {
            return Ok(Arc::clone(key));
        }
        let key = self.derive(salt)?;
        let mut cache = self.0.decrypting.write();
        if cache.len() >= MAX_CACHED_SUBKEYS {
            cache.clear();
        }
        cache.insert(*salt, Arc::clone(&key));
        Ok(key)
    }

    fn derive(&self, salt: &Salt) -> Result<Arc<LessSafeKey>, CipherError> {
        let info: [&[u8]; 2] = [b"subkey", salt];
        let key = UnboundKey::from(self.0.secret.expand(&info, &AES_256_GCM)?);
        Ok(Arc::new(LessSafeKey::new(key)))
    }
}

fn nonce(counter: [u8; 4]) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - counter.len()..].copy_from_slice(&counter);
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use etcd_base::types::hex::{hex, unhex};

    fn cipher(byte: u8) -> Cipher {
        Cipher::new(&[byte; KEY_BYTES]).unwrap()
    }

    #[test]
    fn only_the_same_key_and_context_decrypt_an_unchanged_message() {
        let encrypted = cipher(1).encrypt(b"here", b"secret").unwrap();
        assert_eq!(encrypted.len(), 6 + Cipher::OVERHEAD);
        let reader = cipher(1);
        assert_eq!(reader.decrypt(b"here", &encrypted).unwrap(), b"secret");
        let refused = Err(CipherError::Unauthentic);
        assert_eq!(reader.decrypt(b"there", &encrypted), refused);
        assert_eq!(cipher(2).decrypt(b"here", &encrypted), refused);
        for at in 0..encrypted.len() {
            let mut changed = encrypted.clone();
            changed[at] ^= 1;
            assert_eq!(reader.decrypt(b"here", &changed), refused, "byte {at}");
            assert_eq!(reader.decrypt(b"here", &encrypted[..at]), refused, "{at} bytes");
        }
        assert_eq!(Cipher::new(b"short").unwrap_err(), CipherError::KeyLength(5));
    }

    /// The expected bytes come from another implementation of docs/internals/format.md.
    #[test]
    fn the_format_is_the_documented_one() {
        let cipher = cipher(1);
        assert_eq!(cipher.id(), 0x13f8_9ff1_9b13_e226);
        assert_eq!(
            hex(&cipher.pseudonym(b"u/root")),
            "9121bb9c26b2865cdf66dcc4e45e20759ca221e498aa1c0920f72bcf08383f45"
        );
        let message =
            "09090909090909090909090900000005cbd4182745d57e773ecfed02b45f30b2f4beffeec3dd";
        assert_eq!(cipher.decrypt(b"here", &unhex(message).unwrap()).unwrap(), b"secret");
    }

    /// Each `Cipher` stands for a process: after a crash, a restore, or in a copied directory.
    #[test]
    fn no_two_messages_under_one_key_share_subkey_and_nonce() {
        let mut prefixes = BTreeSet::new();
        for process in (0..20).map(|_| cipher(1)) {
            for clone in vec![process; 50] {
                let encrypted = clone.encrypt(b"", b"same").unwrap();
                assert!(prefixes.insert(encrypted[..PREFIX_BYTES].to_vec()));
            }
        }
    }

    #[test]
    fn a_spent_subkey_is_replaced_and_still_decrypts() {
        let cipher = cipher(1);
        let before = cipher.encrypt(b"", b"before").unwrap();
        cipher.reserve(MAX_SUBKEY_BYTES).unwrap();
        let after = cipher.encrypt(b"", b"after").unwrap();
        assert_ne!(before[..SALT_BYTES], after[..SALT_BYTES]);
        assert_eq!(cipher.decrypt(b"", &before).unwrap(), b"before");
        assert_eq!(cipher.decrypt(b"", &after).unwrap(), b"after");
    }
}
