//! The DNS wire format (RFC 1035, section 4) of SRV and PTR queries and their responses.
//!
//! It is written here because the crate hickory-resolver would add forty dependencies.

use std::fmt;

/// The record types SRV (RFC 2782) and PTR, and the class IN.
pub(super) const SRV: u16 = 33;
pub(super) const PTR: u16 = 12;
const INTERNET: u16 = 1;
const HEADER: usize = 12;
/// The header bits QR, TC and RD (RFC 1035, section 4.1.1).
const IS_RESPONSE: u16 = 0x8000;
const TRUNCATED: u16 = 0x0200;
const RECURSION_DESIRED: u16 = 0x0100;
/// The header bits AA and RA. An empty response with neither is a lame referral.
const IS_AUTHORITATIVE: u16 = 0x0400;
const RECURSION_AVAILABLE: u16 = 0x0080;
const CODE: u16 = 0x000f;
const NO_SUCH_NAME: u16 = 3;
/// Maximum lengths of a label and of a domain name (RFC 1035, section 2.3.4).
const LABEL: usize = 63;
const NAME: usize = 255;

/// The target of an SRV record (RFC 2782).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Targets with a lower priority are tried first.
    pub priority: u16,
    /// The relative weight among targets of the same priority.
    pub weight: u16,
    /// The target's host name, without the trailing dot.
    pub host: String,
    /// The target's TCP port.
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Response {
    Services(Vec<Service>),
    /// The response did not fit into a UDP datagram; repeat the query over TCP.
    Truncated,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DnsError {
    /// The queried name is not a valid domain name.
    Name,
    NoSuchHost,
    /// Any RCODE other than NOERROR and NXDOMAIN.
    Refused,
    /// The DNS server is neither authoritative nor recursive.
    LameReferral,
    Malformed,
    /// The DNS response belongs to another query.
    Unrelated,
    Timeout,
    Io(String),
}

impl fmt::Display for DnsError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Name | Self::NoSuchHost => "no such host",
            Self::Refused => "server misbehaving",
            Self::LameReferral => "lame referral",
            Self::Malformed => "cannot unmarshal DNS message",
            Self::Unrelated => "the DNS response does not match the query",
            Self::Timeout => "i/o timeout",
            Self::Io(text) => text,
        })
    }
}

#[cfg(any(test, feature = "testing"))]
pub(super) fn question(id: u16, name: &str) -> Result<Vec<u8>, DnsError> {
    question_for(SRV, id, name)
}

/// Encodes a query for the records of type `kind`.
pub(super) fn question_for(kind: u16, id: u16, name: &str) -> Result<Vec<u8>, DnsError> {
    let mut out = Vec::with_capacity(HEADER + name.len() + 6);
    for word in [id, RECURSION_DESIRED, 1, 0, 0, 0] {
        out.extend(word.to_be_bytes());
    }
    for label in name.trim_end_matches('.').split('.') {
        let length = u8::try_from(label.len()).map_err(|_| DnsError::Name)?;
        if label.is_empty() || label.len() > LABEL {
            return Err(DnsError::Name);
        }
        out.push(length);
        out.extend(label.as_bytes());
    }
    out.push(0);
    if out.len() - HEADER > NAME {
        return Err(DnsError::Name);
    }
    out.extend([kind, INTERNET].iter().flat_map(|word| word.to_be_bytes()));
    Ok(out)
}

/// Parses the response to `question`. A response without matching records is `NoSuchHost`.
pub(super) fn response(question: &[u8], bytes: &[u8]) -> Result<Response, DnsError> {
    if bytes.len() < HEADER || bytes.get(..2) != question.get(..2) {
        return Err(DnsError::Unrelated);
    }
    let mut reader = Reader { bytes, at: 2 };
    let flags = reader.word()?;
    let questions = reader.word()?;
    let answers = reader.word()?;
    let _authorities = reader.word()?;
    let additionals = reader.word()?;
    // Error responses may omit the question section.
    if flags & IS_RESPONSE == 0 || (questions > 0 && !repeats(question, bytes)) {
        return Err(DnsError::Unrelated);
    }
    if flags & TRUNCATED != 0 {
        return Ok(Response::Truncated);
    }
    match flags & CODE {
        0 => {}
        NO_SUCH_NAME => return Err(DnsError::NoSuchHost),
        _ => return Err(DnsError::Refused),
    }
    if answers == 0 && additionals == 0 && flags & (IS_AUTHORITATIVE | RECURSION_AVAILABLE) == 0 {
        return Err(DnsError::LameReferral);
    }
    for _ in 0..questions {
        reader.name()?;
        reader.skip(4)?;
    }
    let queried_type = Reader { bytes: question, at: question.len().saturating_sub(4) }.word()?;
    let mut services = Vec::new();
    for _ in 0..answers {
        services.extend(reader.record(queried_type)?);
    }
    if services.is_empty() { Err(DnsError::NoSuchHost) } else { Ok(Response::Services(services)) }
}

/// Whether a response repeats the name, type and class of `question`; servers may change the case
/// of the name.
fn repeats(question: &[u8], response: &[u8]) -> bool {
    let both = question.get(HEADER..).zip(response.get(HEADER..question.len()));
    both.is_some_and(|(sent, repeated)| sent.eq_ignore_ascii_case(repeated))
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn byte(&mut self) -> Result<u8, DnsError> {
        let byte = self.bytes.get(self.at).copied().ok_or(DnsError::Malformed)?;
        self.at += 1;
        Ok(byte)
    }

    fn word(&mut self) -> Result<u16, DnsError> {
        Ok(u16::from_be_bytes([self.byte()?, self.byte()?]))
    }

    fn skip(&mut self, count: usize) -> Result<(), DnsError> {
        self.at += count;
        if self.at > self.bytes.len() { Err(DnsError::Malformed) } else { Ok(()) }
    }

    /// Reads a resource record; `None` if it has another type, such as CNAME. Of a PTR record only
    /// `host` is set.
    fn record(&mut self, queried_type: u16) -> Result<Option<Service>, DnsError> {
        self.name()?;
        let kind = (self.word()?, self.word()?);
        self.skip(4)?;
        let end = usize::from(self.word()?) + self.at;
        let service = if kind == (queried_type, INTERNET) {
            let (priority, weight, port) = if queried_type == SRV {
                (self.word()?, self.word()?, self.word()?)
            } else {
                (0, 0, 0)
            };
            let host = self.name()?;
            // The target "." means that the service is not available (RFC 2782).
            (!host.is_empty()).then_some(Service { priority, weight, host, port })
        } else {
            None
        };
        self.at = end;
        if end > self.bytes.len() { Err(DnsError::Malformed) } else { Ok(service) }
    }

    /// Reads a domain name, following compression pointers (RFC 1035, section 4.1.4).
    fn name(&mut self) -> Result<String, DnsError> {
        let mut name = String::new();
        // The offset after the first compression pointer, where parsing continues.
        let mut behind = None;
        // Each pointer must lead further back, which rules out loops.
        let mut lowest = self.at;
        loop {
            let length = usize::from(self.byte()?);
            match length {
                0 => break,
                1..=LABEL => {
                    let label =
                        self.bytes.get(self.at..self.at + length).ok_or(DnsError::Malformed)?;
                    self.at += length;
                    push(&mut name, label)?;
                }
                0xc0.. => {
                    let target = ((length & 0x3f) << 8) | usize::from(self.byte()?);
                    behind = behind.or(Some(self.at));
                    if target >= lowest {
                        return Err(DnsError::Malformed);
                    }
                    lowest = target;
                    self.at = target;
                }
                _ => return Err(DnsError::Malformed),
            }
        }
        self.at = behind.unwrap_or(self.at);
        Ok(name)
    }
}

/// Appends a label to a host name; rejects characters that host names cannot have.
fn push(name: &mut String, label: &[u8]) -> Result<(), DnsError> {
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let text = std::str::from_utf8(label).ok().filter(|_| label.iter().all(fits));
    let text = text.filter(|text| name.len() + text.len() < NAME).ok_or(DnsError::Malformed)?;
    if !name.is_empty() {
        name.push('.');
    }
    name.push_str(text);
    Ok(())
}
