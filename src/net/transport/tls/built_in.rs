//! Tells the built-in CAs from the other CAs that a port trusts, since only they confer a role.

use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;

use super::pem;
use crate::transport::error::TlsError;
use etcd_base::types::certificate::{
    CertificateInfo, CertificateRole, ROOT_CA_NAME, is_issuing_ca_name,
};

/// The built-in CAs in a trusted CA file.
#[derive(Debug, Default)]
pub(crate) struct BuiltInCas {
    cas: Vec<CertificateInfo>,
    /// Whether the file has other CAs too, which could sign a CA with a built-in name.
    has_others: bool,
}

/// The roots of the PKI directory in which the trusted CA file may be.
pub(super) fn roots_beside(trusted: &Path) -> PathBuf {
    trusted.with_file_name("ca.crt")
}

fn parse(certificates: &[CertificateDer<'_>]) -> Vec<CertificateInfo> {
    certificates.iter().filter_map(|der| CertificateInfo::parse(der).ok()).collect()
}

fn is_named_as_root(ca: &CertificateInfo) -> bool {
    ca.common_name.starts_with(ROOT_CA_NAME)
}

impl BuiltInCas {
    pub(super) fn load(trusted: &Path) -> Result<Self, TlsError> {
        let what = "trusted CA file";
        let all = pem::certificates(what, trusted)?;
        // A trusted CA file may have been copied without the roots.
        let roots = pem::certificates(what, &roots_beside(trusted)).unwrap_or_default();
        let cas = Self::own(parse(&all), parse(&roots));
        Ok(Self { has_others: cas.len() < all.len(), cas })
    }

    /// Leaves out the built-in CAs of another cluster, which an operator may have appended.
    fn own(trusted: Vec<CertificateInfo>, mut roots: Vec<CertificateInfo>) -> Vec<CertificateInfo> {
        roots.retain(is_named_as_root);
        let is_own = |(position, ca): &(usize, CertificateInfo)| {
            let is_named = is_named_as_root(ca) || is_issuing_ca_name(&ca.common_name);
            let is_below_roots = || roots.iter().any(|root| ca.is_signed_by(root));
            is_named && (*position == 0 || roots.is_empty() || is_below_roots())
        };
        trusted.into_iter().enumerate().filter(is_own).map(|(_, ca)| ca).collect()
    }

    /// The role of `leaf`, whose chain has been verified against the trusted CAs.
    pub(super) fn role_of(
        &self,
        leaf: &CertificateInfo,
        intermediates: &[CertificateDer<'_>],
    ) -> Option<CertificateRole> {
        let role = leaf.role().filter(|_| !self.cas.is_empty())?;
        (!self.has_others || self.leads_to_own_ca(leaf, &parse(intermediates))).then_some(role)
    }

    fn leads_to_own_ca(&self, leaf: &CertificateInfo, intermediates: &[CertificateInfo]) -> bool {
        let signer_of = |signed: &CertificateInfo| {
            intermediates.iter().find(|ca| !ca.is_root() && signed.is_signed_by(ca))
        };
        let chain = std::iter::successors(Some(leaf), |signed| signer_of(signed));
        let mut chain = chain.take(intermediates.len() + 1);
        chain.any(|signed| self.cas.iter().any(|ca| signed.is_signed_by(ca)))
    }
}
