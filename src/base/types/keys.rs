//! Converts private keys to PKCS#8, the one encoding that rustls, rcgen and jsonwebtoken all read.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P521_SHA512_ASN1_SIGNING,
    EcdsaKeyPair,
};
use rustls::pki_types::PrivateKeyDer;
use zeroize::Zeroizing;

use super::der;

/// The `AlgorithmIdentifier` of an RSA key (RFC 8017, appendix A.1).
const RSA: &[u8] =
    &[0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00];
/// The `AlgorithmIdentifier` of an Ed25519 key (RFC 8410).
const ED25519: &[u8] = &[0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70];

/// Converts a PKCS#1 or SEC1 key to PKCS#8. An invalid key comes back unchanged or empty, so that
/// the code that loads it reports the error.
pub fn to_pkcs8(key: &PrivateKeyDer<'_>) -> Zeroizing<Vec<u8>> {
    let encoded = key.secret_der();
    let converted = match key {
        PrivateKeyDer::Pkcs8(_) => from_legacy_ed25519(encoded).or_else(|| Some(encoded.to_vec())),
        PrivateKeyDer::Pkcs1(_) => Some(der::envelope(RSA, encoded)),
        _ => from_sec1(encoded),
    };
    Zeroizing::new(converted.unwrap_or_default())
}

fn from_sec1(key: &[u8]) -> Option<Vec<u8>> {
    let curves = [
        &ECDSA_P256_SHA256_ASN1_SIGNING,
        &ECDSA_P384_SHA384_ASN1_SIGNING,
        &ECDSA_P521_SHA512_ASN1_SIGNING,
    ];
    let pair =
        curves.iter().find_map(|curve| EcdsaKeyPair::from_private_key_der(curve, key).ok())?;
    Some(pair.to_pkcs8v1().ok()?.as_ref().to_vec())
}

/// Drops the public key from an Ed25519 key that has it under an explicit tag, contrary to RFC 5958.
/// Tools built on ring before 0.17 wrote such keys.
fn from_legacy_ed25519(key: &[u8]) -> Option<Vec<u8>> {
    const EXPLICIT_PUBLIC_KEY: u8 = 0xa1;
    let (_, fields, _) = der::read(key)?;
    let (_, _version, rest) = der::read(fields)?;
    let has_tag = der::each(rest).any(|(tag, _)| tag == EXPLICIT_PUBLIC_KEY);
    let seed = der::inner_key(key).filter(|_| has_tag && rest.starts_with(ED25519))?;
    Some(der::envelope(ED25519, seed))
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
    use rustls::pki_types::{PrivatePkcs8KeyDer, PrivateSec1KeyDer};

    use super::*;

    #[test]
    fn ec_keys_load_with_and_without_their_public_key() {
        for (kind, width) in [
            (&PKCS_ECDSA_P256_SHA256, 32),
            (&PKCS_ECDSA_P384_SHA384, 48),
            (&rcgen::PKCS_ECDSA_P521_SHA512, 66),
        ] {
            let pair = KeyPair::generate_for(kind).unwrap();
            let known = pair.serialize_der();
            let sec1 = der::inner_key(&known).unwrap();
            let secret = der::each(der::read(sec1).unwrap().1).nth(1).unwrap();
            assert_eq!(secret.1.len(), width);
            let mut bare = vec![2, 1, 1];
            der::write(&mut bare, secret.0, secret.1);
            let mut bare_key = Vec::new();
            der::write(&mut bare_key, der::SEQUENCE, &bare);
            let (_, content, _) = der::read(&known).unwrap();
            let (tag, algorithm) = der::each(content).nth(1).unwrap();
            let mut named = Vec::new();
            der::write(&mut named, tag, algorithm);
            let envelope = der::envelope(&named, &bare_key);
            for key in [
                PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(envelope)),
                PrivateKeyDer::Sec1(PrivateSec1KeyDer::from(bare_key)),
                PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(known.clone())),
            ] {
                let read = KeyPair::try_from(to_pkcs8(&key).as_slice()).unwrap();
                assert_eq!(read.public_key_raw(), pair.public_key_raw());
            }
        }
    }

    #[test]
    fn other_pkcs8_keys_are_unchanged() {
        let known = KeyPair::generate_for(&PKCS_ED25519).unwrap().serialize_der();
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(known.clone()));
        assert_eq!(*to_pkcs8(&key), known);
    }

    #[test]
    fn ed25519_keys_load_in_every_encoding_that_ring_accepted() {
        let pair = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let generated = pair.serialize_der();
        let public = pair.public_key_raw();
        let seed = der::inner_key(&generated).unwrap();
        // PKCS#8 v1; v2 as in RFC 5958; v2 with the explicit tag that ring wrote before 0.17.
        for (version, public_tag) in
            [(0, &[][..]), (1, &[0x81, 0x21, 0]), (1, &[0xa1, 0x23, 3, 0x21, 0])]
        {
            let appended = if version == 0 { &[][..] } else { public };
            let fields = [&[2, 1, version][..], ED25519, &[4, 34], seed, public_tag, appended];
            let mut encoded = Vec::new();
            der::write(&mut encoded, der::SEQUENCE, &fields.concat());
            let key = to_pkcs8(&PrivateKeyDer::Pkcs8(encoded.into()));
            let loaded = KeyPair::try_from(key.as_slice()).unwrap();
            assert_eq!(loaded.public_key_raw(), public, "{public_tag:?}");
        }
    }
}
