//! Who holds a certificate. The signer says so by the common name and by SANs in a reserved domain,
//! which no request may contain.

use super::{CertificateInfo, member_mark};

/// Whether a SAN is in the domain of the names that identify members and issuers.
pub fn is_reserved(host: &str) -> bool {
    host.trim_end_matches('.').to_ascii_lowercase().ends_with(".etcd.invalid")
}

impl CertificateInfo {
    /// The marks of all names whose revocation covers this certificate, the newest last.
    pub fn holder_marks(&self) -> Vec<String> {
        let own = member_mark(self.name());
        let others = self.member_marks().filter(|mark| **mark != own).cloned().collect();
        [vec![own], others].concat()
    }

    /// Whether revoking `name` covers this certificate.
    pub fn is_held_by(&self, name: &str) -> bool {
        self.holder_marks().contains(&member_mark(name))
    }
}
