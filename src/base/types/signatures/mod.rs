//! Signature verification: the algorithms of aws-lc-rs, plus what Go's `crypto/x509` accepts and
//! aws-lc-rs lacks (P-224, unusual RSA key sizes). The FIPS build leaves those fallbacks out.

mod p224;
mod rsa;

use std::sync::LazyLock;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

use super::der;

/// Whether this build has the Cargo feature `fips`, and so uses approved algorithms only.
pub const FIPS: bool = cfg!(feature = "fips");

type Algorithm = &'static dyn SignatureVerificationAlgorithm;
type Hash = &'static aws_lc_rs::digest::Algorithm;

const NULL: &[u8] = &[0x05, 0x00];

/// The algorithms accepted in certificates, CRLs and handshakes.
pub static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let provider = default_provider().signature_verification_algorithms;
    let p224 = if FIPS { &[][..] } else { &p224::ALGORITHMS[..] };
    // P-224 goes last: TLS 1.3 uses the first algorithm of a scheme, whereas TLS 1.2 ties no curve
    // to a hash and tries them all.
    let extended = |known: &[Algorithm]| -> Vec<Algorithm> {
        let has_same_hash = |added: &Algorithm| {
            known.iter().any(|known| known.signature_alg_id() == added.signature_alg_id())
        };
        let added = p224.iter().copied().filter(has_same_hash);
        known.iter().copied().map(with_rsa_fallback).chain(added).collect()
    };
    let mapping: Vec<_> = provider
        .mapping
        .iter()
        .map(|(scheme, known)| (*scheme, &*extended(known).leak()))
        .collect();
    let mut all = extended(provider.all);
    let aliases: Vec<_> = all.iter().copied().flat_map(aliases).collect();
    all.extend(aliases);
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
});

/// Whether any of [`ALGORITHMS`] verifies the signature. `public_key` is the `subjectPublicKey` of a
/// certificate.
pub fn signed_by(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    ALGORITHMS.all.iter().any(|one| one.verify_signature(public_key, message, signature).is_ok())
}

/// Like [`signed_by`], without the fallbacks for weak keys.
pub fn signed_by_strong_key(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let all = default_provider().signature_verification_algorithms.all;
    all.iter().any(|one| one.verify_signature(public_key, message, signature).is_ok())
}

/// A signature verification function; takes public key, message and signature.
type Verify = fn(&[u8], &[u8], &[u8]) -> Option<()>;

/// A signature algorithm that is implemented outside aws-lc-rs.
#[derive(Debug)]
struct Fallback {
    key: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    verify: Verify,
}

impl SignatureVerificationAlgorithm for Fallback {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        (self.verify)(public_key, message, signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

/// A signature algorithm under a given identifier, which tries `fallback` if `first` rejects the
/// signature.
#[derive(Debug)]
struct Combined {
    identifier: AlgorithmIdentifier,
    first: Algorithm,
    fallback: Option<Algorithm>,
}

impl SignatureVerificationAlgorithm for Combined {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let verify = |one: Algorithm| one.verify_signature(public_key, message, signature);
        verify(self.first).or_else(|error| self.fallback.map_or(Err(error), verify))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.first.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.identifier
    }

    fn fips(&self) -> bool {
        self.first.fips() && self.fallback.is_none()
    }
}

/// Adds the fallback for unusual key sizes to an RSA algorithm. The two must be combined, because
/// webpki tries only the first algorithm with a matching identifier.
fn with_rsa_fallback(first: Algorithm) -> Algorithm {
    let identifier = first.signature_alg_id();
    // Compare by prefix: aws-lc-rs also lists PKCS#1 identifiers without their NULL parameter.
    let is_same = |ours: &Algorithm| ours.signature_alg_id().starts_with(&identifier);
    match rsa::ALGORITHMS.iter().copied().find(is_same).filter(|_| !FIPS) {
        None => first,
        fallback => Box::leak(Box::new(Combined { identifier, first, fallback })),
    }
}

/// The same algorithm under the other encodings of its identifier that CAs use. webpki compares
/// bytes, whereas Go treats an absent parameter like NULL.
fn aliases(first: Algorithm) -> Vec<Algorithm> {
    let usual = first.signature_alg_id();
    let encodings =
        if [alg_id::ECDSA_SHA256, alg_id::ECDSA_SHA384, alg_id::ECDSA_SHA512].contains(&usual) {
            vec![[&*usual, NULL].concat()]
        } else if [alg_id::RSA_PSS_SHA256, alg_id::RSA_PSS_SHA384, alg_id::RSA_PSS_SHA512]
            .contains(&usual)
        {
            // RSA-PSS names its hash twice, for the message and for MGF1; each may lack the NULL.
            let keep = [[false, false], [false, true], [true, false]];
            keep.map(|keep| without_nulls(&usual, &mut keep.into_iter())).into()
        } else {
            Vec::new()
        };
    let alias = |bytes: Vec<u8>| -> Algorithm {
        let identifier = AlgorithmIdentifier::from_slice(bytes.leak());
        Box::leak(Box::new(Combined { identifier, first, fallback: None }))
    };
    encodings.into_iter().map(alias).collect()
}

/// Re-encodes DER fields, keeping only those NULLs, at any depth, for which `keep` yields true.
fn without_nulls(fields: &[u8], keep: &mut impl Iterator<Item = bool>) -> Vec<u8> {
    const CONSTRUCTED: u8 = 0x20;
    let mut out = Vec::new();
    for (tag, content) in der::each(fields) {
        if tag & CONSTRUCTED != 0 {
            der::write(&mut out, tag, &without_nulls(content, keep));
        } else if NULL.first() != Some(&tag) || keep.next() == Some(true) {
            der::write(&mut out, tag, content);
        }
    }
    out
}
