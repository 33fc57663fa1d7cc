//! Finds HTTP/2 frame boundaries in a byte stream that arrives in arbitrary chunks.

/// The length of the client's connection preface (RFC 9113, section 3.4).
pub(crate) const PREFACE: usize = 24;

pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const CONTINUATION: u8 = 9;

/// A frame header without its length (RFC 9113, section 4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
}

impl Head {
    /// Parses a frame header; also returns the payload length.
    pub(crate) fn read(bytes: &[u8; 9]) -> (Self, usize) {
        let [a, b, c, kind, flags, s @ ..] = *bytes;
        let stream = u32::from_be_bytes(s) & (u32::MAX >> 1);
        (Self { kind, flags, stream }, u32::from_be_bytes([0, a, b, c]) as usize)
    }
}

#[derive(Default)]
pub(crate) struct Frames {
    /// Remaining bytes of the current HTTP/2 frame's payload or of the connection preface.
    skip: usize,
    /// A partly received frame header, of which `have` bytes are valid.
    head: [u8; 9],
    have: usize,
}

impl Frames {
    /// A frame scanner for the bytes that a client sends; it skips the HTTP/2 connection preface.
    pub(crate) fn after_preface() -> Self {
        Self { skip: PREFACE, ..Self::default() }
    }

    /// Scans the next chunk and calls `see` for each complete frame header.
    pub(crate) fn read(&mut self, mut bytes: &[u8], mut see: impl FnMut(Head)) {
        loop {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = bytes.get(skipped..).unwrap_or_default();
            if bytes.is_empty() {
                return;
            }
            if self.have == 0
                && let Some((head, rest)) = bytes.split_first_chunk()
            {
                let (head, length) = Head::read(head);
                self.skip = length;
                bytes = rest;
                see(head);
                continue;
            }
            let wanted = self.head.len() - self.have;
            let (part, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            for byte in part {
                self.head[self.have] = *byte;
                self.have += 1;
            }
            if self.have == self.head.len() {
                let (head, length) = Head::read(&self.head);
                self.skip = length;
                self.have = 0;
                see(head);
            }
        }
    }

    /// Whether the scanned bytes end in the middle of an HTTP/2 frame.
    pub(crate) fn is_inside(&self) -> bool {
        self.at_most() > 0
    }

    /// Bytes left of the current HTTP/2 frame's header if that is incomplete, else of its payload.
    pub(crate) fn at_most(&self) -> usize {
        if self.have > 0 { self.head.len() - self.have } else { self.skip }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(kind: u8, flags: u8, stream: u32) -> Head {
        Head { kind, flags, stream }
    }

    #[test]
    fn frames_are_found_however_the_bytes_are_cut() {
        let bytes = [
            &[0; PREFACE][..],
            b"\0\0\x05\x01\x04\0\0\0\x01\x06\x06\x06\x06\x06",
            b"\0\0\0\0\x01\0\0\0\x01",
            b"\0\0\x08\x06\0\0\0\0\0pingping",
            b"\0\0\x01\x09\0\x80\0\0\x03x",
        ]
        .concat();
        for chunk in 1..=bytes.len() {
            let mut frames = Frames::after_preface();
            let mut seen = Vec::new();
            for part in bytes.chunks(chunk) {
                frames.read(part, |frame| seen.push(frame));
            }
            let expected = [head(1, 4, 1), head(0, 1, 1), head(6, 0, 0), head(9, 0, 3)];
            assert_eq!(seen, expected, "in chunks of {chunk}");
            assert!(!frames.is_inside());
        }
    }

    #[test]
    fn the_rest_of_a_frame_is_known_once_its_header_is() {
        let mut frames = Frames::default();
        for (byte, rest) in b"\0\0\x02\0\0\0\0\0\x01ab".iter().zip((0..11).rev()) {
            frames.read(&[*byte], |_| ());
            let left = if rest > 2 { rest - 2 } else { rest };
            assert_eq!((frames.at_most(), frames.is_inside()), (left, left > 0));
        }
    }
}
