//! Finds the CAs of a chain, and tells whether a renewal would give a certificate a form that more
//! TLS libraries accept.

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
        // OpenSSL follows the first CA that fits.
        let has_other_chain =
            tail.first() != current.first() || intermediates(tail) != intermediates(current);
        leaf.serves && (has_other_chain || lacks_key_encipherment(leaf))
    }
}

/// Those of `known` that have signed a certificate of `chain`, and those above them up to the roots.
/// OpenSSL accepts a chain only if it ends in a root.
pub fn cas_above(chain: &[CertificateInfo], known: &[CertificateInfo]) -> Vec<CertificateInfo> {
    let mut found: Vec<CertificateInfo> = Vec::new();
    loop {
        let is_next = |ca: &&CertificateInfo| {
            !found.contains(ca) && chain.iter().chain(&found).any(|below| below.is_signed_by(ca))
        };
        let Some(ca) = known.iter().find(is_next) else { return found };
        found.push(ca.clone());
    }
}

/// Neither their further order nor a root that an operator has appended is worth a renewal.
fn intermediates(chain: &[CertificateInfo]) -> BTreeSet<&[u8]> {
    chain.iter().filter(|ca| !ca.is_root()).map(|ca| ca.der.as_slice()).collect()
}

fn lacks_key_encipherment(leaf: &CertificateInfo) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(&leaf.der) else { return false };
    let usage = parsed.key_usage().ok().flatten();
    KeyType::is_rsa(&leaf.spki) && usage.is_some_and(|usage| !usage.value.key_encipherment())
}
