//! Text that keeps bytes which are not UTF-8, such as a comment in GBK, so that a file can be edited
//! as lines and written back unchanged elsewhere.

/// The last 256 code points, which Unicode reserves for private use, each stand for one byte.
const FIRST_STAND_IN: u32 = 0x10_ff00;

pub(crate) fn decode(bytes: &[u8]) -> String {
    let stand_in = |byte: &u8| char::from_u32(FIRST_STAND_IN + u32::from(*byte));
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match byte_of(letter) {
                Some(_) => text.extend(letter.to_string().as_bytes().iter().filter_map(stand_in)),
                None => text.push(letter),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(stand_in));
    }
    text
}

pub(crate) fn encode(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for letter in text.chars() {
        match byte_of(letter) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

fn byte_of(letter: char) -> Option<u8> {
    u32::from(letter).checked_sub(FIRST_STAND_IN)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back() {
        for bytes in [b"a=1\n".as_slice(), b"# \xc5\xe4\xd6\xc3\n", "é\u{10ff41}".as_bytes()] {
            assert_eq!(encode(&decode(bytes)), bytes);
        }
    }
}
