//! Encrypts snapshot files and the objects of an archive in the age format.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use age::secrecy::ExposeSecret;
use age::stream::{StreamReader, StreamWriter};
use age::{Decryptor, Encryptor, IdentityFile};
use zeroize::Zeroizing;

use etcd_base::args::secret;
use etcd_base::files;
use etcd_base::types::signatures::FIPS;

const MAGIC: &[u8] = b"age-encryption.org/";
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const POST_QUANTUM_PREFIX: &str = "age1pq1";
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

/// The private keys to decrypt with.
#[derive(Clone, Default)]
pub struct Identities(Vec<Arc<Identity>>);

impl Identities {
    /// Reads files as `age-keygen` writes them.
    pub fn read(paths: &[PathBuf]) -> Result<Self, String> {
        let mut all = Vec::new();
        for path in paths {
            let keys = identities(path).map_err(|why| format!("identity file {path:?}: {why}"))?;
            all.extend(keys.into_iter().map(Arc::<Identity>::from));
        }
        Ok(Self(all))
    }

    /// Opens the age file `input`, which errors call `name`. Reading fails where it is damaged or
    /// cut off.
    pub fn decrypt<R: BufRead>(
        &self,
        name: &str,
        input: R,
    ) -> Result<StreamReader<R>, DecryptError> {
        let keys = self.0.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let opened = Decryptor::new_buffered(input).and_then(|file| file.decrypt(keys));
        let object = name.to_owned();
        opened.map_err(|error| match error {
            age::DecryptError::NoMatchingKeys if self.0.is_empty() => {
                DecryptError::NoIdentity { object }
            }
            age::DecryptError::NoMatchingKeys => DecryptError::WrongIdentity { object },
            age::DecryptError::Io(error) => DecryptError::damaged(name, &error),
            _ => DecryptError::Damaged { object, why: "its age header is invalid".to_owned() },
        })
    }
}

fn identities(path: &Path) -> Result<Vec<Box<Identity>>, String> {
    if FIPS {
        return Err(NOT_IN_FIPS.to_owned());
    }
    let file = files::open(path).map_err(|error| error.to_string())?;
    let mut file = io::BufReader::new(file);
    if file.fill_buf().is_ok_and(|start| start.starts_with(BYTE_ORDER_MARK)) {
        file.consume(BYTE_ORDER_MARK.len());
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
