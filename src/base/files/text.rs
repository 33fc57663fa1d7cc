//! Turns the bytes of a file that a person has saved into text.

use std::io::{self, ErrorKind, Read};

use zeroize::Zeroizing;

/// Room for any key, so that no reallocation leaves a copy of one behind.
const INITIAL_CAPACITY: usize = 16 << 10;

/// The contents of a text file, without a byte order mark. They may be secret, so they are zeroized
/// on drop, and no error repeats them.
pub struct FileText {
    text: Zeroizing<String>,
    is_malformed: bool,
}

impl FileText {
    /// Decodes UTF-8, or UTF-16 with a byte order mark.
    pub fn decode(bytes: &[u8]) -> Self {
        let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
        Self { text: Zeroizing::new(text.into_owned()), is_malformed }
    }

    /// Reads `source` to its end, and decodes it.
    pub fn read(mut source: impl Read) -> io::Result<Self> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(INITIAL_CAPACITY));
        source.read_to_end(&mut bytes)?;
        Ok(Self::decode(&bytes))
    }

    pub fn is_malformed(&self) -> bool {
        self.is_malformed
    }

    /// The text, or an error with the first malformed line. The caller names the file.
    pub fn strict(self) -> io::Result<Zeroizing<String>> {
        if !self.is_malformed {
            return Ok(self.text);
        }
        let before = self.text.chars().take_while(|next| *next != char::REPLACEMENT_CHARACTER);
        let line = 1 + before.filter(|next| *next == '\n').count();
        let message = format!("line {line} is not valid text; save the file as UTF-8");
        Err(io::Error::new(ErrorKind::InvalidData, message))
    }

    /// The text with U+FFFD for malformed bytes. This suits formats such as PEM, whose data is ASCII
    /// and whose comments may be in any encoding.
    pub fn lossy(self) -> Zeroizing<String> {
        self.text
    }
}

/// `text` as editors save it, each form with its name.
#[cfg(any(test, feature = "testing"))]
pub fn saved_forms(text: &str) -> [(&'static str, Vec<u8>); 5] {
    let windows = text.replace('\n', "\r\n");
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    };
    [
        ("clean", text.into()),
        ("UTF-8 with a mark", format!("\u{feff}{text}").into()),
        ("UTF-16 BE", utf16(text, u16::to_be_bytes)),
        ("UTF-16 LE with CRLF", utf16(&windows, u16::to_le_bytes)),
        ("CRLF", windows.into()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_saved_form_has_the_same_lines() {
        for (form, bytes) in saved_forms("é\n密码 🔑\n\u{fffd}") {
            let text = FileText::read(bytes.as_slice()).unwrap().strict().unwrap();
            assert_eq!(Vec::from_iter(text.lines()), ["é", "密码 🔑", "\u{fffd}"], "{form}");
        }
    }

    #[test]
    fn the_error_names_the_line_and_not_its_contents() {
        let latin1 = b"one\nsecr\xe9t\n\xe9".as_slice();
        let truncated_utf16 = b"\xff\xfea\0\n\0b";
        for bytes in [latin1, truncated_utf16] {
            let error = FileText::decode(bytes).strict().unwrap_err();
            assert_eq!(error.to_string(), "line 2 is not valid text; save the file as UTF-8");
        }
        assert_eq!(*FileText::decode(latin1).lossy(), "one\nsecr\u{fffd}t\n\u{fffd}");
    }
}
