//! Reads certificate files, and decides when a certificate is due for renewal.

use std::time::Duration;

use x509_parser::pem::Pem;

use super::issue::{BACKDATED, name_of};
use super::{CertError, CertificateInfo};
use crate::types::hash::sha256;
use crate::types::hex::hex;
use crate::types::signatures::signed_by;

/// RFC 2606 reserves `.invalid`, so these names never resolve.
const MEMBER_DOMAIN: &str = ".member.etcd.invalid";

/// The SAN in a certificate of the member `name` that has another common name, by which revoking
/// the member finds it. It holds a hash, since a member's name need not be a valid DNS label.
pub fn member_mark(name: &str) -> String {
    let hash: Vec<u8> = sha256(name.as_bytes()).into_iter().take(8).collect();
    hex(&hash) + MEMBER_DOMAIN
}

impl CertificateInfo {
    /// Parses every certificate of a PEM text and fails if there is none; `what` names the file in
    /// errors.
    pub fn from_pem(what: &str, pem: &str) -> Result<Vec<Self>, CertError> {
        let to_error = |detail: String| CertError::Content { what: what.to_owned(), detail };
        let mut found = Vec::new();
        for block in Pem::iter_from_buffer(pem.as_bytes()) {
            let block = block.map_err(|error| to_error(format!("malformed PEM: {error}")))?;
            if block.label == "CERTIFICATE" {
                found.push(Self::from_der(what, &block.contents)?);
            }
        }
        if found.is_empty() {
            let detail = "it holds no PEM certificate (-----BEGIN CERTIFICATE-----)";
            return Err(to_error(detail.to_owned()));
        }
        Ok(found)
    }

    /// Parses a DER certificate; `what` names its source in errors.
    pub fn from_der(what: &str, der: &[u8]) -> Result<Self, CertError> {
        Self::parse(der).map_err(|detail| CertError::Content { what: what.to_owned(), detail })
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

    pub(super) fn member_marks(&self) -> impl DoubleEndedIterator<Item = &String> {
        self.dns_names.iter().filter(|name| name.ends_with(MEMBER_DOMAIN))
    }

    pub fn to_pem(&self) -> String {
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        pem::encode_config(&pem::Pem::new("CERTIFICATE", self.der.clone()), config)
    }

    /// When renewal is due, in Unix seconds: after two thirds of the lifetime, but for a CA no
    /// earlier than half a year before it expires.
    pub fn due_at(&self) -> i64 {
        const HALF_A_YEAR: i64 = 180 * 86_400;
        let third = self.life().as_secs().cast_signed() / 3;
        self.not_after - if self.is_ca { third.min(HALF_A_YEAR) } else { third }
    }

    /// Whether the certificate should be renewed now. That includes one that is not valid yet,
    /// which was issued while a clock was ahead.
    pub fn is_due(&self, now: i64) -> bool {
        now >= self.due_at() || now < self.not_before
    }

    /// The lifetime that the certificate was issued for, not counting the backdating.
    pub fn life(&self) -> Duration {
        let span = self.not_after.saturating_sub(self.not_before).max(0).cast_unsigned();
        let span = Duration::from_secs(span);
        if span > BACKDATED { span.saturating_sub(BACKDATED) } else { span }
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

    #[test]
    fn renewal_is_due_near_expiry_and_before_validity() {
        let info = CertificateInfo {
            not_before: 100_000,
            not_after: 400_000,
            ..CertificateInfo::default()
        };
        let due = [99_999, 100_000, 300_000, 302_000].map(|now| info.is_due(now));
        assert_eq!(due, [true, false, false, true]);
    }
}
