//! Private keys for signing certificates and CSRs.

use std::fmt;
use std::path::Path;

use rcgen::{KeyPair, PublicKeyData, SignatureAlgorithm, SigningKey};
use rustls::pki_types::PrivatePkcs8KeyDer;
use zeroize::Zeroize;

use super::CertError;
use super::store::read;
use crate::types::hash::sha1;
use crate::types::hex::hex;
use crate::types::{keys, pem};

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
        let to_error = |source| CertError::Generate { subject: "a key".to_owned(), source };
        KeyPair::generate().map(Box::new).map(Self).map_err(to_error)
    }

    /// Reads a PEM key file; `None` if the file does not exist.
    pub fn read(path: &Path) -> Result<Option<Self>, CertError> {
        let Some(text) = read(path)?.map(Secret) else { return Ok(None) };
        Self::from_pem(&path.display().to_string(), text.expose()).map(Some)
    }

    /// Parses a PEM key (ECDSA, Ed25519 or RSA); `what` names the file in errors.
    pub fn from_pem(what: &str, text: &str) -> Result<Self, CertError> {
        let read = pem::private_key(text.as_bytes()).ok().flatten().and_then(|mut key| {
            let pkcs8 = keys::to_pkcs8(&key);
            key.zeroize();
            KeyPair::try_from(&PrivatePkcs8KeyDer::from(pkcs8.as_slice())).ok().map(Box::new)
        });
        read.map(Self).ok_or_else(|| CertError::Content {
            what: what.to_owned(),
            detail: "it holds no private key of a supported kind: ECDSA (P-256, P-384, P-521), \
                Ed25519 or RSA, in PEM, without a passphrase"
                .to_owned(),
        })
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
