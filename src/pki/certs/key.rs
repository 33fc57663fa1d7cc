//! Private keys for signing certificates and CSRs.

use std::fmt;
use std::path::Path;

use rcgen::{KeyPair, PKCS_RSA_SHA256, PublicKeyData, RsaKeySize, SignatureAlgorithm, SigningKey};
use rustls::pki_types::PrivatePkcs8KeyDer;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;
use zeroize::Zeroize;

use super::store::read_pem;
use super::{CertError, CertificateInfo};
use etcd_base::types::hash::sha1;
use etcd_base::types::hex::hex;
use etcd_base::types::keys;

/// A private key in PEM; hidden from `Debug` and zeroized on drop.
#[derive(Clone)]
pub struct Secret(pub(super) String);

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl Secret {
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Secret(..)")
    }
}

/// The kinds of keys that are generated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyType {
    /// ECDSA on P-256.
    #[default]
    Ecdsa,
    /// For clients that can use no other key, such as curl with NSS.
    Rsa(RsaKeySize),
}

impl KeyType {
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "ecdsa" => Some(Self::Ecdsa),
            "rsa" => Some(Self::Rsa(RsaKeySize::_2048)),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Ecdsa => "ecdsa",
            Self::Rsa(_) => "rsa",
        }
    }

    /// The type of a new key: the `requested` one, or else that of the certificate that it replaces.
    pub fn choose(requested: Option<Self>, replaced: Option<&CertificateInfo>) -> Self {
        let kept = replaced.map(|replaced| Self::succeeding(&replaced.spki)).unwrap_or_default();
        requested.filter(|requested| requested.name() != kept.name()).unwrap_or(kept)
    }

    /// Whether a `SubjectPublicKeyInfo` in DER holds an RSA key.
    pub(super) fn is_rsa(spki: &[u8]) -> bool {
        matches!(Self::succeeding(spki), Self::Rsa(_))
    }

    /// An RSA key is succeeded by one of its size, and any other key by one of the default type.
    fn succeeding(spki: &[u8]) -> Self {
        let Ok((_, info)) = SubjectPublicKeyInfo::from_der(spki) else { return Self::default() };
        let Ok(PublicKey::RSA(key)) = info.parsed() else { return Self::default() };
        Self::Rsa(match key.key_size() {
            ..=2048 => RsaKeySize::_2048,
            2049..=3072 => RsaKeySize::_3072,
            _ => RsaKeySize::_4096,
        })
    }
}

/// A signing key, hidden from `Debug`. Its PKCS#8 encoding is zeroized on drop.
pub struct Key(Box<KeyPair>);

impl Drop for Key {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.0.sign(message)
    }
}

impl Key {
    /// Generates an ECDSA P-256 key.
    pub fn generate() -> Result<Self, CertError> {
        Self::generate_as(KeyType::default())
    }

    /// An RSA key can take seconds.
    pub fn generate_as(key_type: KeyType) -> Result<Self, CertError> {
        let pair = match key_type {
            KeyType::Ecdsa => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
            KeyType::Rsa(size) => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, size),
        };
        let to_error = |source| CertError::Generate { subject: "a key".to_owned(), source };
        pair.map(Box::new).map(Self).map_err(to_error)
    }

    /// Whether this key is what `requested` names; any key is if nothing is requested.
    pub fn satisfies(&self, requested: Option<KeyType>) -> bool {
        let own = KeyType::succeeding(&self.subject_public_key_info());
        requested.is_none_or(|requested| requested.name() == own.name())
    }

    /// Reads a PEM key file; `None` if the file does not exist.
    pub fn read(path: &Path) -> Result<Option<Self>, CertError> {
        let Some(text) = read_pem(path)? else { return Ok(None) };
        Self::from_pem(&path.display().to_string(), &text).map(Some)
    }

    /// Parses a PEM key (ECDSA, Ed25519 or RSA); `what` names the file in errors.
    pub fn from_pem(what: &str, text: &str) -> Result<Self, CertError> {
        let to_error = |detail: String| CertError::Content { what: what.to_owned(), detail };
        let pkcs8 = keys::from_pem(text).map_err(|error| to_error(error.to_string()))?;
        let pair = KeyPair::try_from(&PrivatePkcs8KeyDer::from(pkcs8.as_slice()));
        pair.map(Box::new).map(Self).map_err(|error| to_error(error.to_string()))
    }

    pub fn secret(&self) -> Secret {
        Secret(self.0.serialize_pem())
    }

    /// Eight hex digits of the key's hash, to make CA names unique. With equal names, a wrong CA
    /// would be reported as a bad signature.
    pub(super) fn mark(&self) -> String {
        sha1(self.public()).first_chunk::<4>().map(|start| hex(start)).unwrap_or_default()
    }

    /// Signs `message` with the algorithm that this key uses for certificates.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, CertError> {
        let to_error = |source| CertError::Generate { subject: "a signature".to_owned(), source };
        SigningKey::sign(self, message).map_err(to_error)
    }

    /// The public key as in a certificate's `subjectPublicKey`.
    pub fn public(&self) -> &[u8] {
        self.der_bytes()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Key(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_private_keys() {
        let key = Key::generate().unwrap();
        let secret = key.secret();
        assert!(secret.expose().contains("PRIVATE KEY"));
        let new = crate::certs::New::private(Path::new("/k"), secret.expose(), None);
        assert_eq!(format!("{key:?} {secret:?} {new:?}"), "Key(..) Secret(..) New(/k, 600)");
    }

    #[test]
    fn a_p521_key_signs_a_ca_a_csr_and_a_leaf() {
        use crate::certs::{Ca, CertificateInfo, Leaf, Purpose, Request, Validity};
        let generate = || {
            let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
            Key::from_pem("", &pair.serialize_pem()).unwrap()
        };
        let day = std::time::Duration::from_secs(86_400);
        let key = generate();
        let validity = Validity::starting(20_000 * day, day);
        let common_name = "app".to_owned();
        let hosts = Vec::new();
        let leaf = Leaf { common_name, hosts, purpose: Purpose::Client, validity };
        let request = Request::read("", &Request::make(&leaf, &key).unwrap()).unwrap();
        let ca = Ca::root("root", validity, generate()).unwrap();
        let (certificate, _) = ca.sign_request(&leaf, &request).unwrap();
        let info = CertificateInfo::from_pem("", &certificate).unwrap().remove(0);
        assert_eq!(info.spki, key.subject_public_key_info());
    }
}
