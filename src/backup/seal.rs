//! Seals backups: zstd with a checksum, then the age format if there are public keys. The programs
//! `age` and `zstd` undo both.

use std::fs::File;
use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use age::secrecy::ExposeSecret;
use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor, IdentityFile};
use zeroize::Zeroizing;

use super::archive::ArchiveError;
use crate::types::signatures::FIPS;

/// The fastest of zstd's regular levels: the agent may share its cores with a member.
const LEVEL: i32 = 1;
const MAGIC: &[u8] = b"age-encryption.org/";
const POST_QUANTUM_PREFIX: &str = "age1pq1";
const NOT_IN_FIPS: &str = "this is a FIPS build, and the algorithms of age are not approved: let \
                           the storage encrypt backups";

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
            return Err("either all keys are post-quantum (age1pq1...), or none".to_owned());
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
    if text.to_ascii_uppercase().contains("AGE-SECRET-KEY-") {
        return Err("that is a private key: give its public key, which begins with age1".to_owned());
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
    ) -> Result<StreamReader<R>, ArchiveError> {
        let keys = self.0.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let opened = Decryptor::new_buffered(input).and_then(|file| file.decrypt(keys));
        let object = name.to_owned();
        opened.map_err(|error| match error {
            DecryptError::NoMatchingKeys if self.0.is_empty() => {
                ArchiveError::NoIdentity { object }
            }
            DecryptError::NoMatchingKeys => ArchiveError::WrongIdentity { object },
            DecryptError::Io(error) => damaged(name, &error),
            _ => ArchiveError::Damaged { object, why: "its age header is invalid".to_owned() },
        })
    }
}

fn identities(path: &Path) -> Result<Vec<Box<Identity>>, String> {
    if FIPS {
        return Err(NOT_IN_FIPS.to_owned());
    }
    let file = File::open(path).map_err(|error| error.to_string())?;
    let parsed = IdentityFile::from_buffer(io::BufReader::new(file));
    let keys = parsed.map_err(|error| error.to_string())?.into_identities();
    let keys = keys.map_err(|error| error.to_string())?;
    if keys.is_empty() {
        return Err("it has no line that begins with AGE-SECRET-KEY-".to_owned());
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

pub fn seal(plain: &[u8], recipients: &Recipients) -> io::Result<Vec<u8>> {
    seal_into(plain, plain.len() as u64, Vec::new(), recipients)
}

/// Seals `plain`, which has `length` bytes, and returns `output`.
pub(super) fn seal_into<W: Write>(
    mut plain: impl Read,
    length: u64,
    output: W,
    recipients: &Recipients,
) -> io::Result<W> {
    let mut encoder = zstd::Encoder::new(recipients.encrypt(output)?, LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(length))?;
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish()?.finish()
}

/// Undoes [`seal`]. The object is encrypted if its `name` ends in `.age`.
pub fn unseal(name: &str, sealed: &[u8], identities: &Identities) -> Result<Vec<u8>, ArchiveError> {
    let mut plain = Vec::new();
    unsealing(name, sealed, identities)?
        .read_to_end(&mut plain)
        .map_err(|error| damaged(name, &error))?;
    Ok(plain)
}

/// A reader that undoes [`seal_into`]. The checksum is compared only at the end.
pub(super) fn unsealing<'a>(
    name: &str,
    sealed: impl BufRead + 'a,
    identities: &Identities,
) -> Result<Box<dyn Read + 'a>, ArchiveError> {
    let compressed: Box<dyn Read + 'a> = if name.ends_with(".age") {
        Box::new(identities.decrypt(name, sealed)?)
    } else {
        Box::new(sealed)
    };
    let decoder = zstd::Decoder::new(compressed);
    Ok(Box::new(decoder.map_err(|source| ArchiveError::Io { what: "decompress", source })?))
}

/// The error for a failed read from [`unsealing`] or [`Identities::decrypt`].
pub(super) fn damaged(name: &str, error: &io::Error) -> ArchiveError {
    let why = match error.kind() {
        io::ErrorKind::UnexpectedEof => "it is cut off".to_owned(),
        _ => error.to_string(),
    };
    ArchiveError::Damaged { object: name.to_owned(), why }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::backup) fn keys(is_post_quantum: bool) -> (Recipients, Identities) {
        let pair = generate(is_post_quantum).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), pair.identity.as_bytes()).unwrap();
        let identities = Identities::read(&[file.path().to_owned()]).unwrap();
        (Recipients::parse(&[pair.recipient]).unwrap(), identities)
    }

    #[test]
    fn every_recipient_unseals_and_a_wrong_key_is_not_damage() {
        for is_post_quantum in [false, true] {
            let [(one, first), (two, second), (_, other)] = [is_post_quantum; 3].map(keys);
            let both = Recipients::parse(&[one.text(), two.text()]).unwrap();
            let sealed = seal(b"secret", &both).unwrap();
            assert!(is_encrypted(&sealed) && !sealed.windows(6).any(|bytes| bytes == b"secret"));
            let open = |identities| unseal("a.zst.age", &sealed, identities);
            assert_eq!(open(&first).unwrap(), b"secret");
            assert_eq!(open(&second).unwrap(), b"secret");
            assert!(matches!(open(&other), Err(ArchiveError::WrongIdentity { .. })));
            let without = unseal("a.zst.age", &sealed, &Identities::default());
            assert!(matches!(without, Err(ArchiveError::NoIdentity { .. })));
        }
    }

    #[test]
    fn no_cut_and_no_changed_byte_gives_other_contents() {
        let plain = b"some keys and their values, some keys and their values".repeat(3);
        let (recipients, identities) = keys(false);
        for (name, recipients) in [("a.zst", Recipients::default()), ("a.zst.age", recipients)] {
            let sealed = seal(&plain, &recipients).unwrap();
            assert_eq!(unseal(name, &sealed, &identities).unwrap(), plain);
            for at in 0..sealed.len() {
                let cut = unseal(name, &sealed[..at], &identities);
                assert!(matches!(cut, Err(ArchiveError::Damaged { .. })), "{name} cut at {at}");
                let mut changed = sealed.clone();
                changed[at] ^= 1;
                let read = unseal(name, &changed, &identities);
                assert!(read.ok().is_none_or(|read| read == plain), "{name} changed at {at}");
            }
        }
    }

    #[test]
    fn the_text_of_recipients_ignores_order_and_repetition() {
        let [a, b] = [false; 2].map(|kind| keys(kind).0.text());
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
        assert!(refusal(&[pair.recipient.clone(), keys(true).0.text()]).contains("post-quantum"));

        let file = tempfile::NamedTempFile::new().unwrap();
        let cut = &secret[..secret.len() - 1];
        for (text, expected) in [("", "no line"), (&pair.recipient, "line 1"), (cut, "line 1")] {
            std::fs::write(file.path(), text).unwrap();
            let error = Identities::read(&[file.path().to_owned()]).err().unwrap();
            assert!(error.contains(expected) && !error.contains(cut), "{error}");
        }
    }
}
