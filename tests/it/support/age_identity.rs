//! Makes age identities from public constants, so that the repository holds none.

const PREFIX: &str = "age-secret-key-";
const DIGITS: &[u8] = b"qpzry9x8gf2tvdw0s3jn54khce6mua7l";
const GENERATOR: [u32; 5] = [0x3b6a_57b2, 0x2650_8e6d, 0x1ea1_19fa, 0x3d42_33dd, 0x2a14_62b3];

/// The identity with this X25519 key, in Bech32 (BIP 173).
pub(crate) fn age_identity(key: &[u8; 32]) -> String {
    let bit = |index: usize| key.get(index / 8).map_or(0, |byte| byte >> (7 - index % 8) & 1);
    let digit = |first: usize| (first..first + 5).fold(0, |digit, index| digit << 1 | bit(index));
    let mut digits: Vec<u8> = (0..256).step_by(5).map(digit).collect();
    let checksum = checksum(&digits);
    digits.extend((0..6).rev().map(|position| (checksum >> (5 * position) & 31) as u8));
    let text: String = digits.iter().map(|digit| char::from(DIGITS[usize::from(*digit)])).collect();
    format!("{PREFIX}1{text}").to_uppercase()
}

fn checksum(digits: &[u8]) -> u32 {
    let high_bits = PREFIX.bytes().map(|byte| byte >> 5);
    let low_bits = PREFIX.bytes().map(|byte| byte & 31);
    let values = high_bits.chain([0]).chain(low_bits).chain(digits.iter().copied()).chain([0; 6]);
    1 ^ values.fold(1_u32, |sum, value| {
        let used = GENERATOR.iter().enumerate().filter(|(bit, _)| sum >> (25 + bit) & 1 == 1);
        used.fold((sum & 0x1ff_ffff) << 5 ^ u32::from(value), |sum, (_, term)| sum ^ term)
    })
}
