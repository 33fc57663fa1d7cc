//! The two messages of a look-up (RFC 1035, section 4): the question for SRV or PTR records, and the answer.

use std::fmt;

/// Types and class asked for: SRV (RFC 2782), PTR, Internet.
pub(super) const SRV: u16 = 33;
pub(super) const PTR: u16 = 12;
const INTERNET: u16 = 1;
const HEADER: usize = 12;
/// Flags: "this is an answer", "it was cut", "please ask others", and the code of what went wrong.
const IS_ANSWER: u16 = 0x8000;
const IS_CUT: u16 = 0x0200;
const ASK_OTHERS: u16 = 0x0100;
/// Flags of which a server sets one if its word counts: it has the zone, or it asks others.
const IS_AUTHORITATIVE: u16 = 0x0400;
const RECURSION_AVAILABLE: u16 = 0x0080;
const CODE: u16 = 0x000f;
const NO_SUCH_NAME: u16 = 3;
/// Longest label and longest name.
const LABEL: usize = 63;
const NAME: usize = 255;

/// Where a service is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Lower ones come first.
    pub priority: u16,
    /// Its share among those of the same priority.
    pub weight: u16,
    /// The host, without the dot at its end.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// What a server answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Services(Vec<Service>),
    /// It did not fit; TCP brings the whole.
    TooLong,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The name is none.
    Name,
    NoSuchHost,
    /// The server could not or would not.
    Refused,
    /// The server neither has the zone nor asks others.
    LameReferral,
    Malformed,
    /// The answer is to another question.
    Stranger,
    Silent,
    /// What the system said.
    Io(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Name | Self::NoSuchHost => "no such host",
            Self::Refused => "server misbehaving",
            Self::LameReferral => "lame referral",
            Self::Malformed => "cannot unmarshal DNS message",
            Self::Stranger => "the answer is to another question",
            Self::Silent => "i/o timeout",
            Self::Io(text) => text,
        })
    }
}

#[cfg(any(test, fuzzing))]
pub(super) fn question(id: u16, name: &str) -> Result<Vec<u8>, Fault> {
    question_for(SRV, id, name)
}

/// The question for the records of one type that `name` has.
///
/// # Errors
/// If the name is none.
pub(super) fn question_for(kind: u16, id: u16, name: &str) -> Result<Vec<u8>, Fault> {
    let mut out = Vec::with_capacity(HEADER + name.len() + 6);
    for word in [id, ASK_OTHERS, 1, 0, 0, 0] {
        out.extend(word.to_be_bytes());
    }
    for label in name.trim_end_matches('.').split('.') {
        let length = u8::try_from(label.len()).map_err(|_| Fault::Name)?;
        if label.is_empty() || label.len() > LABEL {
            return Err(Fault::Name);
        }
        out.push(length);
        out.extend(label.as_bytes());
    }
    out.push(0);
    if out.len() - HEADER > NAME {
        return Err(Fault::Name);
    }
    out.extend([kind, INTERNET].iter().flat_map(|word| word.to_be_bytes()));
    Ok(out)
}

/// Reads the answer to `question`.
///
/// # Errors
/// If it is no answer to it, or one without a service.
pub(super) fn answer(question: &[u8], bytes: &[u8]) -> Result<Answer, Fault> {
    if bytes.len() < HEADER || bytes.get(..2) != question.get(..2) {
        return Err(Fault::Stranger);
    }
    let mut reader = Reader { bytes, at: 2 };
    let (flags, questions, answers) = (reader.word()?, reader.word()?, reader.word()?);
    let (_authorities, additionals) = (reader.word()?, reader.word()?);
    // Refusals may come without the question.
    if flags & IS_ANSWER == 0 || (questions > 0 && !repeats(question, bytes)) {
        return Err(Fault::Stranger);
    }
    if flags & IS_CUT != 0 {
        return Ok(Answer::TooLong);
    }
    match flags & CODE {
        0 => {}
        NO_SUCH_NAME => return Err(Fault::NoSuchHost),
        _ => return Err(Fault::Refused),
    }
    if answers == 0 && additionals == 0 && flags & (IS_AUTHORITATIVE | RECURSION_AVAILABLE) == 0 {
        return Err(Fault::LameReferral);
    }
    for _ in 0..questions {
        reader.name()?;
        reader.skip(4)?;
    }
    let asked = Reader { bytes: question, at: question.len().saturating_sub(4) }.word()?;
    let mut services = Vec::new();
    for _ in 0..answers {
        services.extend(reader.record(asked)?);
    }
    if services.is_empty() { Err(Fault::NoSuchHost) } else { Ok(Answer::Services(services)) }
}

/// Whether a response begins with the name, type and class of `question`; servers may change the case of the name.
fn repeats(question: &[u8], response: &[u8]) -> bool {
    let both = question.get(HEADER..).zip(response.get(HEADER..question.len()));
    both.is_some_and(|(asked, repeated)| asked.eq_ignore_ascii_case(repeated))
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn byte(&mut self) -> Result<u8, Fault> {
        let byte = self.bytes.get(self.at).copied().ok_or(Fault::Malformed)?;
        self.at += 1;
        Ok(byte)
    }

    fn word(&mut self) -> Result<u16, Fault> {
        Ok(u16::from_be_bytes([self.byte()?, self.byte()?]))
    }

    fn skip(&mut self, count: usize) -> Result<(), Fault> {
        self.at += count;
        if self.at > self.bytes.len() { Err(Fault::Malformed) } else { Ok(()) }
    }

    /// A record; nothing if it is of another type, such as the aliases on the way. A PTR record has only a host.
    fn record(&mut self, asked: u16) -> Result<Option<Service>, Fault> {
        self.name()?;
        let kind = (self.word()?, self.word()?);
        self.skip(4)?;
        let end = usize::from(self.word()?) + self.at;
        let service = if kind == (asked, INTERNET) {
            let (priority, weight, port) =
                if asked == SRV { (self.word()?, self.word()?, self.word()?) } else { (0, 0, 0) };
            let host = self.name()?;
            // "Decidedly not available", as RFC 2782 has it.
            (!host.is_empty()).then_some(Service { priority, weight, host, port })
        } else {
            None
        };
        self.at = end;
        if end > self.bytes.len() { Err(Fault::Malformed) } else { Ok(service) }
    }

    /// A name, whose end may be somewhere before it (RFC 1035, section 4.1.4).
    fn name(&mut self) -> Result<String, Fault> {
        let mut name = String::new();
        // Where reading goes on behind the name, once it has led elsewhere.
        let mut behind = None;
        // Each jump must go further back, so that there is an end to them.
        let mut lowest = self.at;
        loop {
            let length = usize::from(self.byte()?);
            match length {
                0 => break,
                1..=LABEL => {
                    let label =
                        self.bytes.get(self.at..self.at + length).ok_or(Fault::Malformed)?;
                    self.at += length;
                    push(&mut name, label)?;
                }
                0xc0.. => {
                    let target = ((length & 0x3f) << 8) | usize::from(self.byte()?);
                    behind = behind.or(Some(self.at));
                    if target >= lowest {
                        return Err(Fault::Malformed);
                    }
                    (lowest, self.at) = (target, target);
                }
                _ => return Err(Fault::Malformed),
            }
        }
        self.at = behind.unwrap_or(self.at);
        Ok(name)
    }
}

/// Appends a label of a host name; what can be none is refused.
fn push(name: &mut String, label: &[u8]) -> Result<(), Fault> {
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let text = std::str::from_utf8(label).ok().filter(|_| label.iter().all(fits));
    let text = text.filter(|text| name.len() + text.len() < NAME).ok_or(Fault::Malformed)?;
    if !name.is_empty() {
        name.push('.');
    }
    name.push_str(text);
    Ok(())
}
