//! SRV and PTR queries, and their responses as Go's resolver judges them.

use std::fmt;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};

/// The length of the header, after which the question stands (RFC 1035, section 4.1.1).
const HEADER_BYTES: usize = 12;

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
    question_for(TYPE::SRV, id, name)
}

/// Encodes a query for the records of type `kind`.
pub(super) fn question_for(kind: TYPE, id: u16, name: &str) -> Result<Vec<u8>, DnsError> {
    // simple-dns would skip an empty label, and so ask for another name.
    if name.trim_end_matches('.').split('.').any(str::is_empty) {
        return Err(DnsError::Name);
    }
    let name = Name::new(name).map_err(|_| DnsError::Name)?;
    let mut query = Packet::new_query(id);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(name, kind.into(), CLASS::IN.into(), false));
    query.build_bytes_vec().map_err(|_| DnsError::Name)
}

/// Parses the response to `question`. A response without matching records is `NoSuchHost`.
pub(super) fn response(question: &[u8], bytes: &[u8]) -> Result<Response, DnsError> {
    // The header comes first, because a truncated or failed response may end inside a record.
    if !belongs_to(question, bytes) {
        return Err(DnsError::Unrelated);
    }
    if has_flag(bytes, PacketFlag::TRUNCATION) {
        return Ok(Response::Truncated);
    }
    match header_buffer::rcode(bytes) {
        Ok(RCODE::NoError) => {}
        Ok(RCODE::NameError) => return Err(DnsError::NoSuchHost),
        _ => return Err(DnsError::Refused),
    }
    let query = Packet::parse(question).map_err(|_| DnsError::Name)?;
    let packet = Packet::parse(bytes).map_err(|_| DnsError::Malformed)?;
    let is_empty = packet.answers.is_empty() && packet.additional_records.is_empty();
    let is_conclusive = packet.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)
        || packet.has_flags(PacketFlag::RECURSION_AVAILABLE);
    if is_empty && !is_conclusive {
        return Err(DnsError::LameReferral);
    }
    let mut services = Vec::new();
    for record in &packet.answers {
        // Others, such as the CNAME records that lead to these, are skipped.
        let is_wanted = |wanted: &Question<'_>| {
            record.match_qtype(wanted.qtype) && record.match_qclass(wanted.qclass)
        };
        if query.questions.iter().any(is_wanted) {
            services.push(service(&record.rdata)?);
        }
    }
    // The target "." means that the service is not available (RFC 2782).
    services.retain(|service| !service.host.is_empty());
    if services.is_empty() { Err(DnsError::NoSuchHost) } else { Ok(Response::Services(services)) }
}

/// Whether `bytes` is a response with the ID of `question` that repeats its name, type and class.
/// Servers may change the case of the name, and an error response may omit the question.
fn belongs_to(question: &[u8], bytes: &[u8]) -> bool {
    let has_same_id = header_buffer::id(bytes).ok() == header_buffer::id(question).ok();
    let omits_question = header_buffer::questions(bytes).is_ok_and(|count| count == 0);
    let both = question.get(HEADER_BYTES..).zip(bytes.get(HEADER_BYTES..question.len()));
    let repeats_question = both.is_some_and(|(sent, repeated)| sent.eq_ignore_ascii_case(repeated));
    has_same_id && has_flag(bytes, PacketFlag::RESPONSE) && (omits_question || repeats_question)
}

fn has_flag(bytes: &[u8], flag: PacketFlag) -> bool {
    header_buffer::has_flags(bytes, flag).unwrap_or(false)
}

/// Of a PTR record only `host` is set.
fn service(data: &RData<'_>) -> Result<Service, DnsError> {
    match data {
        RData::SRV(record) => Ok(Service {
            priority: record.priority,
            weight: record.weight,
            host: host(&record.target)?,
            port: record.port,
        }),
        RData::PTR(record) => Ok(Service { priority: 0, weight: 0, host: host(record)?, port: 0 }),
        _ => Err(DnsError::Malformed),
    }
}

/// Rejects characters that host names cannot have. Like Go, it allows underscores.
fn host(name: &Name<'_>) -> Result<String, DnsError> {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid = name.as_bytes().flatten().all(is_allowed);
    is_valid.then(|| name.to_string()).ok_or(DnsError::Malformed)
}
