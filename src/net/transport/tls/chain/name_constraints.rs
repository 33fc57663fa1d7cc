//! Name constraints (RFC 5280, section 4.2.1.10), as Go's `crypto/x509` applies them.
//!
//! They bind the DNS names, IP addresses, email addresses and URIs among the alternative names of
//! every certificate below the CA. A domain always includes its subdomains. Constraints on other
//! kinds of names, such as `directoryName`, are ignored unless the extension is critical.
//!
//! Some names cannot be checked against a constraint, such as a URI without a host or an email
//! address with a quoted local part. Unlike Go, this module accepts such a name unless a CA has a
//! constraint for the same kind of name.

use std::net::IpAddr;

use super::Refusal;
use super::extensions::{ALTERNATIVE_NAMES, Extensions, NAME_CONSTRAINTS};
use etcd_base::types::der;

const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
/// Bounds the work for one CA, which is the product of its constraints and the names below it.
const MAX_COMPARISONS: usize = 250_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Email,
    Dns,
    Uri,
    Ip,
}

impl Kind {
    /// The kind of a `GeneralName`, if Go knows it.
    fn of(tag: u8) -> Option<Self> {
        match tag {
            0x81 => Some(Self::Email),
            0x82 => Some(Self::Dns),
            0x86 => Some(Self::Uri),
            0x87 => Some(Self::Ip),
            _ => None,
        }
    }

    fn describe(self, name: &[u8]) -> String {
        let text = String::from_utf8_lossy(name);
        match (self, ip_address(name)) {
            (Self::Email, _) => format!("email address {text:?}"),
            (Self::Dns, _) => format!("DNS name {text:?}"),
            (Self::Uri, _) => format!("URI {text:?}"),
            (Self::Ip, Some(address)) => format!("IP address \"{address}\""),
            (Self::Ip, None) => format!("IP address {name:?}"),
        }
    }
}

/// The parts of a name, or of a constraint, that are compared.
#[derive(Clone, Copy)]
enum Name<'a> {
    Domain(&'a str),
    /// The local part and the domain of an email address.
    Mailbox(&'a str, &'a str),
    /// In a constraint, the mask follows the address.
    Ip(&'a [u8]),
}

impl<'a> Name<'a> {
    fn read(kind: Kind, bytes: &'a [u8]) -> Option<Self> {
        let text = || str::from_utf8(bytes).ok();
        match kind {
            Kind::Ip => ip_address(bytes).map(|_| Self::Ip(bytes)),
            Kind::Dns => valid_domain(text()?).map(Self::Domain),
            Kind::Uri => valid_domain(uri_host(text()?)?).map(Self::Domain),
            Kind::Email => {
                let (local, domain) = text()?.rsplit_once('@')?;
                // Quoting would give an excluded mailbox a second spelling.
                let is_plain = !local.is_empty() && !local.contains(['"', '\\', '@']);
                is_plain.then_some(Self::Mailbox(local, valid_domain(domain)?))
            }
        }
    }

    fn read_constraint(kind: Kind, bytes: &'a [u8]) -> Option<Self> {
        match kind {
            Kind::Ip => matches!(bytes.len(), 8 | 32).then_some(Self::Ip(bytes)),
            Kind::Email if bytes.contains(&b'@') => Self::read(kind, bytes),
            _ if bytes.is_empty() => Some(Self::Domain("")),
            _ => {
                let text = str::from_utf8(bytes).ok()?;
                valid_domain(text.strip_prefix('.').unwrap_or(text)).map(|_| Self::Domain(text))
            }
        }
    }

    fn is_within(self, constraint: Self) -> bool {
        match (self, constraint) {
            (Self::Domain(domain) | Self::Mailbox(_, domain), Self::Domain(suffix)) => {
                is_in_domain(domain, suffix)
            }
            (Self::Mailbox(local, domain), Self::Mailbox(other_local, other_domain)) => {
                local == other_local && domain.eq_ignore_ascii_case(other_domain)
            }
            (Self::Ip(address), Self::Ip(range)) if range.len() == 2 * address.len() => {
                let (network, mask) = range.split_at(address.len());
                address.iter().zip(network).zip(mask).all(|((a, b), mask)| (a ^ b) & mask == 0)
            }
            _ => false,
        }
    }

    /// Whether this is a wildcard that also stands for the host that `constraint` names.
    fn covers(self, constraint: Self) -> bool {
        let (Self::Domain(name), Self::Domain(host)) = (self, constraint) else { return false };
        name.split_once('.').zip(host.split_once('.')).is_some_and(|((label, own), (_, other))| {
            label.starts_with('*') && own.eq_ignore_ascii_case(other)
        })
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn valid_domain(text: &str) -> Option<&str> {
    let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic());
    (is_printable && !text.split('.').any(str::is_empty)).then_some(text)
}

/// An empty suffix matches every domain, and one with a leading dot only subdomains.
fn is_in_domain(domain: &str, suffix: &str) -> bool {
    let start = domain.len().checked_sub(suffix.len());
    start.and_then(|start| domain.split_at_checked(start)).is_some_and(|(head, tail)| {
        let is_at_label = head.is_empty() || head.ends_with('.') || suffix.starts_with('.');
        suffix.is_empty() || (is_at_label && tail.eq_ignore_ascii_case(suffix))
    })
}

/// The host of a URI, if it has one that is neither an IP address nor escaped.
fn uri_host(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let address = authority.rsplit('@').next()?;
    let (host, port) = address.split_once(':').unwrap_or((address, ""));
    let is_valid = !scheme.contains([':', '/', '?', '#'])
        && !authority.contains(['\\', '['])
        && !host.contains('%')
        && host.parse::<IpAddr>().is_err()
        && port.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then_some(host)
}

/// The name constraints of one CA.
#[derive(Default)]
struct Constraints<'a> {
    permitted: Vec<(Kind, Name<'a>)>,
    excluded: Vec<(Kind, Name<'a>)>,
}

impl<'a> Constraints<'a> {
    fn read(ca: &Extensions<'a>) -> Result<Self, Refusal> {
        let is_critical = ca.get(NAME_CONSTRAINTS).is_some_and(|extension| extension.is_critical);
        let mut constraints = Self::default();
        for (tag, subtrees) in ca.elements(NAME_CONSTRAINTS)? {
            let list = match tag {
                PERMITTED => &mut constraints.permitted,
                EXCLUDED => &mut constraints.excluded,
                _ => return Err(Refusal::Malformed),
            };
            for (_, subtree) in der::all(subtrees).ok_or(Refusal::Malformed)? {
                let (tag, base, _) = der::read(subtree).ok_or(Refusal::Malformed)?;
                if let Some(kind) = Kind::of(tag) {
                    list.push((kind, Name::read_constraint(kind, base).ok_or(Refusal::Malformed)?));
                } else if is_critical {
                    return Err(Refusal::CriticalNameConstraint);
                }
            }
        }
        Ok(constraints)
    }

    fn check(&self, kind: Kind, bytes: &[u8]) -> Result<(), Refusal> {
        let [permitted, excluded] = [&self.permitted, &self.excluded].map(|list| {
            list.iter().filter(|(of, _)| *of == kind).map(|(_, name)| *name).collect::<Vec<_>>()
        });
        if permitted.is_empty() && excluded.is_empty() {
            return Ok(());
        }
        let refuse = |why| Err(Refusal::Name { name: kind.describe(bytes), why });
        let Some(name) = Name::read(kind, bytes) else {
            return refuse("cannot be matched against constraints");
        };
        if !permitted.is_empty() && !permitted.iter().any(|one| name.is_within(*one)) {
            return refuse("is not permitted by any constraint");
        }
        if excluded.iter().any(|one| name.is_within(*one) || name.covers(*one)) {
            return refuse("is excluded by a constraint");
        }
        Ok(())
    }
}

/// Checks the names in a path, which runs from the leaf to the trusted CA.
pub(super) fn check(path: &[Extensions<'_>]) -> Result<(), Refusal> {
    let constrained = path.iter().enumerate().filter(|(_, ca)| ca.get(NAME_CONSTRAINTS).is_some());
    for (position, ca) in constrained {
        let constraints = Constraints::read(ca)?;
        let mut names = Vec::new();
        for below in path.iter().take(position) {
            names.extend(below.elements(ALTERNATIVE_NAMES)?);
        }
        let count = constraints.permitted.len() + constraints.excluded.len();
        if names.len().saturating_mul(count) > MAX_COMPARISONS {
            return Err(Refusal::TooManyConstraints);
        }
        let mut known = names.into_iter().filter_map(|(tag, name)| Some((Kind::of(tag)?, name)));
        known.try_for_each(|(kind, name)| constraints.check(kind, name))?;
    }
    Ok(())
}
