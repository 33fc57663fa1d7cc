use rcgen::{
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519,
    PKCS_RSA_SHA256,
};

use super::*;

const LABELS: [&str; 7] = [
    "PRIVATE KEY",
    "RSA PRIVATE KEY",
    "EC PRIVATE KEY",
    "ECDSA PRIVATE KEY",
    "ED25519 PRIVATE KEY",
    "ENCRYPTED PRIVATE KEY",
    "KEY",
];
const ENCRYPTION_HEADERS: &str = "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";

fn sequence(fields: &[(u8, &[u8])]) -> Vec<u8> {
    let mut content = Vec::new();
    for (tag, field) in fields {
        der::write(&mut content, *tag, field);
    }
    let mut whole = Vec::new();
    der::write(&mut whole, SEQUENCE, &content);
    whole
}

/// The key in each encoding that tools write for its kind.
fn encodings(pair: &KeyPair) -> Vec<(&'static str, Vec<u8>)> {
    let pkcs8 = pair.serialize_der();
    let fields = der::sequence(&pkcs8).unwrap();
    let algorithm = fields[1];
    let inner = fields[2];
    let attribute = sequence(&[(OID, &[0x55, 0x1d, 15]), (0x31, &[BITS, 2, 0, 0x80])]);
    let mut all = vec![
        ("PKCS#8", pkcs8.clone()),
        ("trailing bytes", [&pkcs8[..], &[0, 0]].concat()),
        ("attributes", sequence(&[(INTEGER, &[0]), algorithm, inner, (0xa0, &attribute)])),
    ];
    if pair.algorithm() == &PKCS_RSA_SHA256 {
        let without_null = algorithm.1.strip_suffix(&[5, 0]).unwrap();
        all.push(("PKCS#1", inner.1.to_vec()));
        all.push(("no parameters", der::envelope(without_null, inner.1)));
    } else if pair.algorithm() == &PKCS_ED25519 {
        let implicit = [&[0], pair.public_key_raw()].concat();
        let explicit = [&[BITS, 33], &implicit[..]].concat();
        all.push(("version 2", sequence(&[(INTEGER, &[1]), algorithm, inner, (0x81, &implicit)])));
        all.push(("old ring", sequence(&[(INTEGER, &[1]), algorithm, inner, (0xa1, &explicit)])));
    } else {
        let (_, curve) = read_oid(algorithm.1).unwrap();
        let sec1 = der::sequence(inner.1).unwrap();
        let bare = sequence(&sec1[..2]);
        let padded = [&[0], sec1[1].1].concat();
        all.push(("SEC1", inner.1.to_vec()));
        all.push(("SEC1 with its curve", sequence(&[sec1[0], sec1[1], (0xa0, curve)])));
        all.push(("padded SEC1", sequence(&[sec1[0], (OCTETS, &padded), (0xa0, curve)])));
        all.push(("no public key", der::envelope(algorithm.1, &bare)));
        all.push(("bare SEC1", bare));
    }
    all
}

fn public_key_of(text: &str) -> Result<Vec<u8>, PrivateKeyError> {
    from_pem(text).map(|key| KeyPair::try_from(key.as_slice()).unwrap().public_key_raw().to_vec())
}

#[test]
fn every_encoding_is_read_under_every_label() {
    for kind in [
        &PKCS_RSA_SHA256,
        &PKCS_ECDSA_P256_SHA256,
        &PKCS_ECDSA_P384_SHA384,
        &PKCS_ECDSA_P521_SHA512,
        &PKCS_ED25519,
    ] {
        let pair = KeyPair::generate_for(kind).unwrap();
        for (encoding, key) in encodings(&pair) {
            for label in LABELS {
                let found = public_key_of(&pem::encode(label, &key));
                let expected = Ok(pair.public_key_raw());
                assert_eq!(found.as_deref(), expected, "{kind:?}, {encoding}, {label}");
            }
        }
    }
}

#[test]
fn the_first_key_is_found_among_other_blocks_and_headers() {
    let made = rcgen::generate_simple_self_signed(["db1".to_owned()]).unwrap();
    let key = made.signing_key.serialize_pem();
    let other = KeyPair::generate_for(&PKCS_ED25519).unwrap().serialize_pem();
    for text in [
        pem::encode("EC PARAMETERS", b"curve") + &key,
        made.cert.pem() + &key,
        key.clone() + &made.cert.pem(),
        key.clone() + &other,
        key.replacen("-----\n", "-----\nComment: db1\n\n", 1),
    ] {
        assert_eq!(public_key_of(&text).as_deref(), Ok(made.signing_key.public_key_raw()));
    }
}

#[test]
fn a_refusal_names_what_is_wrong_with_the_key() {
    let made = rcgen::generate_simple_self_signed(["db1".to_owned()]).unwrap();
    let key = made.signing_key.serialize_pem();
    let file = |key: &[u8]| pem::encode("PRIVATE KEY", key);
    let rsa = |version: u8, bits: usize| {
        let modulus = vec![0xff; bits / 8];
        file(&sequence(&[(INTEGER, &[version]), (INTEGER, &modulus), (INTEGER, &[3])]))
    };
    let on_curve = |last: u8| {
        let curve = [OID, 5, 0x2b, 0x81, 4, 0, last];
        file(&sequence(&[(INTEGER, &[1]), (OCTETS, &[0; 28]), (0xa0, &curve)]))
    };
    let pss = [OID, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
    for (text, expected) in [
        (String::new(), PrivateKeyError::Missing),
        (pem::encode("EC PARAMETERS", b"curve"), PrivateKeyError::Missing),
        (made.cert.pem(), PrivateKeyError::Certificate),
        (made.signing_key.public_key_pem(), PrivateKeyError::PublicKey),
        (key[..60].to_owned(), PemError::Truncated.into()),
        (key.replacen("\nM", "\n!", 1), PemError::Base64.into()),
        (key.replacen("-----\n", ENCRYPTION_HEADERS, 1), PrivateKeyError::Encrypted),
        (file(&sequence(&[(SEQUENCE, &[]), (OCTETS, &[7])])), PrivateKeyError::Encrypted),
        (pem::encode("OPENSSH PRIVATE KEY", b"openssh-key-v1\0"), PrivateKeyError::OpenSsh),
        (rsa(0, 1024), PrivateKeyError::RsaSize(1024)),
        (rsa(0, 16384), PrivateKeyError::RsaSize(16384)),
        (rsa(1, 2048), PrivateKeyError::MultiPrime),
        (rsa(0, 2048), PrivateKeyError::Damaged),
        (file(&der::envelope(&pss, &[])), PrivateKeyError::RsaPss),
        (on_curve(33), PrivateKeyError::Curve("P-224".to_owned())),
        (on_curve(34), PrivateKeyError::Damaged),
        (
            file(&der::envelope(&[OID, 3, 0x2b, 0x65, 113], &[])),
            PrivateKeyError::Algorithm("Ed448".to_owned()),
        ),
        (file(b"text"), PrivateKeyError::Damaged),
    ] {
        assert_eq!(public_key_of(&text), Err(expected));
    }
}
