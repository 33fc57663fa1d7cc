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
        let crossed = first_block(&signing.keys.cross())?;
        let succession = parse(&read_public(&signing.keys.succession())?.unwrap_or_default());
        if succession.is_empty() {
            // There is no previous root, or its path length let it sign only the client CA. Then its
            // path comes first during the rotation, because most clients know only that root.
            let is_reissuing = self.trusted()?.phase == Phase::Reissuing;
            return Ok(if is_reissuing { crossed + &issuing } else { issuing + &crossed });
        }
        let path = issuing.clone() + &to_pem(&succession);
        let has_several_successors =
            succession.get(1).is_some_and(|previous| previous.common_name.starts_with(ROOT_NAME));
        if purpose != Purpose::Server || !has_several_successors {
            return Ok(path);
        }
        // GnuTLS needs a leftover certificate from the previous root, and one from the current root.
        // The former also shortens the path, for webpki and for an old CA with a path length.
        let mut shortcut = parse(&crossed);
        shortcut.retain(|ca| !succession.contains(ca) && is_older(ca, &parse(&issuing)));
        Ok(path + &to_pem(&shortcut) + &first_block(&signing.certificates.ca(Side::Peer))?)
    }

    /// The tails of new server and peer certificates, for [`crate::certs::Chains`].
    pub fn tails(&self) -> Result<Vec<String>, CertError> {
        [Purpose::Server, Purpose::Peer].into_iter().map(|purpose| self.tail(purpose)).collect()
    }

    /// The tail of the issuer service's own certificates. Callers pin any trusted root, also the new
    /// one when a rotation is being aborted, so it includes them and leads to each.
    pub(crate) fn own_tail(&self, purpose: Purpose) -> Result<String, CertError> {
        let to_new_root = match self.trusted()?.phase {
            Phase::Trusting => first_block(&self.cas.rotation("old").cross())?,
            _ => String::new(),
        };
        Ok(self.tail(purpose)? + &to_new_root + &self.roots()?)
    }
}

/// Whether NSS prefers `issuing` to `ca`. Releases up to 1.0.2 stored cross-signed CAs that are no older.
fn is_older(ca: &CertificateInfo, issuing: &[CertificateInfo]) -> bool {
    issuing.iter().all(|issuing| ca.not_before < issuing.not_before)
}

/// The first certificate of a PEM file; empty if there is none.
fn first_block(path: &Path) -> Result<String, CertError> {
    let text = read_public(path)?.unwrap_or_default();
    Ok(text.split_inclusive(END).next().unwrap_or_default().to_owned())
}
