//! Encrypts pairs on their way into fjall, and decrypts them on their way out.
//!
//! Values are encrypted, and bound to their keyspace and key. Keys are revisions, IDs and fixed
//! words, and stay as they are. Only those of [`Space::Auth`] hold names that users chose: fjall
//! gets a pseudonym, and the key moves into the value.

use std::borrow::Cow;

use bytes::{Buf, Bytes};

use super::{Engine, Space, StorageError};
use crate::encryption::{Cipher, CipherError};
use crate::fjall_workarounds::pending_writes::Changes;
use etcd_base::types::hex::hex;

type Pair = (Bytes, Bytes);

fn context(space: Space, stored_key: &[u8]) -> Vec<u8> {
    [space.name().as_bytes(), b"/", stored_key].concat()
}

impl Engine {
    /// What this database is encrypted with.
    pub fn cipher(&self) -> Option<&Cipher> {
        self.inner.options.cipher.as_ref()
    }

    /// Whether fjall has pseudonyms for the keys of `space`, and so not their order.
    pub(super) fn hides_keys(&self, space: Space) -> bool {
        space == Space::Auth && self.cipher().is_some()
    }

    /// The key under which fjall has `key`.
    pub(super) fn stored_key<'a>(&self, space: Space, key: &'a [u8]) -> Cow<'a, [u8]> {
        match self.cipher().filter(|_| self.hides_keys(space)) {
            Some(cipher) => cipher.pseudonym(key).into(),
            None => key.into(),
        }
    }

    /// A pair as fjall gets it.
    pub(super) fn encrypt(&self, space: Space, (key, value): Pair) -> Result<Pair, StorageError> {
        let Some(cipher) = self.cipher() else { return Ok((key, value)) };
        let (key, value) = if self.hides_keys(space) {
            let length = (key.len() as u64).to_be_bytes();
            (cipher.pseudonym(&key).into(), [&length[..], &key, &value].concat().into())
        } else {
            (key, value)
        };
        let value = cipher.encrypt(&context(space, &key), &value)?;
        Ok((key, value.into()))
    }

    /// `changes` as fjall gets them; `None` if that is as they are.
    pub(super) fn encrypt_all(&self, changes: &Changes) -> Result<Option<Changes>, StorageError> {
        if self.cipher().is_none() {
            return Ok(None);
        }
        let mut encrypted = Changes::default();
        for (space, keys) in changes.spaces() {
            for (key, value) in keys {
                match value {
                    Some(value) => {
                        let (key, value) = self.encrypt(space, (key.clone(), value.clone()))?;
                        encrypted.set(space, key, Some(value));
                    }
                    None => {
                        let key = Bytes::copy_from_slice(&self.stored_key(space, key));
                        encrypted.set(space, key, None);
                    }
                }
            }
        }
        Ok(Some(encrypted))
    }

    /// The pair that fjall has returned in its stored form.
    pub(super) fn decrypt(&self, space: Space, (key, value): Pair) -> Result<Pair, StorageError> {
        let (hidden, value) = self.decrypt_value(space, &key, value)?;
        Ok((hidden.unwrap_or(key), value))
    }

    /// The value that fjall has under `stored_key`, after the key that it hides, if any.
    pub(super) fn decrypt_value(
        &self,
        space: Space,
        stored_key: &[u8],
        value: Bytes,
    ) -> Result<(Option<Bytes>, Bytes), StorageError> {
        let Some(cipher) = self.cipher() else { return Ok((None, value)) };
        let damaged = |error: CipherError| StorageError::Damaged {
            path: self.inner.dir.clone(),
            why: format!("the value of {} in {}: {error}", hex(stored_key), space.name()),
        };
        let plain = cipher.decrypt(&context(space, stored_key), &value).map_err(damaged)?;
        let mut value = Bytes::from(plain);
        if !self.hides_keys(space) {
            return Ok((None, value));
        }
        let length = value.try_get_u64().ok().and_then(|length| usize::try_from(length).ok());
        let length = length.filter(|length| *length <= value.len());
        let key = value.split_to(length.ok_or_else(|| damaged(CipherError::Unauthentic))?);
        Ok((Some(key), value))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound::{Excluded, Included, Unbounded};

    use super::*;
    use crate::engine::Options;

    fn open(dir: &std::path::Path, key: u8) -> Engine {
        let cipher = Some(Cipher::new(&[key; 32]).unwrap());
        Engine::open(dir, &Options { cipher, ..Options::default() }).unwrap()
    }

    #[test]
    fn hidden_keys_are_read_in_order_and_with_staged_changes() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), 1);
        let mut batch = engine.batch();
        for name in ["a", "b", "c", "d", "e", "g", "h"] {
            batch.put(Space::Auth, name.as_bytes(), b"old");
        }
        batch.commit().unwrap();
        let mut batch = engine.batch();
        batch.delete(Space::Auth, b"c");
        batch.put(Space::Auth, b"d", b"new");
        batch.put(Space::Auth, b"f", b"new");
        batch.stage().unwrap();
        let expected = [("b", "old"), ("d", "new"), ("e", "old"), ("f", "new"), ("g", "old")];
        let expected = expected.map(|(key, value)| (Bytes::from(key), Bytes::from(value)));
        for _ in ["staged", "committed"] {
            let scan = engine.scan(Space::Auth, Included(b"b"), Excluded(b"h"));
            assert_eq!(scan.map(Result::unwrap).collect::<Vec<_>>(), expected);
            assert_eq!(engine.get(Space::Auth, b"c").unwrap(), None);
            assert_eq!(engine.view().get(Space::Auth, b"d").unwrap().unwrap(), "new");
            engine.commit_pending().unwrap();
        }
    }

    #[test]
    fn a_value_under_another_key_or_in_another_position_is_never_returned() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), 1);
        let (_, value) = engine.encrypt(Space::Records, ("a".into(), "v".into())).unwrap();
        assert!(engine.decrypt(Space::Records, ("b".into(), value.clone())).is_err());
        assert!(engine.decrypt(Space::Leases, ("a".into(), value)).is_err());
        let mut batch = engine.batch();
        for space in Space::ALL {
            batch.put(space, b"a", b"v");
        }
        batch.commit().unwrap();
        drop(engine);
        let engine = open(dir.path(), 2);
        for space in Space::ALL {
            let first = engine.scan(space, Unbounded, Unbounded).next();
            assert!(matches!(first, Some(Err(StorageError::Damaged { .. }))), "{space:?}");
        }
    }
}
