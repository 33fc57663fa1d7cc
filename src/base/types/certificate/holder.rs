//! Who holds a certificate, and which entries of a CRL revoke it.
//!
//! The signer states the holder by the common name and by SANs in a reserved domain, which no request
//! may contain. Issuers of all releases keep those SANs in a renewal, so a revocation needs no record
//! of what was signed. Its entries are longer than the serial numbers of our certificates.

use std::collections::BTreeSet;

use super::{CertificateInfo, member_mark};
use crate::types::hash::sha256;
use crate::types::hex::hex;

/// The SAN that only the issuer's certificate has. Clients verify it, so that a member cannot
/// impersonate the issuer with a certificate from the same root. RFC 2606 reserves `.invalid`, so
/// the name never resolves.
pub const ISSUER_NAME: &str = "issuer.etcd.invalid";
/// The common name of the issuer's client certificate.
pub const ISSUER_USER: &str = "etcd-issuer";
/// The common name of the administrator's certificate that each member has.
pub const ADMIN: &str = "admin";
/// For [`holder_serial`], in place of a mark.
pub const ALL_MACHINES: &str = "*";
/// Follows the ID that a certificate shares with its renewals.
pub const HOLDER_DOMAIN: &str = ".holder.etcd.invalid";
/// Follows the number of a machine, in hex.
pub const MACHINE_DOMAIN: &str = ".machine.etcd.invalid";
/// Follows the generation of a client's name, in hex.
pub const GENERATION_DOMAIN: &str = ".generation.etcd.invalid";

/// Whether a SAN is in the domain of the names that identify members and issuers.
pub fn is_reserved(host: &str) -> bool {
    host.trim_end_matches('.').to_ascii_lowercase().ends_with(".etcd.invalid")
}

/// The mark in the own certificates of the issuer on the machine with the mark `member`. No name
/// has this mark, since none may contain a slash.
pub fn issuer_mark(member: &str) -> String {
    member_mark(&format!("issuer/{member}"))
}

fn hashed(kind: u8, text: &str, bytes: usize) -> Vec<u8> {
    std::iter::once(kind).chain(sha256(text.as_bytes()).into_iter().take(bytes)).collect()
}

/// The entry of a CRL that stands for all that the CA with this subject has signed for the machines
/// with the mark `holder`.
pub fn holder_serial(ca: &str, holder: &str) -> Vec<u8> {
    hashed(2, &format!("{holder} {ca}"), 16)
}

/// The entry of a CRL that stands for a holder's ID, or for a fact whose name has a slash.
pub fn named_entry(name: &str) -> Vec<u8> {
    hashed(3, name, 16)
}

/// In place of a mark: the client certificates that the name with `mark` covers.
pub fn clients_of(mark: &str) -> String {
    format!("client/{mark}")
}

/// Whether an entry of a CRL stands for a holder. The Go etcd takes it for a serial number.
pub fn is_identity_entry(entry: &[u8]) -> bool {
    matches!((entry.first(), entry.len()), (Some(2 | 3), 17) | (Some(4), 20))
}

/// The certificates of the name with a mark. Each states a number, or else has zero, and one entry of
/// a CRL revokes those whose number is below a cutoff. Later ones get at least the cutoff.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Numbered by generation.
    Clients(String),
    /// Numbered by machine.
    Machines(String),
    /// Like `Machines`, without the certificates of applications, which may have been copied elsewhere.
    Members(String),
}

impl Scope {
    /// The cutoff comes last, so the entries of a scope are adjacent and in order. They have the 20
    /// bytes that RFC 5280 allows.
    pub fn entry(&self, cutoff: u64) -> Vec<u8> {
        let text = match self {
            Self::Clients(mark) => clients_of(mark),
            Self::Machines(mark) => format!("machine/{mark}"),
            Self::Members(mark) => format!("member/{mark}"),
        };
        [hashed(4, &text, 11), cutoff.to_be_bytes().to_vec()].concat()
    }

    pub fn cutoff(&self, revoked: &BTreeSet<Vec<u8>>) -> u64 {
        let entries = revoked.range(self.entry(0)..=self.entry(u64::MAX));
        let mut cutoffs = entries.filter_map(|entry| entry.get(12..)?.try_into().ok());
        cutoffs.next_back().map_or(0, u64::from_be_bytes)
    }

    /// The SAN that states a number.
    pub fn mark(&self, number: u64) -> String {
        format!("{number:x}{}", self.domain())
    }

    const fn domain(&self) -> &'static str {
        if matches!(self, Self::Clients(_)) { GENERATION_DOMAIN } else { MACHINE_DOMAIN }
    }
}

impl CertificateInfo {
    /// What precedes `domain` in the SANs.
    pub fn labels_in(&self, domain: &'static str) -> impl Iterator<Item = &str> {
        self.dns_names.iter().filter_map(move |name| name.strip_suffix(domain))
    }

    /// The SANs that are host names or addresses.
    pub fn real_hosts(&self) -> Vec<&str> {
        self.hosts.iter().map(String::as_str).filter(|host| !is_reserved(host)).collect()
    }

    pub fn number_in(&self, domain: &'static str) -> Option<u64> {
        self.labels_in(domain).filter_map(|label| u64::from_str_radix(label, 16).ok()).max()
    }

    /// The ID that this certificate shares with its renewals. Releases before 0.24.0 state none, so the
    /// serial number stands in, and the next renewal states that.
    pub fn holder_id(&self) -> String {
        self.labels_in(HOLDER_DOMAIN).next().map_or_else(|| hex(&self.serial), str::to_owned)
    }

    pub fn states_holder(&self) -> bool {
        self.labels_in(HOLDER_DOMAIN).next().is_some()
    }

    /// The entry of a CRL that revokes all certificates with this one's [`Self::holder_id`].
    pub fn holder_entry(&self) -> Vec<u8> {
        named_entry(&self.holder_id())
    }

    /// Each scope of this certificate, with its number there.
    pub fn scopes(&self) -> Vec<(Scope, u64)> {
        let scopes = [
            (!self.serves).then(|| Scope::Clients(member_mark(self.name()))),
            self.belongs_to_machine().then(|| Scope::Machines(self.holder())),
            self.belongs_to_member().then(|| Scope::Members(self.holder())),
        ];
        let numbered = |scope: Scope| (self.number_in(scope.domain()).unwrap_or(0), scope);
        scopes.into_iter().flatten().map(numbered).map(|(number, scope)| (scope, number)).collect()
    }

    /// The entries of a CRL that revoke this certificate, apart from those of its scopes.
    pub fn crl_serials(&self) -> Vec<Vec<u8>> {
        let mut all = vec![self.serial.clone(), self.holder_entry()];
        if self.is_of_machine() {
            all.push(holder_serial(&self.issuer, &self.holder()));
            all.push(holder_serial(&self.issuer, ALL_MACHINES));
        }
        if !self.serves {
            let marks = self.holder_marks();
            all.extend(marks.iter().map(|mark| holder_serial(&self.issuer, &clients_of(mark))));
        }
        all
    }

    pub fn is_among(&self, revoked: &BTreeSet<Vec<u8>>) -> bool {
        !revoked.is_empty()
            && (self.crl_serials().iter().any(|serial| revoked.contains(serial))
                || self.scopes().iter().any(|(scope, number)| *number < scope.cutoff(revoked)))
    }

    /// Whether this is a peer certificate or an issuer's, or is tied to a member.
    pub fn is_of_machine(&self) -> bool {
        (self.serves && self.connects) || self.is_of_issuer() || self.member_mark().is_some()
    }

    /// False for a client that only has the name of a machine.
    pub fn belongs_to_machine(&self) -> bool {
        self.serves || self.is_of_machine()
    }

    /// Like [`Self::belongs_to_machine`], but false for an application that has enrolled there.
    pub fn belongs_to_member(&self) -> bool {
        self.serves || self.is_of_issuer() || (self.is_of_machine() && self.name() == ADMIN)
    }

    /// Whether this has the name of a certificate that an issuer makes for itself.
    pub fn is_of_issuer(&self) -> bool {
        [ISSUER_NAME, ISSUER_USER].contains(&self.common_name.as_str())
    }

    /// The marks of all names whose revocation covers this certificate, the newest last.
    pub fn holder_marks(&self) -> Vec<String> {
        let own = member_mark(self.name());
        let others = self.member_marks().filter(|mark| **mark != own).cloned().collect();
        [vec![own], others].concat()
    }

    /// The mark of the member that got this certificate, or else that of its own name.
    pub fn holder(&self) -> String {
        self.member_mark().cloned().unwrap_or_else(|| member_mark(self.name()))
    }

    /// Whether revoking `name` covers this certificate.
    pub fn is_held_by(&self, name: &str) -> bool {
        self.holder_marks().contains(&member_mark(name))
    }
}
