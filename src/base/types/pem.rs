//! Reads and writes PEM (RFC 7468).
//!
//! As in Go, text between blocks, blocks of other kinds and white space in the Base64 are ignored.
//! Go also skips a damaged block. Here it is an error, so that a file that is being written never
//! passes for a shorter chain.

use ::pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::{PemObject, SectionKind};
use zeroize::Zeroizing;

pub const CERTIFICATE: &str = "CERTIFICATE";
pub const CRL: &str = "X509 CRL";
pub const PUBLIC_KEY: &str = "PUBLIC KEY";
pub const PKCS8_KEY: &str = "PRIVATE KEY";
pub const PKCS1_KEY: &str = "RSA PRIVATE KEY";
pub const SEC1_KEY: &str = "EC PRIVATE KEY";

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    #[error(
        "a PEM block has no END line, so the file is truncated; replace the file atomically with \
         a complete copy"
    )]
    Truncated,
    #[error("malformed PEM line {0:?}")]
    BeginLine(String),
    #[error("malformed PEM: {0}")]
    Base64(String),
}

/// A block that is not decoded yet.
pub struct Block<'a> {
    label: &'a [u8],
    lines: Vec<&'a [u8]>,
    has_end: bool,
}

impl Block<'_> {
    pub fn is(&self, label: &str) -> bool {
        self.label == label.as_bytes()
    }

    pub fn decode(&self) -> Result<Vec<u8>, PemError> {
        if !self.has_end {
            return Err(PemError::Truncated);
        }
        // rustls decodes private keys in constant time, but only in a block whose label it knows.
        let is_secret = self.label.ends_with(PKCS8_KEY.as_bytes());
        let label = if is_secret { PKCS8_KEY } else { CERTIFICATE };
        let mut parts = vec![BEGIN, label.as_bytes(), DASHES, b"\n"];
        parts.extend_from_slice(&self.lines);
        parts.extend([END, label.as_bytes(), DASHES]);
        let text = Zeroizing::new(parts.concat());
        let decoded = <(SectionKind, Vec<u8>)>::from_pem_slice(&text);
        decoded.map(|(_, der)| der).map_err(|error| PemError::Base64(error.to_string()))
    }
}

/// How exact the BEGIN and END lines must be.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Boundaries {
    Strict,
    Lenient,
}

/// The blocks of every kind, in order, as `etcd cert` accepts them: anything may follow the dashes
/// of a BEGIN line, and any END line closes a block.
pub fn lenient_blocks(text: &[u8]) -> impl Iterator<Item = Result<Block<'_>, PemError>> {
    blocks(text, Boundaries::Lenient)
}

fn label_of(begin: &[u8], boundaries: Boundaries) -> Option<&[u8]> {
    let line = begin.strip_prefix(BEGIN)?;
    if boundaries == Boundaries::Lenient && line.windows(DASHES.len()).any(|part| part == DASHES) {
        return line.split(|byte| *byte == b'-').next();
    }
    let mut label = line;
    for _ in DASHES {
        label = label.trim_ascii_end().strip_suffix(b"-")?;
    }
    (!label.ends_with(b"-")).then_some(label)
}

fn blocks(
    text: &[u8],
    boundaries: Boundaries,
) -> impl Iterator<Item = Result<Block<'_>, PemError>> {
    let mut rest = text.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')).peekable();
    std::iter::from_fn(move || {
        let mut begin = rest.find(|line| line.starts_with(BEGIN))?;
        // Pasting can double this line.
        while let Some(line) =
            rest.next_if(|line| line.starts_with(BEGIN) || line.trim_ascii().is_empty())
        {
            if line.starts_with(BEGIN) {
                begin = line;
            }
        }
        let begin = begin.trim_ascii_end();
        let Some(label) = label_of(begin, boundaries) else {
            return Some(Err(PemError::BeginLine(String::from_utf8_lossy(begin).into_owned())));
        };
        let is_data = |line: &&[u8]| !line.starts_with(BEGIN) && !line.starts_with(END);
        let lines = std::iter::from_fn(|| rest.next_if(is_data)).collect();
        let end = [END, label, DASHES].concat();
        let last = rest.next_if(|line| !line.starts_with(BEGIN));
        let has_end =
            last.is_some_and(|line| boundaries == Boundaries::Lenient || line.starts_with(&end));
        let is_truncated = !has_end && rest.peek().is_none();
        Some(if is_truncated {
            Err(PemError::Truncated)
        } else {
            Ok(Block { label, lines, has_end })
        })
    })
}

/// The contents of the blocks with this label, in order.
pub fn decode(text: &[u8], label: &str) -> impl Iterator<Item = Result<Vec<u8>, PemError>> {
    blocks(text, Boundaries::Strict).filter_map(move |block| match block {
        Ok(block) => block.is(label).then(|| block.decode()),
        Err(error) => Some(Err(error)),
    })
}

/// The first private key, as PKCS#8, PKCS#1 or SEC1. The caller must zeroize it.
pub fn private_key(text: &[u8]) -> Result<Option<PrivateKeyDer<'static>>, PemError> {
    for block in blocks(text, Boundaries::Strict) {
        let block = block?;
        return Ok(Some(match std::str::from_utf8(block.label) {
            Ok(PKCS8_KEY) => PrivateKeyDer::Pkcs8(block.decode()?.into()),
            Ok(PKCS1_KEY) => PrivateKeyDer::Pkcs1(block.decode()?.into()),
            Ok(SEC1_KEY) => PrivateKeyDer::Sec1(block.decode()?.into()),
            _ => continue,
        }));
    }
    Ok(None)
}

pub fn encode(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    ::pem::encode_config(&Pem::new(label, der), config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificates(text: &str) -> Result<Vec<Vec<u8>>, PemError> {
        decode(text.as_bytes(), CERTIFICATE).collect()
    }

    #[test]
    fn line_ends_white_space_comments_and_other_blocks_are_ignored() {
        let plain = encode(CERTIFICATE, b"abcd");
        let encrypted = encode(PKCS1_KEY, b"abc").replace("YWJj", "Proc-Type: 4,ENCRYPTED\n\nYWJj");
        for text in [
            plain.trim_end().to_owned(),
            plain.replace('\n', "\r\n"),
            plain.replace('\n', "\r"),
            plain.replace('\n', " \t\n\n"),
            plain.replace("YWJj", "  YW\nJ j"),
            plain.replace('=', ""),
            plain.replace("BEGIN CERTIFICATE--", "BEGIN CERTIFICATE-- "),
            format!("subject=CN=db1\n{plain}# the end"),
            format!("-----BEGIN CERTIFICATE-----\n{plain}"),
            format!("{encrypted}{plain}{}", encode(CRL, b"list")),
        ] {
            assert_eq!(certificates(&text), Ok(vec![b"abcd".to_vec()]), "{text:?}");
        }
    }

    #[test]
    fn a_damaged_block_never_passes_for_a_shorter_chain() {
        let whole = encode(CERTIFICATE, b"abcd");
        for last in [whole.clone(), encode(CRL, b"list")] {
            for length in BEGIN.len()..last.trim_end().len() {
                assert!(certificates(&format!("{whole}{}", &last[..length])).is_err(), "{length}");
            }
        }
        for (good, bad) in [
            ("-----END CERTIFICATE-----\n", ""),
            ("END CERTIFICATE", "END X509 CRL"),
            ("BEGIN CERTIFICATE", "BEGIN CERTIFICATE-"),
            ("YWJj", "YW!j"),
        ] {
            assert!(certificates(&(whole.replace(good, bad) + &whole)).is_err(), "{good}");
        }
    }

    #[test]
    fn lenient_blocks_need_an_end_line_but_no_exact_boundaries() {
        let whole = encode(CERTIFICATE, b"abcd");
        for (exact, inexact) in [
            ("BEGIN CERTIFICATE-----", "BEGIN CERTIFICATE------ db1"),
            ("END CERTIFICATE-----", "END CERTIFICATE----"),
            ("END CERTIFICATE", "END X509 CERTIFICATE"),
        ] {
            let text = whole.replace(exact, inexact);
            let block = lenient_blocks(text.as_bytes()).next().unwrap().unwrap();
            assert!(block.is(CERTIFICATE), "{inexact}");
            assert_eq!(block.decode(), Ok(b"abcd".to_vec()), "{inexact}");
        }
        let truncated = whole.replace("-----END CERTIFICATE-----", "");
        assert!(lenient_blocks(truncated.as_bytes()).next().unwrap().is_err());
    }

    #[test]
    fn the_first_private_key_is_read_in_the_encoding_of_its_label() {
        let parameters = encode("EC PARAMETERS", b"curve");
        assert_eq!(private_key(parameters.as_bytes()), Ok(None));
        for (label, key) in [
            (PKCS8_KEY, PrivateKeyDer::Pkcs8(vec![1].into())),
            (PKCS1_KEY, PrivateKeyDer::Pkcs1(vec![1].into())),
            (SEC1_KEY, PrivateKeyDer::Sec1(vec![1].into())),
        ] {
            let text = format!("{parameters}{}{}", encode(label, &[1]), encode(PKCS8_KEY, &[2]));
            assert_eq!(private_key(text.as_bytes()), Ok(Some(key)));
        }
    }
}
