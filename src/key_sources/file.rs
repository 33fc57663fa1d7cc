//! A master key in a file: 32 random bytes in base64, on one line.

use std::fmt;
use std::io::{self, Read};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use etcd_base::files::{self, FileText, create_private};
use etcd_config::KeySource;
use etcd_storage::encryption::{Cipher, KEY_BYTES, KeyError, MasterKey, WrappedKey};

/// Bytes that are read of a key file, which may be a device without an end.
const MAX_FILE_BYTES: u64 = 1024;
/// The associated data of a wrapped data key.
const CONTEXT: &[u8] = b"etcd data key";

pub(super) struct FileKey {
    cipher: Cipher,
    name: String,
}

impl FileKey {
    /// Reads the file of `source`. No error repeats what it holds.
    pub(super) fn read(path: &Path, source: &KeySource) -> Result<Self, String> {
        let read = files::open(path).and_then(|file| FileText::read(file.take(MAX_FILE_BYTES)));
        let text = read.map_err(|error| {
            let advice = match (error.kind(), source) {
                (io::ErrorKind::PermissionDenied, _) => {
                    "make this process's user the owner of the key file"
                }
                (_, KeySource::Credential(_)) => {
                    "check that the credential name matches \
                    LoadCredential= in the systemd unit"
                }
                _ => {
                    "put the key file there; only for data that is not encrypted yet, `etcdutl \
                     encryption keygen FILE` creates a new key"
                }
            };
            format!("cannot read the master key ({error}): {advice}")
        })?;
        let key = STANDARD.decode(text.lossy().trim()).map(Zeroizing::new).ok();
        let key = key.filter(|key| key.len() == KEY_BYTES).ok_or_else(|| {
            format!(
                "the file is not a master key: expected {KEY_BYTES} bytes in base64, as `etcdutl \
                 encryption keygen FILE` writes them"
            )
        })?;
        let cipher = Cipher::new(&key).map_err(|error| error.to_string())?;
        Ok(Self { cipher, name: source.to_string() })
    }

    pub(super) fn random() -> Result<Self, KeyError> {
        let (cipher, _) = Cipher::generate().map_err(|error| KeyError(error.to_string()))?;
        Ok(Self { cipher, name: "a temporary key".to_owned() })
    }
}

impl fmt::Display for FileKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.name)
    }
}

impl MasterKey for FileKey {
    fn id(&self) -> Result<String, KeyError> {
        Ok(id_of(&self.cipher))
    }

    fn wrap(&self, data_key: &[u8]) -> Result<WrappedKey, KeyError> {
        let bytes = self.cipher.encrypt(CONTEXT, data_key);
        let bytes = bytes.map_err(|error| KeyError(format!("master key {self}: {error}")))?;
        Ok(WrappedKey { master_id: id_of(&self.cipher), bytes })
    }

    fn unwrap_key(&self, wrapped: &WrappedKey) -> Result<Option<Zeroizing<Vec<u8>>>, KeyError> {
        Ok(self.cipher.decrypt(CONTEXT, &wrapped.bytes).ok().map(Zeroizing::new))
    }
}

fn id_of(cipher: &Cipher) -> String {
    format!("{:016x}", cipher.id())
}

/// Writes a new master key durably to `path`, which must not exist. Returns the key's ID.
pub fn create_key_file(path: &Path) -> io::Result<String> {
    let (cipher, key) = Cipher::generate().map_err(io::Error::other)?;
    let text = Zeroizing::new(STANDARD.encode(&*key));
    create_private(path, Zeroizing::new([text.as_str(), "\n"].concat()).as_bytes())?;
    Ok(id_of(&cipher))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_may_have_what_editors_add() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let id = create_key_file(&path).unwrap();
        let key = std::fs::read_to_string(&path).unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            FileKey::read(&path, &KeySource::File(path.clone())).map(|key| id_of(&key.cipher))
        };
        let saved = format!("\u{feff}{}\r\n", key.trim());
        for bytes in [saved.encode_utf16().flat_map(u16::to_le_bytes).collect(), saved.into_bytes()]
        {
            assert_eq!(read(&bytes).as_ref(), Ok(&id));
        }
        assert!(read(b"\xff\xfea\0").unwrap_err().contains("not a master key"));
    }
}
