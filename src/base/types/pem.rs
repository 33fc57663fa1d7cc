//! Reads and writes PEM (RFC 7468).
//!
//! As in Go, text between blocks, blocks of other kinds, headers and white space are ignored.
//! Go also skips a damaged block. Here it is an error, so that a file that is being written never
//! passes for a shorter chain.

use ::pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::pem::{PemObject, SectionKind};
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

pub const CERTIFICATE: &str = "CERTIFICATE";
pub const CRL: &str = "X509 CRL";
pub const PUBLIC_KEY: &str = "PUBLIC KEY";
pub const PRIVATE_KEY: &str = "PRIVATE KEY";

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
    #[error(
        "a PEM block is not valid Base64, so the file is damaged; replace it with an intact copy"
    )]
    Base64,
}

/// A block that is not decoded yet.
pub struct Block<'a> {
    label: &'a [u8],
    headers: Vec<&'a [u8]>,
    lines: Vec<&'a [u8]>,
    has_end: bool,
}

impl Block<'_> {
    pub fn is(&self, label: &str) -> bool {
        self.label == label.as_bytes()
    }

    pub fn is_private_key(&self) -> bool {
        self.label.ends_with(PRIVATE_KEY.as_bytes())
    }

    /// Whether a header says that the contents are encrypted (RFC 1421, section 4.6.1.1).
    pub fn is_encrypted(&self) -> bool {
        let is_proc_type = |header: &&&[u8]| header.starts_with(b"Proc-Type:");
        let proc_type = self.headers.iter().find(is_proc_type);
        proc_type.is_some_and(|header| header.trim_ascii_end().ends_with(b"ENCRYPTED"))
    }

    /// The certificate in this block, if it holds one. The Go etcd takes a CA under any label.
    ///
    /// A certificate that is followed by OpenSSL's trust settings does not count, because those may
    /// forbid its use.
    pub fn certificate(&self) -> Result<Option<Vec<u8>>, PemError> {
        let is_certificate =
            |der: &Vec<u8>| parse_x509_certificate(der).is_ok_and(|(rest, _)| rest.is_empty());
        if self.is(CERTIFICATE) {
            self.decode().map(Some)
        } else if self.label.ends_with(CERTIFICATE.as_bytes()) {
            Ok(Some(self.decode()?).filter(is_certificate))
        } else if self.is_private_key() {
            Ok(None)
        } else {
            Ok(self.decode().ok().filter(is_certificate))
        }
    }

    pub fn decode(&self) -> Result<Vec<u8>, PemError> {
        if !self.has_end {
            return Err(PemError::Truncated);
        }
        // rustls decodes private keys in constant time, but only in a block whose label it knows.
        let is_public = self.is(CERTIFICATE) || self.is(CRL);
        let label = if is_public { CERTIFICATE } else { PRIVATE_KEY };
        let mut parts = vec![BEGIN, label.as_bytes(), DASHES, b"\n"];
        parts.extend_from_slice(&self.lines);
        parts.extend([END, label.as_bytes(), DASHES]);
        let text = Zeroizing::new(parts.concat());
        let decoded = <(SectionKind, Vec<u8>)>::from_pem_slice(&text);
        decoded.map(|(_, der)| der).map_err(|_| PemError::Base64)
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
        let lines = std::iter::from_fn(|| rest.next_if(is_data));
        let mut headers: Vec<&[u8]> = lines.collect();
        let is_base64 = |line: &&[u8]| !line.contains(&b':') && !line.trim_ascii().is_empty();
        let lines = headers.split_off(headers.iter().position(is_base64).unwrap_or(0));
        let end = [END, label, DASHES].concat();
        let last = rest.next_if(|line| !line.starts_with(BEGIN));
        let has_end =
            last.is_some_and(|line| boundaries == Boundaries::Lenient || line.starts_with(&end));
        let is_truncated = !has_end && rest.peek().is_none();
        Some(if is_truncated {
            Err(PemError::Truncated)
        } else {
            Ok(Block { label, headers, lines, has_end })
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

/// The certificates under any label, in order; see [`Block::certificate`].
pub fn certificates(text: &[u8]) -> impl Iterator<Item = Result<Vec<u8>, PemError>> {
    let blocks = blocks(text, Boundaries::Strict);
    blocks.filter_map(|block| block.and_then(|block| block.certificate()).transpose())
}

/// Says what a text without a certificate holds instead, and what to do.
pub fn missing_certificate(text: &str) -> String {
    let advice = if text.contains("CERTIFICATE-----") {
        "its certificate has another label, or OpenSSL's trust settings: convert it with `openssl \
         x509 -in FILE -out NEW_FILE`"
    } else if text.contains("CERTIFICATE REQUEST-----") {
        "it holds a certificate signing request: have a CA sign that"
    } else if text.contains("PRIVATE KEY-----") {
        "it holds a private key: are the certificate and key paths swapped?"
    } else if text.contains("PKCS7-----") {
        "convert its PKCS #7 bundle with `openssl pkcs7 -print_certs -in FILE -out NEW_FILE`"
    } else {
        "convert a certificate in DER with `openssl x509 -inform der -in FILE -out NEW_FILE`"
    };
    format!("the file holds no PEM certificate (-----BEGIN CERTIFICATE-----); {advice}")
}

/// The first block that `is_preferred`, or else the very first, which is where Go reads a JWT key.
pub fn preferred_block<'a>(
    text: &'a [u8],
    is_preferred: impl Fn(&Block<'a>) -> bool,
) -> Result<Option<Block<'a>>, PemError> {
    let mut first = None;
    for block in blocks(text, Boundaries::Strict) {
        let block = block?;
        if is_preferred(&block) {
            return Ok(Some(block));
        }
        first.get_or_insert(block);
    }
    Ok(first)
}

pub fn encode(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    ::pem::encode_config(&Pem::new(label, der), config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificates(text: &str) -> Result<Vec<Vec<u8>>, PemError> {
        super::certificates(text.as_bytes()).collect()
    }

    #[test]
    fn line_ends_white_space_comments_and_other_blocks_are_ignored() {
        let plain = encode(CERTIFICATE, b"abcd");
        let encrypted =
            encode(PRIVATE_KEY, b"abc").replace("YWJj", "Proc-Type: 4,ENCRYPTED\n\nYWJj");
        for text in [
            plain.trim_end().to_owned(),
            plain.replace('\n', "\r\n"),
            plain.replace('\n', "\r"),
            plain.replace('\n', " \t\n\n"),
            plain.replace("YWJj", "  YW\nJ j"),
            plain.replace('=', ""),
            plain.replace("YWJj", "Comment: db1\n\nYWJj"),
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
    fn a_certificate_counts_under_any_label_unless_it_has_trust_settings() {
        let made = rcgen::generate_simple_self_signed(["db1".to_owned()]).unwrap();
        let der = made.cert.der().to_vec();
        for label in ["TRUSTED CERTIFICATE", "X509 CERTIFICATE", "CA"] {
            assert_eq!(certificates(&encode(label, &der)), Ok(vec![der.clone()]), "{label}");
        }
        let with_settings = encode("TRUSTED CERTIFICATE", &[&der[..], &[0x30, 0]].concat());
        assert_eq!(certificates(&with_settings), Ok(Vec::new()));
        assert!(missing_certificate(&with_settings).contains("trust settings"));
    }
}
