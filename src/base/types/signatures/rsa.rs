//! RSA verification (RFC 8017) for keys that are smaller or larger than rustls accepts.
//!
//! aws-lc-rs verifies small keys with PKCS #1 v1.5 and SHA-256 or SHA-512. The rest is done here: the
//! crate `rsa` would do it, but has an open advisory about private keys (RUSTSEC-2023-0071).
//!
//! The padding is never parsed: the expected encoding is built and compared as a whole.

use std::ops::RangeInclusive;

use aws_lc_rs::digest::{SHA256, SHA384, SHA512, digest};
use aws_lc_rs::signature::{
    RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY as SMALL_SHA256,
    RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY as SMALL_SHA512, RsaParameters,
    UnparsedPublicKey,
};
use num_bigint::BigUint;
use rustls::pki_types::{AlgorithmIdentifier, alg_id};

use super::{Algorithm, Fallback, Hash, Verify};
use crate::types::der::{self, INTEGER};

/// The accepted modulus sizes: Go refuses smaller keys, and OpenSSL generates no larger ones.
const BITS: RangeInclusive<u64> = 1024..=16384;
/// The RSA modulus sizes, in bits, that the algorithms of rustls verify.
const PROVIDER_BITS: RangeInclusive<u64> = 2048..=8192;
/// Public exponents that Go accepts, if they are odd.
const EXPONENTS: RangeInclusive<u32> = 3..=(1 << 31) - 1;

pub(super) static ALGORITHMS: [Algorithm; 6] = [
    &fallback(alg_id::RSA_PKCS1_SHA256, |key, data, sig| {
        small_or_pkcs1(&SMALL_SHA256, &SHA256, 1, key, data, sig)
    }),
    &fallback(alg_id::RSA_PKCS1_SHA384, |key, data, sig| pkcs1(&SHA384, 2, key, data, sig)),
    &fallback(alg_id::RSA_PKCS1_SHA512, |key, data, sig| {
        small_or_pkcs1(&SMALL_SHA512, &SHA512, 3, key, data, sig)
    }),
    &fallback(alg_id::RSA_PSS_SHA256, |key, data, sig| pss(&SHA256, key, data, sig)),
    &fallback(alg_id::RSA_PSS_SHA384, |key, data, sig| pss(&SHA384, key, data, sig)),
    &fallback(alg_id::RSA_PSS_SHA512, |key, data, sig| pss(&SHA512, key, data, sig)),
];

const fn fallback(signature: AlgorithmIdentifier, verify: Verify) -> Fallback {
    Fallback { key: alg_id::RSA_ENCRYPTION, signature, verify }
}

/// The modulus and exponent of a key that Go accepts and rustls does not.
fn parse(key: &[u8]) -> Option<(BigUint, BigUint)> {
    let (der::SEQUENCE, numbers, []) = der::read(key)? else { return None };
    let (INTEGER, modulus, rest) = der::read(numbers)? else { return None };
    let (INTEGER, exponent, []) = der::read(rest)? else { return None };
    let modulus = BigUint::from_bytes_be(modulus);
    let exponent = BigUint::from_bytes_be(exponent);
    let is_ours = BITS.contains(&modulus.bits()) && !PROVIDER_BITS.contains(&modulus.bits());
    let is_key = modulus.bit(0)
        && exponent.bit(0)
        && u32::try_from(&exponent).is_ok_and(|exponent| EXPONENTS.contains(&exponent));
    (is_ours && is_key).then_some((modulus, exponent))
}

/// RSAVP1 (RFC 8017, section 5.2.2); also returns the size of the modulus in bits.
fn open(key: &[u8], signature: &[u8]) -> Option<(BigUint, usize)> {
    let (modulus, exponent) = parse(key)?;
    let bits = usize::try_from(modulus.bits()).ok()?;
    let number = BigUint::from_bytes_be(signature);
    let fits = signature.len() == bits.div_ceil(8) && number < modulus;
    fits.then(|| (number.modpow(&exponent, &modulus), bits))
}

/// Verifies with the algorithm `small` of aws-lc-rs if the key is small, and with [`pkcs1`] if it is
/// large.
fn small_or_pkcs1(
    small: &'static RsaParameters,
    hash: Hash,
    arc: u8,
    key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Option<()> {
    let (modulus, _) = parse(key)?;
    if modulus.bits() < *PROVIDER_BITS.start() {
        return UnparsedPublicKey::new(small, key).verify(message, signature).ok();
    }
    pkcs1(hash, arc, key, message, signature)
}

/// RSASSA-PKCS1-v1_5 (RFC 8017, section 8.2.2). `arc` is the last number of the hash's OID.
fn pkcs1(hash: Hash, arc: u8, key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    let (opened, bits) = open(key, signature)?;
    let algorithm = [0x06, 0x09, 0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02, arc, 0x05, 0x00];
    let mut fields = Vec::new();
    let mut info = Vec::new();
    der::write(&mut fields, der::SEQUENCE, &algorithm);
    der::write(&mut fields, 0x04, digest(hash, message).as_ref());
    der::write(&mut info, der::SEQUENCE, &fields);
    let padding = vec![0xff; bits.div_ceil(8).checked_sub(info.len() + 3)?];
    let expected = [&[0, 1][..], &padding, &[0], &info].concat();
    (opened == BigUint::from_bytes_be(&expected)).then_some(())
}

/// EMSA-PSS verification (RFC 8017, section 9.1.2) with a salt as long as the hash, as in TLS and
/// Go.
fn pss(hash: Hash, key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    const TRAILER: u8 = 0xbc;
    let (opened, bits) = open(key, signature)?;
    let length = (bits - 1).div_ceil(8);
    let hash_length = hash.output_len();
    let zeros = length.checked_sub(2 * hash_length + 2)?;
    let digits = opened.to_bytes_be();
    let encoded = [vec![0; length.checked_sub(digits.len())?], digits].concat();
    let (masked, rest) = encoded.split_at_checked(length - hash_length - 1)?;
    let salt = mask(hash, masked, rest.get(..hash_length)?).split_off(zeros + 1);

    let salted = digest(hash, &[&[0; 8][..], digest(hash, message).as_ref(), &salt].concat());
    let mut expected = mask(hash, &[vec![0; zeros], vec![1], salt].concat(), salted.as_ref());
    *expected.first_mut()? &= 0xff >> (8 * length - (bits - 1));
    expected.extend_from_slice(salted.as_ref());
    expected.push(TRAILER);
    (encoded == expected).then_some(())
}

/// XORs `bytes` with MGF1 of `seed` (RFC 8017, appendix B.2.1).
fn mask(hash: Hash, bytes: &[u8], seed: &[u8]) -> Vec<u8> {
    let block = |counter: u32| digest(hash, &[seed, &counter.to_be_bytes()].concat());
    let stream = (0..).flat_map(|counter| block(counter).as_ref().to_vec());
    bytes.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect()
}
