//! Finds `:authority` in an HPACK block (RFC 7541) and overwrites a value that h2 would refuse. The
//! replacement has the same encoded and decoded length, so frame lengths and the dynamic table's
//! size do not change. Later requests that index the entry get the replacement.
//!
//! Field names from the dynamic table are not resolved: clients take the name `:authority` from the
//! static table or send it as a literal.

use std::ops::Range;

use http::uri::Authority;

use super::huffman;

/// A request has at most five pseudo-header fields, and they come first (RFC 9113, section 8.3).
const PSEUDO_FIELDS: usize = 5;
/// The index of `:authority`, with an empty value, in HPACK's static table.
const AUTHORITY: usize = 1;
/// The indexes of regular header fields in HPACK's static table.
const ORDINARY: Range<usize> = 15..62;
const NAME: &[u8] = b":authority";
const HUFFMAN_NAME: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";
/// The indexed field `set-cookie` with an empty value, which means nothing in a request.
const NOTHING: u8 = 0x80 | 55;
/// The character that an invalid `:authority` is overwritten with.
const FILLER: u8 = b'~';

pub(super) fn repair(block: &mut [u8]) {
    // A malformed HPACK block is left for h2 to refuse.
    match find(block) {
        Some(Found::Text { value, huffman_coded }) => {
            if let Some(value) = block.get_mut(value) {
                replace(value, huffman_coded);
            }
        }
        Some(Found::Empty(at)) => {
            // Replace the empty `:authority` by a harmless regular field, moved behind the
            // pseudo-headers. An indexed field does not alter the dynamic table, so it may move.
            if let Some(rest) = block.get_mut(at..) {
                rest.rotate_left(1);
                rest.last_mut().into_iter().for_each(|last| *last = NOTHING);
            }
        }
        None => {}
    }
}

fn replace(value: &mut [u8], huffman_coded: bool) {
    if !huffman_coded {
        if Authority::try_from(&*value).is_err() {
            value.fill(FILLER);
        }
    } else if let Some(text) = huffman::decode(value)
        && Authority::try_from(&*text).is_err()
    {
        huffman::fill(value, text.len());
    }
}

enum Found {
    /// `:authority` with a literal value.
    Text { value: Range<usize>, huffman_coded: bool },
    /// The offset of the one-byte HPACK indexed field for the empty `:authority`.
    Empty(usize),
}

fn find(block: &[u8]) -> Option<Found> {
    let mut reader = Reader { block, at: 0 };
    let mut fields = 0;
    while fields < PSEUDO_FIELDS {
        let at = reader.at;
        let first = *block.get(reader.at)?;
        let named = match first {
            0x80.. => reader.number(7)?,
            0x40.. => reader.number(6)?,
            0x20.. => {
                // A dynamic table size update (RFC 7541, section 6.3).
                reader.number(5)?;
                continue;
            }
            _ => reader.number(4)?,
        };
        fields += 1;
        if ORDINARY.contains(&named) {
            return None;
        }
        if first >= 0x80 {
            if named == AUTHORITY {
                return Some(Found::Empty(at));
            }
            continue;
        }
        let ours = match named {
            0 => {
                let (name, huffman_coded) = reader.text()?;
                block.get(name)? == if huffman_coded { HUFFMAN_NAME } else { NAME }
            }
            index => index == AUTHORITY,
        };
        let (value, huffman_coded) = reader.text()?;
        if ours {
            return Some(Found::Text { value, huffman_coded });
        }
    }
    None
}

struct Reader<'a> {
    block: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn byte(&mut self) -> Option<usize> {
        let byte = self.block.get(self.at)?;
        self.at += 1;
        Some(usize::from(*byte))
    }

    /// Reads an HPACK integer with a prefix of `bits` bits (RFC 7541, section 5.1).
    fn number(&mut self, bits: u32) -> Option<usize> {
        let max = (1 << bits) - 1;
        let mut number = self.byte()? & max;
        if number < max {
            return Some(number);
        }
        // Like h2, allow at most four continuation bytes in an HPACK integer.
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Skips a string literal; returns its range and whether it is Huffman-coded (RFC 7541, section
    /// 5.2).
    fn text(&mut self) -> Option<(Range<usize>, bool)> {
        let huffman_coded = *self.block.get(self.at)? >= 0x80;
        let length = self.number(7)?;
        let begin = self.at;
        let end = self.at.checked_add(length)?;
        self.at = end;
        (end <= self.block.len()).then_some((begin..end, huffman_coded))
    }
}
