//! The provider's signature algorithms, extended to every pair of key and hash that Go verifies.

use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

use crate::types::signatures::{
    P224_SHA256, P224_SHA384, P224_SHA512, P256_SHA512, P384_SHA512, RSA,
};
use crate::types::{der, p521};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

const NULL: &[u8] = &[0x05, 0x00];

/// Adds what `provider` lacks. The result is leaked: call this once.
pub(super) fn extend(provider: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    // TLS 1.3 takes the first algorithm of a scheme; TLS 1.2 ties no curve to a hash and takes any.
    let added: [(SignatureScheme, &[Algorithm]); 3] = [
        (SignatureScheme::ECDSA_NISTP256_SHA256, &[p521::SHA256, P224_SHA256]),
        (SignatureScheme::ECDSA_NISTP384_SHA384, &[p521::SHA384, P224_SHA384]),
        (
            SignatureScheme::ECDSA_NISTP521_SHA512,
            &[p521::SHA512, P384_SHA512, P256_SHA512, P224_SHA512],
        ),
    ];
    let any_size = |known: &[Algorithm]| known.iter().copied().map(any_size).collect::<Vec<_>>();
    let mut mapping: Vec<_> =
        provider.mapping.iter().map(|(scheme, known)| (*scheme, any_size(known))).collect();
    let mut all = any_size(provider.all);
    for (scheme, more) in added {
        all.extend(more);
        match mapping.iter_mut().find(|(known, _)| *known == scheme) {
            Some((_, known)) => known.extend(more),
            None => mapping.push((scheme, more.to_vec())),
        }
    }
    let aliases: Vec<_> = all.iter().copied().flat_map(aliases).collect();
    all.extend(aliases);
    let mapping: Vec<_> = mapping.into_iter().map(|(scheme, all)| (scheme, &*all.leak())).collect();
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
}

/// An algorithm under one identifier, verified by whichever implementation takes the key.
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
}

/// The same algorithm for RSA keys of all sizes. webpki tries only the first that has the identifier.
fn any_size(first: Algorithm) -> Algorithm {
    let identifier = first.signature_alg_id();
    // The provider knows PKCS #1 also without its NULL parameter.
    let is_same = |ours: &Algorithm| ours.signature_alg_id().starts_with(&identifier);
    match RSA.iter().copied().find(is_same) {
        None => first,
        fallback => Box::leak(Box::new(Combined { identifier, first, fallback })),
    }
}

/// The same algorithm as other CAs encode it. webpki compares bytes; to Go an absent parameter and NULL are the same.
fn aliases(first: Algorithm) -> Vec<Algorithm> {
    let usual = first.signature_alg_id();
    let encodings =
        if [alg_id::ECDSA_SHA256, alg_id::ECDSA_SHA384, alg_id::ECDSA_SHA512].contains(&usual) {
            vec![[&*usual, NULL].concat()]
        } else if [alg_id::RSA_PSS_SHA256, alg_id::RSA_PSS_SHA384, alg_id::RSA_PSS_SHA512]
            .contains(&usual)
        {
            // It names its hash twice: for the message and for the mask.
            let kept = [[false, false], [false, true], [true, false]];
            kept.map(|kept| without_nulls(&usual, &mut kept.into_iter())).into()
        } else {
            Vec::new()
        };
    let alias = |bytes: Vec<u8>| -> Algorithm {
        let identifier = AlgorithmIdentifier::from_slice(bytes.leak());
        Box::leak(Box::new(Combined { identifier, first, fallback: None }))
    };
    encodings.into_iter().map(alias).collect()
}

/// DER fields with only those NULLs, at any depth, for which `kept` yields true.
fn without_nulls(fields: &[u8], kept: &mut impl Iterator<Item = bool>) -> Vec<u8> {
    const CONSTRUCTED: u8 = 0x20;
    let mut out = Vec::new();
    for (tag, content) in der::each(fields) {
        if tag & CONSTRUCTED != 0 {
            der::write(&mut out, tag, &without_nulls(content, kept));
        } else if NULL.first() != Some(&tag) || kept.next() == Some(true) {
            der::write(&mut out, tag, content);
        }
    }
    out
}
