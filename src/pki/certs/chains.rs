//! Tells whether a renewal would give a certificate a form that more TLS libraries accept.

use std::collections::BTreeSet;

use x509_parser::parse_x509_certificate;

use super::{CertificateInfo, KeyType};

/// The chains that a signer puts after new server and peer certificates, each beginning with the CA
/// that signs. An issuer that names none is too old to improve a certificate.
#[derive(Clone, Debug, Default)]
pub struct Chains(Vec<Vec<CertificateInfo>>);

impl Chains {
    pub fn from_pem(tails: &[String]) -> Self {
        Self(tails.iter().filter_map(|tail| CertificateInfo::from_pem("", tail).ok()).collect())
    }

    /// Whether `leaf`, followed by `tail`, is for a server and differs from what its CA issues now.
    pub(super) fn supersede(&self, leaf: &CertificateInfo, tail: &[CertificateInfo]) -> bool {
        let is_its_chain =
            |chain: &&Vec<CertificateInfo>| chain.first().is_some_and(|ca| leaf.is_signed_by(ca));
        let Some(current) = self.0.iter().find(is_its_chain) else { return false };
        let has_other_chain = intermediates(tail) != intermediates(current);
        leaf.serves && (has_other_chain || lacks_key_encipherment(leaf))
    }
}

/// Neither their order nor a root that an operator has appended is worth a renewal.
fn intermediates(chain: &[CertificateInfo]) -> BTreeSet<&[u8]> {
    chain.iter().filter(|ca| !ca.is_root()).map(|ca| ca.der.as_slice()).collect()
}

fn lacks_key_encipherment(leaf: &CertificateInfo) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(&leaf.der) else { return false };
    let usage = parsed.key_usage().ok().flatten();
    KeyType::is_rsa(&leaf.spki) && usage.is_some_and(|usage| !usage.value.key_encipherment())
}
