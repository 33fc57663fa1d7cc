//! The certificates by which earlier roots vouch for the present one, their limits, and their end.
//!
//! An entry of the CRLs ends them, so the end reaches every issuer and every backup as a revocation does.

use std::collections::BTreeSet;

use super::Phase;
use crate::certs::pki::hierarchy::CaHierarchy;
use crate::certs::pki::vouched::parse;
use crate::certs::pki::{Layout, Pki};
use crate::certs::store::{certificates_in, read_public};
use crate::certs::{CertError, CertificateInfo};
use etcd_base::types::certificate::named_entry;
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;

#[derive(Debug, Default)]
pub(super) struct CrossSignatures {
    /// The root signed by its predecessor, that one by its own, and so on.
    pub(super) succession: Vec<CertificateInfo>,
    /// A client CA that the previous root has signed.
    pub(super) shortcut: Option<CertificateInfo>,
}

impl CrossSignatures {
    pub(super) fn is_empty(&self) -> bool {
        self.succession.is_empty() && self.shortcut.is_none()
    }
}

/// Why a client with an old `ca.crt` may refuse a cross-signed chain. No chain avoids these limits,
/// so a plan names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainLimit {
    /// nginx allows one CA between a server and the root. OpenSSL follows only one path, and the
    /// path of that length has to lead to the new root.
    Depth,
    /// GnuTLS finds only the newest two roots and the oldest, and Java follows at most five CAs.
    /// Each rotation also uses up one step of a foreign CA's path length.
    EarlierRoots,
    /// The old root cannot sign the new one, so there is a separate path to each.
    PathLength,
}

impl ChainLimit {
    /// A verification depth that exceeds every chain.
    pub const SAFE_DEPTH: u32 = 10;

    /// The change, its limit and the cure, as a line of a plan.
    pub fn change(self) -> String {
        match self {
            Self::Depth => format!(
                "add a CA to the servers' chain, for clients that keep the old ca.crt. nginx refuses \
                 that chain at its default depth: set proxy_ssl_verify_depth and \
                 grpc_ssl_verify_depth to {} beforehand",
                Self::SAFE_DEPTH
            ),
            Self::EarlierRoots => "keep the cross-signatures of earlier roots. Clients may refuse those \
                 if they use GnuTLS or Java, or trust a CA with a path length constraint: give such \
                 clients the present ca.crt beforehand"
                .to_owned(),
            Self::PathLength => "have the old root sign only the new client CA, because it has a path \
                 length constraint. OpenSSL, NSS and GnuTLS then need both roots: give such clients \
                 ca.crt as soon as it has both"
                .to_owned(),
        }
    }
}

/// The entry of a CRL which ends the cross-signatures of the root in `cas`, and of no later one.
fn end_entry(cas: &Layout) -> Vec<u8> {
    let root = certificates_in(&cas.root()).into_iter().next().unwrap_or_default();
    named_entry(&format!("cross-signing/ended/{}", hex(&sha256(&root.spki))))
}

impl Pki {
    pub(super) fn cross_signatures(&self, of: &CaHierarchy) -> Result<CrossSignatures, CertError> {
        let succession = parse(&read_public(&of.keys.succession())?.unwrap_or_default());
        let crossed = parse(&read_public(&of.keys.cross())?.unwrap_or_default());
        let shortcut = crossed.into_iter().next().filter(|ca| !succession.contains(ca));
        let stored = CrossSignatures { succession, shortcut };
        if stored.is_empty() || self.revoked_serials()?.contains(&end_entry(&of.certificates)) {
            return Ok(CrossSignatures::default());
        }
        Ok(stored)
    }

    /// Those of the CAs that are not new in a rotation.
    pub(super) fn own_cross_signatures(&self) -> Result<CrossSignatures, CertError> {
        let cas = &self.cas;
        self.cross_signatures(&CaHierarchy { certificates: cas.clone(), keys: cas.clone() })
    }

    /// The limits of the chain that a rotation of the present CAs leads to.
    pub fn rotation_limits(&self) -> Result<Vec<ChainLimit>, CertError> {
        let mut limits = vec![match self.may_have_successors()? {
            true => ChainLimit::Depth,
            false => ChainLimit::PathLength,
        }];
        if !self.own_cross_signatures()?.is_empty() {
            limits.push(ChainLimit::EarlierRoots);
        }
        Ok(limits)
    }

    /// The subjects of the earlier CAs to which the servers' chain leads, newest first. Fails if
    /// that chain cannot be ended now.
    pub fn cross_signers(&self) -> Result<Vec<String>, CertError> {
        self.check_no_transition()?;
        if self.trusted()?.phase != Phase::Settled {
            return Err(CertError::Content {
                what: self.cas.root().display().to_string(),
                detail: "the CAs are being replaced; finish or abort `etcd cert rotate-ca` first"
                    .to_owned(),
            });
        }
        let CrossSignatures { succession, shortcut } = self.own_cross_signatures()?;
        let links = if succession.is_empty() { Vec::from_iter(shortcut) } else { succession };
        Ok(links.into_iter().map(|link| link.issuer).collect())
    }

    /// From now on, a certificate is followed only by its issuing CA.
    pub fn end_cross_signing(&self) -> Result<(), CertError> {
        if self.cross_signers()?.is_empty() {
            return Ok(());
        }
        let entry = end_entry(&self.cas);
        self.revoke_all(&[], |_| BTreeSet::from([entry.clone()])).map(drop)
    }
}
