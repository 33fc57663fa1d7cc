//! Reads certificate files.

use std::time::Duration;

use super::CertificateInfo;
use crate::types::hash::sha256;
use crate::types::hex::hex;
use crate::types::pem;
use crate::types::schedule::Schedule;
use crate::types::signatures::signed_by;

/// RFC 2606 reserves `.invalid`, so these names never resolve.
const MEMBER_DOMAIN: &str = ".member.etcd.invalid";

/// The SAN in a certificate of the member `name` that has another common name, by which revoking
/// the member finds it. It holds a hash, since a member's name need not be a valid DNS label.
pub fn member_mark(name: &str) -> String {
    let hash: Vec<u8> = sha256(name.as_bytes()).into_iter().take(8).collect();
    hex(&hash) + MEMBER_DOMAIN
}

/// A certificate cannot be parsed; `what` names its file or its source.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {detail}")]
pub struct InvalidCertificate {
    pub what: String,
    pub detail: String,
}

/// The name of a certificate: its common name, or else its first SAN.
pub fn name_of<'a>(common_name: &'a str, hosts: &'a [String]) -> &'a str {
    hosts.first().filter(|_| common_name.is_empty()).map_or(common_name, String::as_str)
}

impl CertificateInfo {
    /// Parses every certificate of a PEM text and fails if there is none; `what` names the file in
    /// errors.
    pub fn from_pem(what: &str, text: &str) -> Result<Vec<Self>, InvalidCertificate> {
        let to_error = |detail: String| InvalidCertificate { what: what.to_owned(), detail };
        let mut found = Vec::new();
        for block in pem::lenient_blocks(text.as_bytes()) {
            let block = block.map_err(|error| to_error(error.to_string()))?;
            if let Some(der) = block.certificate().map_err(|error| to_error(error.to_string()))? {
                found.push(Self::from_der(what, &der)?);
            }
        }
        if found.is_empty() {
            return Err(to_error(pem::missing_certificate(text)));
        }
        Ok(found)
    }

    /// Parses a DER certificate; `what` names its source in errors.
    pub fn from_der(what: &str, der: &[u8]) -> Result<Self, InvalidCertificate> {
        Self::parse(der).map_err(|detail| InvalidCertificate { what: what.to_owned(), detail })
    }

    /// The common name, or else the first SAN.
    pub fn name(&self) -> &str {
        name_of(&self.common_name, &self.hosts)
    }

    /// Whether the issuer name and key identifier point to `ca`. The signature is not verified.
    pub fn names_issuer(&self, ca: &Self) -> bool {
        self.issuer == ca.subject
            && match (&self.issuer_key_id, &ca.key_id) {
                (Some(named), Some(own)) => named == own,
                _ => true,
            }
    }

    /// Whether `ca` is the named issuer, and its key made the signature.
    pub fn is_signed_by(&self, ca: &Self) -> bool {
        self.names_issuer(ca)
            && x509_parser::parse_x509_certificate(&self.der).is_ok_and(|(_, parsed)| {
                let signed = parsed.tbs_certificate.as_ref();
                let signature = &parsed.signature_value;
                signed_by(&ca.public_key, signed, &signature.data)
            })
    }

    /// The newest SAN that ties the certificate to a member; see [`member_mark`].
    pub fn member_mark(&self) -> Option<&String> {
        self.member_marks().next_back()
    }

    pub fn member_marks(&self) -> impl DoubleEndedIterator<Item = &String> {
        self.dns_names.iter().filter(|name| name.ends_with(MEMBER_DOMAIN))
    }

    pub fn to_pem(&self) -> String {
        pem::encode(pem::CERTIFICATE, &self.der)
    }

    pub fn schedule(&self) -> Schedule {
        Schedule { not_before: self.not_before, not_after: self.not_after, is_ca: self.is_ca }
    }

    /// The lifetime that the certificate was issued for, not counting the backdating.
    pub fn life(&self) -> Duration {
        Duration::from_secs(self.schedule().life().cast_unsigned())
    }

    /// Whether this is a self-issued CA certificate.
    pub fn is_root(&self) -> bool {
        self.is_ca && self.issuer == self.subject
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_rfc_6125_says() {
        let hosts = ["db1", "*.Example.org", "10.0.0.1", "::1"].map(str::to_owned).to_vec();
        let info = CertificateInfo { hosts, ..CertificateInfo::default() };
        for good in ["DB1", "db1.", "a.example.org", "10.0.0.1", "::1", "[::1]", "0:0:0:0:0:0:0:1"]
        {
            assert!(info.is_for(good), "{good}");
        }
        for bad in ["db2", "example.org", "a.b.example.org", ".example.org", "10.0.0.2", ""] {
            assert!(!info.is_for(bad), "{bad}");
        }
    }
}
