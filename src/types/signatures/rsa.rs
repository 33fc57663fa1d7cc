//! RSA signatures (RFC 8017) by keys that are smaller or larger than ring accepts. The crate `rsa` would do this, but
//! has an open advisory about its private keys (RUSTSEC-2023-0071).
//!
//! Nothing of a signature is parsed: the encoding that it must have is built and compared as a whole.

use std::ops::RangeInclusive;

use num_bigint::BigUint;
use rustls::pki_types::{AlgorithmIdentifier, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};

use super::{Verifier, Verify};
use crate::types::der;

/// Go refuses smaller keys; OpenSSL makes no larger ones.
const BITS: RangeInclusive<u64> = 1024..=16384;
/// These sizes are left to ring.
const RING_BITS: RangeInclusive<u64> = 2048..=8192;
/// Public exponents that Go accepts, if they are odd.
const EXPONENTS: RangeInclusive<u32> = 3..=(1 << 31) - 1;
const INTEGER: u8 = 0x02;

/// PKCS #1 v1.5 and PSS, each with SHA-256, SHA-384 and SHA-512.
pub static RSA: [&dyn SignatureVerificationAlgorithm; 6] = [
    &verifier("RSA_PKCS1_SHA256", alg_id::RSA_PKCS1_SHA256, pkcs1::<Sha256, 1>),
    &verifier("RSA_PKCS1_SHA384", alg_id::RSA_PKCS1_SHA384, pkcs1::<Sha384, 2>),
    &verifier("RSA_PKCS1_SHA512", alg_id::RSA_PKCS1_SHA512, pkcs1::<Sha512, 3>),
    &verifier("RSA_PSS_SHA256", alg_id::RSA_PSS_SHA256, pss::<Sha256>),
    &verifier("RSA_PSS_SHA384", alg_id::RSA_PSS_SHA384, pss::<Sha384>),
    &verifier("RSA_PSS_SHA512", alg_id::RSA_PSS_SHA512, pss::<Sha512>),
];

const fn verifier(name: &'static str, signature: AlgorithmIdentifier, verify: Verify) -> Verifier {
    Verifier { name, key: alg_id::RSA_ENCRYPTION, signature, verify }
}

/// The signature to the power of the public exponent, and the bits of the modulus.
fn open(key: &[u8], signature: &[u8]) -> Option<(BigUint, usize)> {
    let (der::SEQUENCE, numbers, []) = der::read(key)? else { return None };
    let (INTEGER, modulus, rest) = der::read(numbers)? else { return None };
    let (INTEGER, exponent, []) = der::read(rest)? else { return None };
    let (modulus, exponent) = (BigUint::from_bytes_be(modulus), BigUint::from_bytes_be(exponent));
    let is_ours = BITS.contains(&modulus.bits()) && !RING_BITS.contains(&modulus.bits());
    let is_key = modulus.bit(0)
        && exponent.bit(0)
        && u32::try_from(&exponent).is_ok_and(|exponent| EXPONENTS.contains(&exponent));
    let (bits, number) = (usize::try_from(modulus.bits()).ok()?, BigUint::from_bytes_be(signature));
    let fits = signature.len() == bits.div_ceil(8) && number < modulus;
    (is_ours && is_key && fits).then(|| (number.modpow(&exponent, &modulus), bits))
}

/// Section 8.2.2. `HASH` is the last number of the hash's object identifier.
fn pkcs1<D: Digest, const HASH: u8>(key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    let (opened, bits) = open(key, signature)?;
    let algorithm = [0x06, 0x09, 0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02, HASH, 0x05, 0x00];
    let (mut fields, mut info) = (Vec::new(), Vec::new());
    der::write(&mut fields, der::SEQUENCE, &algorithm);
    der::write(&mut fields, 0x04, &D::digest(message));
    der::write(&mut info, der::SEQUENCE, &fields);
    let padding = vec![0xff; bits.div_ceil(8).checked_sub(info.len() + 3)?];
    let expected = [&[0, 1][..], &padding, &[0], &info].concat();
    (opened == BigUint::from_bytes_be(&expected)).then_some(())
}

/// Section 9.1.2, with a salt as long as the hash, as TLS and Go's certificates have it.
fn pss<D: Digest>(key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    const TRAILER: u8 = 0xbc;
    let (opened, bits) = open(key, signature)?;
    let (length, hash_length) = ((bits - 1).div_ceil(8), <D as Digest>::output_size());
    let zeros = length.checked_sub(2 * hash_length + 2)?;
    let digits = opened.to_bytes_be();
    let encoded = [vec![0; length.checked_sub(digits.len())?], digits].concat();
    let (masked, rest) = encoded.split_at_checked(length - hash_length - 1)?;
    let salt = mask::<D>(masked, rest.get(..hash_length)?).split_off(zeros + 1);

    let hash = D::new().chain_update([0; 8]).chain_update(D::digest(message));
    let hash = hash.chain_update(&salt).finalize();
    let mut expected = mask::<D>(&[vec![0; zeros], vec![1], salt].concat(), &hash);
    *expected.first_mut()? &= 0xff >> (8 * length - (bits - 1));
    expected.extend_from_slice(&hash);
    expected.push(TRAILER);
    (encoded == expected).then_some(())
}

/// The bytes combined with MGF1 of the seed (appendix B.2.1).
fn mask<D: Digest>(bytes: &[u8], seed: &[u8]) -> Vec<u8> {
    let block = |counter: u32| D::new().chain_update(seed).chain_update(counter.to_be_bytes());
    let stream = (0..).flat_map(|counter| block(counter).finalize());
    bytes.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect()
}
