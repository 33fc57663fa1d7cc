//! Reads private keys as Go does: the contents of a PEM block tell its encoding, not its label.
//!
//! The result is PKCS#8, the one encoding that rustls, rcgen and jsonwebtoken all read.

use std::ops::RangeInclusive;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P521_SHA512_ASN1_SIGNING,
    EcdsaKeyPair,
};
use num_bigint::BigUint;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{PrivatePkcs8KeyDer, alg_id};
use x509_parser::asn1_rs::Oid;
use zeroize::Zeroizing;

use super::der::{self, BITS, INTEGER, OCTETS, OID, SEQUENCE};
use super::pem::{self, Block, PemError};

/// The sizes of the RSA keys with which aws-lc-rs signs.
const RSA_BITS: RangeInclusive<u64> = 2048..=8192;
const SUPPORTED: &str = "get a certificate for a new key: RSA with 2048 to 8192 bits, ECDSA on \
    P-256, P-384 or P-521, or Ed25519";

const RSA: &str = "1.2.840.113549.1.1.1";
const ECDSA: &str = "1.2.840.10045.2.1";
const ED25519: &str = "1.3.101.112";
/// P-256, P-384 and P-521.
const CURVES: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];

/// Why a file has no private key that can be used. The texts name the remedy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrivateKeyError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error(
        "the file holds no PEM private key; convert a key in DER with `openssl pkey -inform der \
         -in FILE -out NEW_FILE`"
    )]
    Missing,
    #[error("the file holds a certificate; are the certificate and key paths swapped?")]
    Certificate,
    #[error("the file holds a public key; specify the file with its private key")]
    PublicKey,
    #[error(
        "the key is encrypted with a passphrase, which etcd cannot prompt for; decrypt it with \
         `openssl pkey -in FILE -out NEW_FILE`"
    )]
    Encrypted,
    #[error(
        "the key is in the format of OpenSSH; convert a copy of an RSA or ECDSA key with \
         `ssh-keygen -p -N '' -m PKCS8 -f COPY`, or get a certificate for a new key"
    )]
    OpenSsh,
    #[error("the RSA key has {0} bits; {SUPPORTED}")]
    RsaSize(u64),
    #[error(
        "the RSA key has more than two primes; get a certificate for a new key with two, as \
         `openssl genpkey -algorithm RSA` makes"
    )]
    MultiPrime,
    #[error(
        "the key is restricted to RSA-PSS; get a certificate for an ordinary RSA key, as \
         `openssl genpkey -algorithm RSA` makes"
    )]
    RsaPss,
    #[error("the key is on the curve {0}; {SUPPORTED}")]
    Curve(String),
    #[error("the key's algorithm is {0}; {SUPPORTED}")]
    Algorithm(String),
    #[error(
        "the key is damaged, or is not encoded as PKCS #1, PKCS #8 or SEC 1; replace the file \
         with an intact copy"
    )]
    Damaged,
}

/// The first private key of a PEM text, in PKCS#8.
pub fn from_pem(text: &str) -> Result<Zeroizing<Vec<u8>>, PrivateKeyError> {
    let block = pem::preferred_block(text.as_bytes(), Block::is_private_key)?;
    let block = block.ok_or(PrivateKeyError::Missing)?;
    if block.is_encrypted() {
        return Err(PrivateKeyError::Encrypted);
    }
    if block.is(pem::CERTIFICATE) {
        return Err(PrivateKeyError::Certificate);
    }
    match from_der(&Zeroizing::new(block.decode()?)) {
        Err(PrivateKeyError::Damaged) if !block.is_private_key() => Err(PrivateKeyError::Missing),
        result => result,
    }
}

/// Like Go, this ignores the bytes that follow the key.
fn from_der(key: &[u8]) -> Result<Zeroizing<Vec<u8>>, PrivateKeyError> {
    if key.starts_with(b"openssh-key-v1") {
        return Err(PrivateKeyError::OpenSsh);
    }
    let (_, content, rest) = der::read(key).ok_or(PrivateKeyError::Damaged)?;
    let key = key.strip_suffix(rest).unwrap_or(key);
    match der::all(content).ok_or(PrivateKeyError::Damaged)?[..] {
        [(INTEGER, _), (SEQUENCE, algorithm), (OCTETS, inner), ..] => from_pkcs8(algorithm, inner),
        [(INTEGER, _), (OCTETS, _), ..] => from_sec1(key),
        [(SEQUENCE, _), (OCTETS, _)] => Err(PrivateKeyError::Encrypted),
        [(SEQUENCE, _), (BITS, _)] | [(INTEGER, _), (INTEGER, _)] => {
            Err(PrivateKeyError::PublicKey)
        }
        [(INTEGER, _), _, _, _, _, (INTEGER, _)] => Err(PrivateKeyError::Algorithm("DSA".into())),
        _ => from_pkcs1(key),
    }
}

/// Like Go, this ignores the attributes and the public key, which tools write in various ways.
fn from_pkcs8(algorithm: &[u8], key: &[u8]) -> Result<Zeroizing<Vec<u8>>, PrivateKeyError> {
    let (id, parameters) = read_oid(algorithm).ok_or(PrivateKeyError::Damaged)?;
    if id == RSA {
        return from_pkcs1(key);
    }
    wrap(algorithm, key).ok_or_else(|| match id.as_str() {
        ECDSA => ecdsa_error(parameters),
        ED25519 => PrivateKeyError::Damaged,
        "1.2.840.113549.1.1.10" => PrivateKeyError::RsaPss,
        other => PrivateKeyError::Algorithm(name_of(other)),
    })
}

fn from_pkcs1(key: &[u8]) -> Result<Zeroizing<Vec<u8>>, PrivateKeyError> {
    const MULTI_PRIME: &[u8] = &[1];
    wrap(&alg_id::RSA_ENCRYPTION, key).ok_or_else(|| {
        let fields = der::sequence(key).unwrap_or_default();
        let [(INTEGER, version), (INTEGER, modulus), ..] = fields[..] else {
            return PrivateKeyError::Damaged;
        };
        match BigUint::from_bytes_be(modulus).bits() {
            bits if !RSA_BITS.contains(&bits) => PrivateKeyError::RsaSize(bits),
            _ if version == MULTI_PRIME => PrivateKeyError::MultiPrime,
            _ => PrivateKeyError::Damaged,
        }
    })
}

fn from_sec1(key: &[u8]) -> Result<Zeroizing<Vec<u8>>, PrivateKeyError> {
    const PARAMETERS: u8 = 0xa0;
    let curves = [
        &ECDSA_P256_SHA256_ASN1_SIGNING,
        &ECDSA_P384_SHA384_ASN1_SIGNING,
        &ECDSA_P521_SHA512_ASN1_SIGNING,
    ];
    let pair = curves.iter().find_map(|curve| EcdsaKeyPair::from_private_key_der(curve, key).ok());
    let pkcs8 = pair.and_then(|pair| pair.to_pkcs8v1().ok());
    pkcs8.map(|pkcs8| Zeroizing::new(pkcs8.as_ref().to_vec())).ok_or_else(|| {
        let fields = der::sequence(key).unwrap_or_default();
        let parameters = fields.into_iter().find(|(tag, _)| *tag == PARAMETERS);
        parameters.map_or(PrivateKeyError::Damaged, |(_, parameters)| ecdsa_error(parameters))
    })
}

/// The key in PKCS#8; `None` if it cannot sign.
fn wrap(algorithm: &[u8], key: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let pkcs8 = Zeroizing::new(der::envelope(algorithm, key));
    any_supported_type(&PrivatePkcs8KeyDer::from(pkcs8.as_slice()).into()).ok()?;
    Some(pkcs8)
}

/// What is wrong with an ECDSA key with these `ECParameters`, which could not be loaded.
fn ecdsa_error(parameters: &[u8]) -> PrivateKeyError {
    match read_oid(parameters) {
        Some((curve, _)) if CURVES.contains(&curve.as_str()) => PrivateKeyError::Damaged,
        Some((curve, _)) => PrivateKeyError::Curve(name_of(&curve)),
        None => PrivateKeyError::Curve("that its own parameters define".to_owned()),
    }
}

/// The object identifier with which `bytes` begin, and the bytes that follow it.
fn read_oid(bytes: &[u8]) -> Option<(String, &[u8])> {
    let (OID, id, rest) = der::read(bytes)? else { return None };
    Some((Oid::new(id.into()).to_id_string(), rest))
}

fn name_of(id: &str) -> String {
    let name = match id {
        "1.2.840.10040.4.1" => "DSA",
        "1.3.101.110" => "X25519",
        "1.3.101.113" => "Ed448",
        "1.3.132.0.10" => "secp256k1",
        "1.3.132.0.33" => "P-224",
        other => other,
    };
    name.to_owned()
}

#[cfg(test)]
mod tests;
