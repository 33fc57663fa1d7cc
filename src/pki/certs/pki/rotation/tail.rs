//! The CA certificates that follow a leaf in its file, so that old and new roots verify it.
//!
//! Go and webpki try every path. The other libraries try one, and each chooses it differently:
//!
//! - OpenSSL follows the first certificate that fits as an issuer.
//! - NSS follows the one with the latest `notBefore`, and of equals the last.
//! - GnuTLS follows the first too, but looks for a trusted root only at the end of that path: the
//!   issuer or the subject of its last certificate. Since 3.7, it also tries the issuers of the
//!   certificates that are left over.
//!
//! The path that all of them choose must therefore pass through every root.

use std::path::Path;

use super::cross_signatures::CrossSignatures;
use super::{END, Phase};
use crate::certs::pki::cas::ROOT_NAME;
use crate::certs::pki::recovery::to_pem;
use crate::certs::pki::vouched::parse;
use crate::certs::pki::{Pki, Side};
use crate::certs::store::read_public;
use crate::certs::{CertError, CertificateInfo, Purpose};

impl Pki {
    /// The chain that follows a new leaf, in PEM: its issuing CA, and below the client CA each root
    /// cross-signed by its predecessor.
    pub fn tail(&self, purpose: Purpose) -> Result<String, CertError> {
        let Some(signing) = self.hierarchies()?.into_iter().next() else {
            return Ok(String::new());
        };
        let issuing = first_block(&signing.certificates.ca(purpose.side()))?;
        if purpose == Purpose::Peer {
            return Ok(issuing);
        }
        let CrossSignatures { succession, shortcut } = self.cross_signatures(&signing)?;
        if succession.is_empty() {
            // There is no previous root, or its path length let it sign only the client CA. Then its
            // path comes first during the rotation, because most clients know only that root.
            let crossed = to_pem(&shortcut);
            let is_reissuing = self.trusted()?.phase == Phase::Reissuing;
            return Ok(if is_reissuing { crossed + &issuing } else { issuing + &crossed });
        }
        let path = issuing.clone() + &to_pem(&succession);
        let Some(previous) = succession.get(1).filter(|_| purpose == Purpose::Server) else {
            return Ok(path);
        };
        // GnuTLS needs a leftover certificate from the previous root, and one from the current root.
        // The former also shortens the path, for webpki and for an old CA with a path length.
        let shortcut = shortcut.filter(|ca| !displaces(ca, &parse(&issuing)));
        if shortcut.is_none() && !previous.common_name.starts_with(ROOT_NAME) {
            // Takeovers before 1.3.0 stored no shortcut. Without it, any leftover would lock out
            // those who trust only the old intermediate CA.
            return Ok(path);
        }
        Ok(path + &to_pem(&shortcut) + &first_block(&signing.certificates.ca(Side::Peer))?)
    }

    /// The tails of new server and peer certificates, for [`crate::certs::Chains`].
    pub fn tails(&self) -> Result<Vec<String>, CertError> {
        [Purpose::Server, Purpose::Peer].into_iter().map(|purpose| self.tail(purpose)).collect()
    }

    /// The tail of the issuer service's own certificates. Callers pin any trusted root, so it
    /// includes them.
    ///
    /// When a rotation is being aborted, some have pinned the new root, which therefore vouches for
    /// the old client CA. That certificate is shown at no other time: with it, a thief of the old key
    /// could pose as a server for as long as the new root is trusted.
    pub(crate) fn own_tail(&self, purpose: Purpose) -> Result<String, CertError> {
        let have_new_cas_signed = self.renewable_file().exists();
        let to_new_root = match self.trusted()?.phase {
            Phase::Trusting if have_new_cas_signed => {
                first_block(&self.cas.rotation("old").cross())?
            }
            _ => String::new(),
        };
        Ok(self.tail(purpose)? + &to_new_root + &self.roots()?)
    }
}

/// Whether NSS could prefer `ca` to `issuing`. Releases up to 1.0.2 stored cross-signed CAs that are no older.
fn displaces(ca: &CertificateInfo, issuing: &[CertificateInfo]) -> bool {
    issuing
        .iter()
        .any(|issuing| ca.subject == issuing.subject && ca.not_before >= issuing.not_before)
}

/// The first certificate of a PEM file; empty if there is none.
fn first_block(path: &Path) -> Result<String, CertError> {
    let text = read_public(path)?.unwrap_or_default();
    Ok(text.split_inclusive(END).next().unwrap_or_default().to_owned())
}
