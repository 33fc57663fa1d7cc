//! Loads the JWT keys and checks them against the signing method and each other.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use rcgen::{KeyPair, PublicKeyData, SignatureAlgorithm};
use rustls::pki_types::PrivatePkcs8KeyDer;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use zeroize::Zeroizing;

use super::Claims;
use etcd_base::files::{self, FileText, loose_mode};
use etcd_base::types::jwt_settings::Jwt;
use etcd_base::types::keys::{self, PrivateKeyError};
use etcd_base::types::pem::{Block, PemError};
use etcd_base::types::{der, pem};

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("auth: invalid auth options: {what} {}: {error}", path.display())]
    Read { what: &'static str, path: PathBuf, error: std::io::Error },
    #[error("auth: invalid auth options: {what} {}: expected {expected}, got {got}", path.display())]
    Content { what: &'static str, path: PathBuf, expected: String, got: String },
    #[error("auth: invalid auth options: private key {}: {error}", path.display())]
    Unusable { path: PathBuf, error: PrivateKeyError },
    /// All users of the machine can read or write the private key file.
    #[error(
        "auth: invalid auth options: private key {}: mode {mode:04o} lets every user of this \
         machine access it; expected 0600 or 0640: {}, or set \
         --allow-loose-modes=true if the mode cannot be changed",
        path.display(), etcd_base::files::Account::of_server().chmod_instruction(path)
    )]
    Loose { path: PathBuf, mode: u32 },
    #[error(
        "auth: invalid auth options: public key {} and private key {} do not belong together",
        public.display(), private.display()
    )]
    Mismatch { public: PathBuf, private: PathBuf },
}

/// JWT signing and verification keys that have been checked to suit the signing method.
pub(super) struct Keys {
    pub(super) algorithm: Algorithm,
    /// The JWT signing key; `None` if this member only verifies tokens.
    pub(super) signer: Option<EncodingKey>,
    pub(super) verifier: DecodingKey,
}

/// The kind of key that a signing method needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Secret,
    Rsa,
    P256,
    P384,
    Ed25519,
}

impl Kind {
    fn of(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => Self::Secret,
            Algorithm::ES256 => Self::P256,
            Algorithm::ES384 => Self::P384,
            Algorithm::EdDSA => Self::Ed25519,
            // All other JWT signing methods use RSA keys: RS256 to RS512 and PS256 to PS512.
            _ => Self::Rsa,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Secret => "a secret",
            Self::Rsa => "an RSA key",
            Self::P256 => "an ECDSA key of the curve P-256",
            Self::P384 => "an ECDSA key of the curve P-384",
            Self::Ed25519 => "an Ed25519 key",
        }
    }

    fn family(self) -> &'static SignatureAlgorithm {
        match self {
            Self::Secret | Self::Rsa => &rcgen::PKCS_RSA_SHA256,
            Self::P256 => &rcgen::PKCS_ECDSA_P256_SHA256,
            Self::P384 => &rcgen::PKCS_ECDSA_P384_SHA384,
            Self::Ed25519 => &rcgen::PKCS_ED25519,
        }
    }

    /// Builds a verification key from a `subjectPublicKey`, or from the HMAC secret.
    fn verifier(self, public: &[u8]) -> Option<DecodingKey> {
        Some(match self {
            Self::Secret => DecodingKey::from_secret(public).ok()?,
            Self::Rsa => DecodingKey::from_rsa_der(public),
            Self::P256 | Self::P384 => DecodingKey::from_ec_der(public),
            Self::Ed25519 => DecodingKey::from_ed_der(public),
        })
    }
}

impl Keys {
    /// Reads the key files and checks that the private key can sign.
    pub(super) fn load(options: &Jwt, loose: bool) -> Result<Self, KeyError> {
        // The configuration has already validated the name of the JWT signing method.
        let algorithm = Algorithm::from_str(&options.method).unwrap_or(Algorithm::RS256);
        let kind = Kind::of(algorithm);
        let private = options.private_key.as_deref().map(|path| private(path, kind, loose));
        let private = private.transpose()?;
        let path = options.private_key.as_deref().unwrap_or(Path::new(""));
        let empty = || wrong_key("private key", path, kind, "nothing");
        if kind == Kind::Secret {
            let private = private.ok_or_else(empty)?;
            let verifier = kind.verifier(&private.secret).ok_or_else(empty)?;
            return Ok(Self { algorithm, signer: private.signer(kind), verifier });
        }
        let public = options.public_key.as_deref().map(|path| public(path, kind));
        let public = public.transpose()?;
        let bits = match (&public, &private) {
            (Some(public), Some(private)) if *public != private.public => {
                return Err(KeyError::Mismatch {
                    public: options.public_key.clone().unwrap_or_default(),
                    private: options.private_key.clone().unwrap_or_default(),
                });
            }
            (Some(public), _) => public,
            (None, Some(private)) => &private.public,
            (None, None) => &Vec::new(),
        };
        let verifier = kind.verifier(bits).ok_or_else(empty)?;
        let signer = private.and_then(|private| private.signer(kind));
        let keys = Self { algorithm, signer, verifier };
        match (&options.private_key, keys.works()) {
            (Some(path), false) => {
                Err(wrong_key("private key", path, kind, "a key that cannot sign"))
            }
            _ => Ok(keys),
        }
    }

    /// Verifies a token's signature and returns its claims. The caller checks `exp` and `nbf`;
    /// `aud`, `iss` and `sub` are ignored, as in etcd.
    pub(super) fn claims(&self, token: &str) -> Option<Claims> {
        let mut rules = Validation::new(self.algorithm);
        rules.validate_exp = false;
        rules.validate_aud = false;
        rules.required_spec_claims.clear();
        Some(decode::<Claims>(token, &self.verifier, &rules).ok()?.claims)
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn secret(secret: &[u8]) -> Option<Self> {
        Some(Self {
            algorithm: Algorithm::HS256,
            signer: EncodingKey::from_secret(secret).ok(),
            verifier: DecodingKey::from_secret(secret).ok()?,
        })
    }

    /// Whether a test token signed with these keys verifies.
    fn works(&self) -> bool {
        let Some(signer) = &self.signer else { return true };
        let claims = Claims {
            username: String::new(),
            revision: 0.into(),
            exp: None,
            nbf: None,
            etcd_epoch: None,
        };
        encode(&Header::new(self.algorithm), &claims, signer)
            .is_ok_and(|token| self.claims(&token).is_some())
    }
}

/// A private key and its `subjectPublicKey`.
struct Private {
    /// The HMAC secret, or the key in PKCS#8.
    secret: Zeroizing<Vec<u8>>,
    public: Vec<u8>,
}

impl Private {
    fn signer(&self, kind: Kind) -> Option<EncodingKey> {
        Some(match kind {
            Kind::Secret => EncodingKey::from_secret(&self.secret).ok()?,
            // jsonwebtoken wants RSA keys in PKCS#1, without the PKCS#8 wrapper.
            Kind::Rsa => {
                EncodingKey::from_rsa_der(der::inner_key(&self.secret).unwrap_or_default())
            }
            Kind::P256 | Kind::P384 => EncodingKey::from_ec_der(&self.secret),
            Kind::Ed25519 => EncodingKey::from_ed_der(&self.secret),
        })
    }
}

fn private(path: &Path, kind: Kind, loose: bool) -> Result<Private, KeyError> {
    let text = read("private key", path)?;
    if let Some(mode) = loose_mode(path) {
        if !loose {
            return Err(KeyError::Loose { path: path.to_owned(), mode });
        }
        tracing::warn!(
            "private key {} has mode {mode:04o}: every user of this machine can access it; use \
             mode 0600",
            path.display()
        );
    }
    private_in(text, path, kind)
}

/// Parses the contents of a private key file; `path` is only for error messages.
fn private_in(text: Zeroizing<Vec<u8>>, path: &Path, kind: Kind) -> Result<Private, KeyError> {
    const WHAT: &str = "private key";
    // An HMAC secret is bytes, which other holders of the file use unchanged.
    if kind == Kind::Secret {
        if text.is_empty() {
            return Err(wrong_key(WHAT, path, kind, "an empty file"));
        }
        return Ok(Private { secret: text, public: Vec::new() });
    }
    let secret = keys::from_pem(&FileText::decode(&text).lossy()).map_err(|error| match error {
        PrivateKeyError::Missing | PrivateKeyError::Pem(PemError::Truncated) => {
            wrong_key(WHAT, path, kind, "a file without a complete PEM private key")
        }
        error => KeyError::Unusable { path: path.to_owned(), error },
    })?;
    let pkcs8 = PrivatePkcs8KeyDer::from(secret.as_slice());
    let pair = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8, kind.family())
        .map_err(|_| wrong_key(WHAT, path, kind, "another kind of key"))?;
    let public = pair.der_bytes().to_vec();
    Ok(Private { secret, public })
}

fn public(path: &Path, kind: Kind) -> Result<Vec<u8>, KeyError> {
    public_in(&read("public key", path)?, path, kind)
}

/// Extracts the `subjectPublicKey` from a PEM public key or certificate, whatever its label says;
/// `path` is only for error messages.
fn public_in(bytes: &[u8], path: &Path, kind: Kind) -> Result<Vec<u8>, KeyError> {
    let text = FileText::decode(bytes).lossy();
    let wrong = |got| wrong_key("public key", path, kind, got);
    let is_public = |block: &Block<'_>| block.is(pem::PUBLIC_KEY) || block.is(pem::CERTIFICATE);
    let block = pem::preferred_block(text.as_bytes(), is_public).ok().flatten();
    let key = block.filter(|block| !block.is_private_key()).and_then(|block| block.decode().ok());
    let key = key.ok_or_else(|| wrong("a file without a complete PEM public key"))?;
    let is_pkcs1 =
        matches!(der::sequence(&key).as_deref(), Some([(der::INTEGER, _), (der::INTEGER, _)]));
    let found = if is_pkcs1 {
        (kind == Kind::Rsa).then_some(key)
    } else if let Ok((_, info)) = SubjectPublicKeyInfo::from_der(&key) {
        bits(&info, kind)
    } else {
        let (_, certificate) = X509Certificate::from_der(&key)
            .map_err(|_| wrong("neither a public key nor a certificate"))?;
        bits(certificate.public_key(), kind)
    };
    found.ok_or_else(|| wrong("another kind of key"))
}

/// The `subjectPublicKey`, if the key is of this kind.
fn bits(info: &SubjectPublicKeyInfo<'_>, kind: Kind) -> Option<Vec<u8>> {
    let of_curve = |curve: &str| {
        let named = info.algorithm.parameters.as_ref().and_then(|named| named.as_oid().ok());
        named.is_some_and(|named| named.to_id_string() == curve)
    };
    let is_kind = match (kind, info.algorithm.algorithm.to_id_string().as_str()) {
        (Kind::Rsa, "1.2.840.113549.1.1.1") | (Kind::Ed25519, "1.3.101.112") => true,
        (Kind::P256, "1.2.840.10045.2.1") => of_curve("1.2.840.10045.3.1.7"),
        (Kind::P384, "1.2.840.10045.2.1") => of_curve("1.3.132.0.34"),
        _ => false,
    };
    is_kind.then(|| info.subject_public_key.data.to_vec())
}

/// Parses fuzz input as a private and a public key file of each kind.
#[cfg(any(test, feature = "testing"))]
pub(super) fn fuzz(bytes: &[u8]) {
    for kind in [Kind::Rsa, Kind::P256, Kind::P384, Kind::Ed25519] {
        let path = Path::new("key");
        let _ = private_in(bytes.to_vec().into(), path, kind).map(|key| key.signer(kind));
        let _ = public_in(bytes, path, kind).map(|bits| kind.verifier(&bits));
    }
}

fn read(what: &'static str, path: &Path) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let read = files::read(path).map(Zeroizing::new);
    read.map_err(|error| KeyError::Read { what, path: path.to_owned(), error })
}

fn wrong_key(what: &'static str, path: &Path, kind: Kind, got: &str) -> KeyError {
    KeyError::Content {
        what,
        path: path.to_owned(),
        expected: kind.name().to_owned(),
        got: got.to_owned(),
    }
}
