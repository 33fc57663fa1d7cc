//! A minimal DER reader and writer (X.690) for re-encoding parts of certificates and for wrapping
//! private keys in PKCS#8 (RFC 5958).

pub const SEQUENCE: u8 = 0x30;
/// The tag of a BIT STRING.
pub const BITS: u8 = 0x03;
pub const INTEGER: u8 = 0x02;
pub(crate) const OCTETS: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
/// The encoded version field of PKCS#8 v1.
const VERSION: &[u8] = &[0x02, 0x01, 0x00];

/// Wraps a private key in PKCS#8; `algorithm` is the content of its `AlgorithmIdentifier`.
pub(crate) fn envelope(algorithm: &[u8], key: &[u8]) -> Vec<u8> {
    let mut inner = Vec::with_capacity(algorithm.len() + key.len() + 32);
    inner.extend_from_slice(VERSION);
    write(&mut inner, SEQUENCE, algorithm);
    write(&mut inner, OCTETS, key);
    let mut whole = Vec::with_capacity(inner.len() + 8);
    write(&mut whole, SEQUENCE, &inner);
    zeroize::Zeroize::zeroize(&mut inner);
    whole
}

/// The `privateKey` octets of a PKCS#8 key.
pub fn inner_key(envelope: &[u8]) -> Option<&[u8]> {
    let (_, content, _) = read(envelope)?;
    let (_, _version, rest) = read(content)?;
    let (_, _kind, rest) = read(rest)?;
    let (tag, key, _) = read(rest)?;
    (tag == OCTETS).then_some(key)
}

/// Appends one DER element: tag, length and content.
pub fn write(out: &mut Vec<u8>, tag: u8, content: &[u8]) {
    out.push(tag);
    let length = content.len();
    if length < 0x80 {
        out.push(length as u8);
    } else {
        let bytes = length.to_be_bytes();
        let significant = bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len() - 1);
        let bytes = bytes.get(significant..).unwrap_or_default();
        out.push(0x80 | bytes.len() as u8);
        out.extend_from_slice(bytes);
    }
    out.extend_from_slice(content);
}

/// Reads one DER element; returns its tag, its content and the remaining bytes.
pub fn read(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, rest) = bytes.split_first()?;
    let (first, rest) = rest.split_first()?;
    let (length, rest) = match usize::from(*first) {
        short @ 0..0x80 => (short, rest),
        long => {
            let (digits, rest) = rest.split_at_checked(long & 0x7f)?;
            let length = digits.iter().try_fold(0_usize, |length, digit| {
                length.checked_mul(256).map(|length| length + usize::from(*digit))
            })?;
            (length, rest)
        }
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((*tag, content, rest))
}

/// Iterates over consecutive DER elements as tag and content; stops at malformed input.
pub fn each(mut rest: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, content, behind) = read(rest)?;
        rest = behind;
        Some((tag, content))
    })
}

/// Consecutive DER elements as tag and content; `None` if any is malformed.
pub fn all(mut rest: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (tag, content, behind) = read(rest)?;
        elements.push((tag, content));
        rest = behind;
    }
    Some(elements)
}

/// The elements of a SEQUENCE; `None` if `bytes` hold anything else.
pub fn sequence(bytes: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let (SEQUENCE, content, []) = read(bytes)? else { return None };
    all(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_survives_pkcs8_wrapping() {
        for length in [0, 1, 100, 127, 128, 255, 256, 70_000] {
            let key = vec![7; length];
            assert_eq!(inner_key(&envelope(&[], &key)), Some(&key[..]), "{length}");
        }
        for cut in [&b""[..], b"\x30", b"\x30\x80", b"\x30\x89\xff\xff\xff\xff\xff\xff\xff\xff\xff"]
        {
            assert_eq!(inner_key(cut), None, "{cut:?}");
        }
    }
}
