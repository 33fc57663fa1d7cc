//! Encrypts snapshot files and the objects of an archive in the age format.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::io::{self, BufRead, Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use age::secrecy::ExposeSecret;
use age::stream::{StreamReader, StreamWriter};
use age::{Decryptor, Encryptor, IdentityFile};
use age_core::format::{FileKey, Stanza};
use zeroize::Zeroizing;

use crate::at_rest::BackupKey;
use crate::backup_key::SealedKey;
use etcd_base::args::secret;
use etcd_base::files::{self, FileText};
use etcd_base::types::signatures::FIPS;
use etcd_storage::encryption::MasterKeys;

const MAGIC: &[u8] = b"age-encryption.org/";
/// Bytes that are read of an identity file, which may be a snapshot that is named by mistake.
const MAX_IDENTITY_FILE_BYTES: u64 = 16 << 20;
const POST_QUANTUM_PREFIX: &str = "age1pq1";
/// The type of the header stanza whose body is a [`SealedKey`]. Other readers of age skip it.
const SEALED_KEY_TAG: &str = "etcd-backup-key";
const NOT_IN_FIPS: &str = "this is a FIPS build, and age encryption is not FIPS-approved: use the \
                           object store's own encryption for backups";

type Recipient = dyn age::Recipient + Send + Sync;
type Identity = dyn age::Identity + Send + Sync;

/// The public keys to encrypt to. Without any, nothing is encrypted.
#[derive(Clone, Default)]
pub struct Recipients {
    keys: Vec<Arc<Recipient>>,
    text: String,
}

impl Recipients {
    pub fn parse(texts: &[String]) -> Result<Self, String> {
        let mut texts: Vec<&str> = texts.iter().map(|text| text.trim()).collect();
        texts.sort_unstable();
        texts.dedup();
        let keys = texts.iter().map(|text| recipient(text)).collect::<Result<Vec<_>, _>>()?;
        let post_quantum = texts.iter().filter(|text| text.starts_with(POST_QUANTUM_PREFIX));
        if ![0, texts.len()].contains(&post_quantum.count()) {
            return Err(
                "post-quantum age keys (age1pq1...) and classic age keys cannot be mixed; use \
                 only one kind"
                    .to_owned(),
            );
        }
        Ok(Self { keys, text: texts.join(",") })
    }

    /// Encrypts to a member's backup key, and puts the sealed key into each file.
    pub fn of_member(key: &BackupKey) -> Result<Self, String> {
        let mut recipients = Self::parse(std::slice::from_ref(&key.recipient))?;
        recipients.keys.push(Arc::new(CarriedKey(key.sealed.clone())));
        Ok(recipients)
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The keys, sorted and separated by commas.
    pub fn text(&self) -> String {
        self.text.clone()
    }

    /// Wraps `output` in the age format, or passes bytes through if there are no keys.
    pub fn encrypt<W: Write>(&self, output: W) -> io::Result<Encrypting<W>> {
        if self.is_empty() {
            return Ok(Encrypting::Plain(output));
        }
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn age::Recipient);
        let encryptor = Encryptor::with_recipients(keys).map_err(io::Error::other)?;
        Ok(Encrypting::Age(Box::new(encryptor.wrap_output(output)?)))
    }
}

#[expect(deprecated, reason = "most age keys are X25519, and age before 1.3 reads no others")]
fn recipient(text: &str) -> Result<Arc<Recipient>, String> {
    if FIPS {
        return Err(NOT_IN_FIPS.to_owned());
    }
    if text.to_ascii_uppercase().contains("AGE-SECRET-KEY-") || secret::is_key(Path::new(""), text)
    {
        return Err(
            "the value is a private key: specify its public key, which begins with age1".to_owned()
        );
    }
    let key = if text.starts_with(POST_QUANTUM_PREFIX) {
        text.parse::<age::pq::Recipient>().map(|key| Arc::new(key) as Arc<Recipient>)
    } else {
        text.parse::<age::x25519::Recipient>().map(|key| Arc::new(key) as Arc<Recipient>)
    };
    key.map_err(|why| {
        let start: String = text.chars().take(70).collect();
        format!(
            "{start:?} is not an age public key ({why}): `etcdctl archive keygen FILE` prints one"
        )
    })
}

/// Writes a sealed key into the header.
struct CarriedKey(String);

impl age::Recipient for CarriedKey {
    fn wrap_file_key(
        &self,
        _: &FileKey,
    ) -> Result<(Vec<Stanza>, HashSet<String>), age::EncryptError> {
        let body = self.0.clone().into_bytes();
        let stanza = Stanza { tag: SEALED_KEY_TAG.to_owned(), args: Vec::new(), body };
        Ok((vec![stanza], HashSet::new()))
    }
}

/// Collects the sealed key from a header, and decrypts nothing.
#[derive(Default)]
struct KeyCollector(OnceCell<SealedKey>);

impl age::Identity for KeyCollector {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, age::DecryptError>> {
        if stanza.tag == SEALED_KEY_TAG {
            let sealed = SealedKey::parse(str::from_utf8(&stanza.body).ok()?)?;
            self.0.get_or_init(|| sealed);
        }
        None
    }
}

/// The sealed key that the age file `input` carries, if any.
pub(crate) fn carried_key(input: impl BufRead) -> Option<SealedKey> {
    let collector = KeyCollector::default();
    let keys = std::iter::once(&collector as &dyn age::Identity);
    // This always fails, after the collector has seen the whole header.
    drop(Decryptor::new_buffered(input).ok()?.decrypt(keys));
    collector.0.into_inner()
}

/// A writer whose output is incomplete until [`Encrypting::finish`].
pub enum Encrypting<W> {
    Plain(W),
    Age(Box<StreamWriter<W>>),
}

impl<W: Write> Encrypting<W> {
    pub fn finish(self) -> io::Result<W> {
        match self {
            Self::Plain(output) => Ok(output),
            Self::Age(output) => output.finish(),
        }
    }
}

impl<W: Write> Write for Encrypting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(output) => output.write(bytes),
            Self::Age(output) => output.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(output) => output.flush(),
            Self::Age(output) => output.flush(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DecryptError {
    #[error("{object} is encrypted: specify the private key file with --identity")]
    NoIdentity { object: String },
    #[error(
        "{object} is encrypted to a key that is not in --identity: specify the matching private \
         key"
    )]
    WrongIdentity { object: String },
    #[error(
        "{object} is encrypted, and no given key opens it: specify the master key with \
         --encryption-key or --encryption-old-keys. It is {masters}. A newer master key \
         also opens an archive. It opens a snapshot if a later snapshot, made with the newer key, \
         is in the same directory. A backup that was made with --encrypt-to needs --identity instead"
    )]
    NoMasterKey { object: String, masters: String },
    #[error("{object} is damaged: {why}")]
    Damaged { object: String, why: String },
}

impl DecryptError {
    /// The error for a failed read of the contents of the object `name`.
    pub fn damaged(name: &str, error: &io::Error) -> Self {
        let why = match error.kind() {
            io::ErrorKind::UnexpectedEof => "it is cut off".to_owned(),
            _ => error.to_string(),
        };
        Self::Damaged { object: name.to_owned(), why }
    }
}

/// The keys to decrypt with.
#[derive(Clone, Default)]
pub struct Identities {
    keys: Vec<Arc<Identity>>,
    /// These open the sealed keys that backups carry.
    masters: MasterKeys,
    /// For the error message: the master keys that sealed keys need, and that were not given.
    missing: Vec<String>,
}

impl Identities {
    /// Reads files as `age-keygen` writes them.
    pub fn read(paths: &[PathBuf]) -> Result<Self, String> {
        let mut all = Self::default();
        for path in paths {
            let keys = identities(path).map_err(|why| format!("identity file {path:?}: {why}"))?;
            all.keys.extend(keys.into_iter().map(Arc::<Identity>::from));
        }
        Ok(all)
    }

    #[must_use]
    pub fn with_master_keys(self, masters: MasterKeys) -> Self {
        Self { masters, ..self }
    }

    /// Adds the private keys in `sealed`, and returns whether a master key has opened it. May block.
    pub fn unseal(&mut self, sealed: &SealedKey) -> bool {
        let why = match sealed.open(self.masters.all()) {
            Ok(Some(file)) => {
                let keys = parse_identities(file.as_bytes()).unwrap_or_default();
                self.keys.extend(keys.into_iter().map(Arc::<Identity>::from));
                return true;
            }
            Ok(None) => String::new(),
            Err(error) => format!(" ({error})"),
        };
        let master = format!("the key with the ID {}{why}", sealed.master_id().escape_debug());
        if !self.missing.contains(&master) {
            self.missing.push(master);
        }
        false
    }

    /// Opens the age file `input`, which errors call `name`. Reading fails where it is damaged or
    /// cut off.
    pub fn decrypt<R: BufRead>(
        &self,
        name: &str,
        input: R,
    ) -> Result<StreamReader<R>, DecryptError> {
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let opened = Decryptor::new_buffered(input).and_then(|file| file.decrypt(keys));
        let object = name.to_owned();
        opened.map_err(|error| match error {
            age::DecryptError::NoMatchingKeys if !self.missing.is_empty() => {
                DecryptError::NoMasterKey { object, masters: self.missing.join(", or ") }
            }
            age::DecryptError::NoMatchingKeys if self.keys.is_empty() => {
                DecryptError::NoIdentity { object }
            }
            age::DecryptError::NoMatchingKeys => DecryptError::WrongIdentity { object },
            age::DecryptError::Io(error) => DecryptError::damaged(name, &error),
            _ => DecryptError::Damaged { object, why: "its age header is invalid".to_owned() },
        })
    }
}

fn identities(path: &Path) -> Result<Vec<Box<Identity>>, String> {
    let text =
        files::open(path).and_then(|file| FileText::read(file.take(MAX_IDENTITY_FILE_BYTES)));
    parse_identities(text.map_err(|error| error.to_string())?.lossy().as_bytes())
}

fn parse_identities(file: impl BufRead) -> Result<Vec<Box<Identity>>, String> {
    if FIPS {
        return Err(NOT_IN_FIPS.to_owned());
    }
    let parsed = IdentityFile::from_buffer(file);
    let keys = parsed.map_err(|error| error.to_string())?.into_identities();
    let keys = keys.map_err(|error| error.to_string())?;
    if keys.is_empty() {
        return Err("the file has no line that begins with AGE-SECRET-KEY-".to_owned());
    }
    Ok(keys)
}

/// Whether a file that begins with these bytes is in the age format.
pub fn is_encrypted(start: &[u8]) -> bool {
    start.starts_with(MAGIC)
}

/// A new key pair.
pub struct KeyPair {
    /// The contents of its identity file.
    pub identity: Zeroizing<String>,
    pub recipient: String,
}

#[expect(deprecated, reason = "most age keys are X25519, and age before 1.3 reads no others")]
pub fn generate(is_post_quantum: bool) -> Result<KeyPair, String> {
    if FIPS {
        return Err(NOT_IN_FIPS.to_owned());
    }
    let (secret, recipient) = if is_post_quantum {
        let key = age::pq::Identity::generate();
        (key.to_string(), key.to_public().to_string())
    } else {
        let key = age::x25519::Identity::generate();
        (key.to_string(), key.to_public().to_string())
    };
    let identity = ["# public key: ", &recipient, "\n", secret.expose_secret(), "\n"].concat();
    Ok(KeyPair { identity: Zeroizing::new(identity), recipient })
}

/// The public key of the private key on the first line of `identities`.
pub(crate) fn recipient_of(identities: &str) -> Option<String> {
    let key = identities.lines().next()?.parse::<age::x25519::Identity>().ok()?;
    Some(key.to_public().to_string())
}

/// A new key pair for a test.
#[cfg(any(test, feature = "testing"))]
#[expect(clippy::unwrap_used, reason = "a panic fails the test")]
pub fn test_keys(is_post_quantum: bool) -> (Recipients, Identities) {
    let pair = generate(is_post_quantum).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), pair.identity.as_bytes()).unwrap();
    let identities = Identities::read(&[file.path().to_owned()]).unwrap();
    (Recipients::parse(&[pair.recipient]).unwrap(), identities)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_recipients_ignores_order_and_repetition() {
        let [a, b] = [false; 2].map(|kind| test_keys(kind).0.text());
        let text = |keys: &[String]| Recipients::parse(keys).unwrap().text();
        assert_eq!(text(&[a.clone(), b.clone(), a.clone()]), text(&[b, a]));
    }

    #[test]
    fn an_identity_file_is_read_in_every_saved_form() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (form, bytes) in files::saved_forms(&generate(false).unwrap().identity) {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(identities(file.path()).map(|keys| keys.len()), Ok(1), "{form}");
        }
    }

    #[test]
    fn bad_keys_are_refused_without_showing_a_secret() {
        let pair = generate(false).unwrap();
        let secret = pair.identity.lines().last().unwrap();
        let refusal = |keys: &[String]| Recipients::parse(keys).err().unwrap();
        let error = refusal(&[secret.to_owned()]);
        assert!(error.contains("private key") && !error.contains(secret), "{error}");
        assert!(refusal(&["age1\x1b".to_owned()]).starts_with("\"age1\\u{1b}\" is not an age"));
        assert!(
            refusal(&[pair.recipient.clone(), test_keys(true).0.text()]).contains("post-quantum")
        );

        let file = tempfile::NamedTempFile::new().unwrap();
        let cut = &secret[..secret.len() - 1];
        for (text, expected) in [("", "no line"), (&pair.recipient, "line 1"), (cut, "line 1")] {
            std::fs::write(file.path(), text).unwrap();
            let error = Identities::read(&[file.path().to_owned()]).err().unwrap();
            assert!(error.contains(expected) && !error.contains(cut), "{error}");
        }
    }
}
