//! HPACK's Huffman code (RFC 7541, appendix B), as far as host names need it.
//!
//! The code is canonical, so the code lengths and the order of the symbols define it.

/// The number of symbols for each length of HPACK Huffman code, without EOS.
const COUNTS: [u32; 31] = [
    0, 0, 0, 0, 0, 10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19,
    29, 0, 3,
];
/// The symbols whose HPACK Huffman codes have up to 15 bits, in the order of their codes.
const SYMBOLS: &[u8; 90] =
    b"012aceiost %-./3456789=A_bdfghlmnpru:BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz&*,;XZ\
    !\"()?'+|#>\0$@[]~";
/// Stands in for symbols with HPACK Huffman codes over 15 bits; none is valid in a host name.
const OTHER: u8 = 0;

/// Bit length and HPACK Huffman code of `a` and `~`: both are valid in a host name, and their
/// lengths differ by exactly 8 bits.
const SHORT: (usize, u16) = (5, 0b0_0011);
const LONG: (usize, u16) = (13, 0b1_1111_1111_1101);

/// Decodes a Huffman-coded string; `None` if it is malformed.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len() * 8 / SHORT.0);
    let bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| u32::from(byte >> at & 1)));
    // `first` is the first Huffman code of the current length, `index` its symbol's position.
    let mut code = 0;
    let mut length = 0;
    let mut first = 0;
    let mut index = 0;
    for bit in bits {
        code = code << 1 | bit;
        length += 1;
        first <<= 1;
        let count = *COUNTS.get(length)?;
        if code - first < count {
            let symbol = usize::try_from(index + code - first).ok().and_then(|at| SYMBOLS.get(at));
            text.push(*symbol.unwrap_or(&OTHER));
            code = 0;
            length = 0;
            first = 0;
            index = 0;
        } else {
            first += count;
            index += count;
        }
    }
    // Padding must be fewer than 8 bits, all ones (RFC 7541, section 5.2).
    (length < 8 && code + 1 == 1 << length).then_some(text)
}

/// Huffman-encodes (HPACK) a valid host name of `characters` characters into exactly `bytes`; false
/// if that is impossible.
pub(super) fn fill(bytes: &mut [u8], characters: usize) -> bool {
    let spare = (8 * bytes.len()).checked_sub(SHORT.0 * characters);
    // Each `~` in place of an `a` makes the Huffman-coded string exactly one byte longer.
    let Some(long) = spare.map(|bits| bits / 8).filter(|long| *long <= characters) else {
        return false;
    };
    bytes.fill(0xff);
    let mut at = 0;
    for character in 0..characters {
        let (length, code) = if character < long { LONG } else { SHORT };
        for bit in (0..length).rev() {
            if code >> bit & 1 == 0
                && let Some(byte) = bytes.get_mut(at / 8)
            {
                *byte &= !(0x80 >> (at % 8));
            }
            at += 1;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_the_standard_writes_them() {
        // The Huffman coding examples of RFC 7541, sections C.4 and C.6.
        let examples: [(&[u8], &str); 4] = [
            (b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff", "www.example.com"),
            (b"\xa8\xeb\x10\x64\x9c\xbf", "no-cache"),
            (b"\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf", "custom-value"),
            (b"\x64\x02", "302"),
        ];
        for (bytes, text) in examples {
            assert_eq!(decode(bytes).as_deref(), Some(text.as_bytes()));
        }
        for (what, bytes) in [("zeros at the end", &b"\0"[..]), ("its end", &[0xff; 4])] {
            assert_eq!(decode(bytes), None, "{what}");
        }
    }

    #[test]
    fn any_length_of_text_fits_the_bytes_it_took() {
        for characters in 1..40_usize {
            for bytes in (5 * characters).div_ceil(8)..=(13 * characters).div_ceil(8) {
                let mut encoded = vec![0; bytes];
                assert!(fill(&mut encoded, characters), "{characters} in {bytes}");
                let text = decode(&encoded).unwrap();
                assert_eq!(text.len(), characters, "{text:?}");
                assert!(http::uri::Authority::try_from(&*text).is_ok(), "{text:?}");
            }
        }
        assert!(!fill(&mut [0], 2), "two characters in one byte");
        assert!(!fill(&mut [0; 9], 1), "one character in nine bytes");
    }
}
