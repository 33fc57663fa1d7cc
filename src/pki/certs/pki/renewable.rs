//! The certificates of the old CAs that new CAs renew. The old keys may be stolen, so the operator
//! reviews this list, it is fixed when the new CAs begin to sign, and every renewal is checked
//! against it.

use std::path::PathBuf;

use super::hierarchy::is_issued_by_any;
use super::{Phase, Pki, Trusted};
use crate::certs::store::{New, certificates_in, read, write_all};
use crate::certs::{CertError, CertificateInfo};

impl Pki {
    pub(super) fn renewable_file(&self) -> PathBuf {
        self.cas.rotation_dir().join("renewable.crt")
    }

    /// What the new CAs renew, or would if they began to sign now; sorted by name. A certificate
    /// with a successor is included, since a copy of its key may remain.
    pub fn renewable(&self) -> Result<Vec<CertificateInfo>, CertError> {
        let path = self.renewable_file();
        let mut found = match (self.trusted()?.phase, read(&path)?) {
            (Phase::Finishing, _) => Vec::new(),
            (Phase::Reissuing, Some(text)) if text.is_empty() => Vec::new(),
            (Phase::Reissuing, Some(text)) => {
                CertificateInfo::from_pem(&path.display().to_string(), &text)?
            }
            (phase, _) => self.candidates(phase)?,
        };
        let revoked = self.revoked_serials()?;
        found.retain(|info| !info.is_among(&revoked));
        Ok(found)
    }

    /// The old CAs' unexpired records, and their certificates in this directory, which root renews
    /// even after they have expired. Issuers do not renew their own, but make new ones.
    fn candidates(&self, phase: Phase) -> Result<Vec<CertificateInfo>, CertError> {
        let mut known = self.issued()?;
        known.retain(|info| info.not_after >= self.now.as_secs().cast_signed());
        for (_, files) in self.layout.leaves() {
            known.extend(certificates_in(&files.certificate).into_iter().next());
        }
        let old = self.hierarchies()?.into_iter().nth(usize::from(phase == Phase::Reissuing));
        let mut found = Vec::new();
        for info in known {
            if !info.is_of_issuer()
                && is_issued_by_any(old.as_slice(), &info)?
                && self.has_signed(&info)?
            {
                found.push(info);
            }
        }
        found.sort_by(|a, b| {
            (a.name(), a.not_before, &a.der).cmp(&(b.name(), b.not_before, &b.der))
        });
        found.dedup();
        Ok(found)
    }

    /// Lets the new CAs sign, and renew exactly these certificates of the old ones. Does nothing
    /// unless both are trusted and the old ones sign.
    pub fn sign_with_new(&self, renewable: &[CertificateInfo]) -> Result<Trusted, CertError> {
        if self.trusted()?.phase != Phase::Trusting {
            return self.trusted();
        }
        for info in renewable {
            self.record_if_missing(info)?;
        }
        let text: String = renewable.iter().map(CertificateInfo::to_pem).collect();
        write_all(&[New::private(&self.renewable_file(), &text, self.ca_owner)])?;
        self.advance(Phase::Reissuing)
    }

    /// Whether a replacement of the CAs forbids signing anything by right of this certificate.
    pub fn is_left_behind(&self, info: &CertificateInfo) -> Result<bool, CertError> {
        Ok(self.trusted()?.phase == Phase::Reissuing
            && !self.is_issued_by_current_cas(info)?
            && !self.renewable()?.contains(info))
    }
}
