//! Who holds a certificate. The signer says so by the common name and by SANs in a reserved domain,
//! which no request may contain.

use std::collections::BTreeSet;

use super::{CertificateInfo, member_mark};
use crate::types::hash::sha256;

/// The SAN that only the issuer's certificate has. Clients verify it, so that a member cannot
/// impersonate the issuer with a certificate from the same root. RFC 2606 reserves `.invalid`, so
/// the name never resolves.
pub const ISSUER_NAME: &str = "issuer.etcd.invalid";
/// The common name of the issuer's client certificate, and so its etcd user name.
pub const ISSUER_USER: &str = "etcd-issuer";
/// For [`holder_serial`], in place of a mark.
pub const ALL_MACHINES: &str = "*";

/// Whether a SAN is in the domain of the names that identify members and issuers.
pub fn is_reserved(host: &str) -> bool {
    host.trim_end_matches('.').to_ascii_lowercase().ends_with(".etcd.invalid")
}

/// The mark in the own certificates of the issuer on the machine with the mark `member`. No name
/// has this mark, since none may contain a slash.
pub fn issuer_mark(member: &str) -> String {
    member_mark(&format!("issuer/{member}"))
}

/// The entry of a CRL that stands for all that the CA with this subject has signed for the machines
/// with the mark `holder`. It is one byte longer than the serial numbers of our certificates.
pub fn holder_serial(ca: &str, holder: &str) -> Vec<u8> {
    let hash = sha256(format!("{holder} {ca}").as_bytes());
    std::iter::once(2).chain(hash.into_iter().take(16)).collect()
}

/// For [`holder_serial`], in place of a mark: the client certificates that the name with `mark` covers.
pub fn clients_of(mark: &str) -> String {
    format!("client/{mark}")
}

impl CertificateInfo {
    /// The entries of a CRL that revoke this certificate.
    pub fn crl_serials(&self) -> Vec<Vec<u8>> {
        let mut all = vec![self.serial.clone()];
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
        self.crl_serials().iter().any(|serial| revoked.contains(serial))
    }

    /// Whether this is a peer certificate or an issuer's, or is tied to a member.
    pub fn is_of_machine(&self) -> bool {
        (self.serves && self.connects) || self.is_of_issuer() || self.member_mark().is_some()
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
