//! Appends members to a JSON object. The output is printable ASCII whatever the input, so no text
//! of a client can end a line or reach a terminal as a control sequence.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Longer keys are cut, and their length is recorded.
const MAX_KEY_BYTES: usize = 1024;
/// The same for names and other texts.
const MAX_TEXT_BYTES: usize = 512;

const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Appends `,"name":`. Names are constants that need no escaping.
pub(super) fn name(out: &mut Vec<u8>, name: &str, suffix: &str) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(suffix.as_bytes());
    out.extend_from_slice(b"\":");
}

pub(super) fn text(out: &mut Vec<u8>, field: &str, value: &str) {
    bytes(out, field, value.as_bytes(), MAX_TEXT_BYTES);
}

pub(super) fn key(out: &mut Vec<u8>, field: &str, value: &[u8]) {
    bytes(out, field, value, MAX_KEY_BYTES);
}

pub(super) fn number(out: &mut Vec<u8>, field: &str, value: i64) {
    name(out, field, "");
    if value < 0 {
        out.push(b'-');
    }
    digits(out, value.unsigned_abs(), 1);
}

/// Appends a decimal number, padded with zeros to `width`; several times faster than `write!`.
pub(super) fn digits(out: &mut Vec<u8>, mut value: u64, width: usize) {
    let mut buffer = [b'0'; 20];
    let mut start = buffer.len();
    while value > 0 {
        start -= 1;
        buffer[start] += (value % 10) as u8;
        value /= 10;
    }
    out.extend_from_slice(&buffer[start.min(buffer.len() - width)..]);
}

/// The two hex digits of a byte.
pub(super) fn hex_digits(byte: u8) -> [u8; 2] {
    [HEX_DIGITS[usize::from(byte >> 4)], HEX_DIGITS[usize::from(byte & 15)]]
}

/// Appends UTF-8 as the string `field`, and other bytes as `field_base64`. A value above `limit` is
/// cut and gets its length as `field_bytes`.
fn bytes(out: &mut Vec<u8>, field: &str, value: &[u8], limit: usize) {
    let head = &value[..value.len().min(limit)];
    let is_cut = head.len() < value.len();
    let text = match std::str::from_utf8(head) {
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&head[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    };
    name(out, field, if text.is_some() { "" } else { "_base64" });
    out.push(b'"');
    match text {
        Some(text) => escape(out, text),
        None => out.extend_from_slice(STANDARD.encode(head).as_bytes()),
    }
    out.push(b'"');
    if is_cut {
        name(out, field, "_bytes");
        digits(out, value.len() as u64, 1);
    }
}

fn escape(out: &mut Vec<u8>, text: &str) {
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\');
    if text.bytes().fold(true, |all, byte| all & is_plain(byte)) {
        return out.extend_from_slice(text.as_bytes());
    }
    for letter in text.chars() {
        match letter {
            '"' | '\\' => out.extend_from_slice(&[b'\\', letter as u8]),
            ' '..='~' => out.push(letter as u8),
            _ => {
                for unit in letter.encode_utf16(&mut [0; 2]) {
                    // Writing to a vector cannot fail.
                    let _ = write!(out, "\\u{unit:04x}");
                }
            }
        }
    }
}
