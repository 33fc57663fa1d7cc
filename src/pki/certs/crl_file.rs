//! Parses the CRL files (RFC 5280, section 5) of the PKI directory.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Ca, CertError, CertificateInfo, Validity};
use etcd_base::files::FileText;
use etcd_base::types::certificate::without_leading_zeros;
use etcd_base::types::pem;
use etcd_base::types::signatures::signed_by;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revoked {
    /// The revoked certificate's serial number, without leading zeros.
    pub serial: Vec<u8>,
    /// The revocation date as Unix time.
    pub at: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationList {
    pub revoked: Vec<Revoked>,
    /// The CRL number, which grows with each CRL of a CA.
    pub number: u64,
    /// The CRL's `nextUpdate` in Unix seconds.
    pub next_update: Option<i64>,
    /// The distinguished name of the CA.
    pub issuer: String,
    pub der: Vec<u8>,
}

impl RevocationList {
    /// Parses the first CRL of a PEM text; `what` names the file in errors.
    pub fn from_pem(what: &str, text: &[u8]) -> Result<Self, CertError> {
        let der = pem::lenient_blocks(text).next().and_then(|block| block.ok()?.decode().ok());
        Self::from_der(what, &der.ok_or_else(|| none(what))?)
    }

    /// Parses every CRL of a PEM text; during a CA rotation there are two.
    pub fn all_from_pem(what: &str, text: &[u8]) -> Result<Vec<Self>, CertError> {
        let lists = pem::lenient_blocks(text)
            .map(|block| block?.decode())
            .map(|der| Self::from_der(what, &der.map_err(|_| none(what))?));
        let lists: Vec<Self> = lists.collect::<Result<_, _>>()?;
        if lists.is_empty() { Err(none(what)) } else { Ok(lists) }
    }

    /// Parses a file as a server does: DER, or any number of PEM blocks.
    pub fn all_from_file(what: &str, bytes: &[u8]) -> Result<Vec<Self>, CertError> {
        Self::from_der(what, bytes)
            .map(|list| vec![list])
            .or_else(|_| Self::all_from_pem(what, FileText::decode(bytes).lossy().as_bytes()))
    }

    /// One CRL in DER that revokes all that `lists` do. The Go etcd reads only one, and from 3.7 on no
    /// PEM. It checks no signature, so a key that is then dropped signs for several CAs.
    pub fn for_go_etcd(lists: &[Self], now: Duration) -> Result<Vec<u8>, CertError> {
        let serials: BTreeSet<_> = lists.iter().flat_map(Self::serials).collect();
        if let Some(whole) = lists.iter().find(|list| list.serials() == serials) {
            return Ok(whole.der.clone());
        }
        let name = "merged revocation lists";
        let life = Duration::from_secs(10 * 365 * 86_400);
        let ca = Ca::create(name, Validity::starting(now, life))?;
        let merged = ca.revoke(&Vec::from_iter(serials), 1, now, life)?;
        Ok(Self::from_pem(name, merged.as_bytes())?.der)
    }

    fn from_der(what: &str, der: &[u8]) -> Result<Self, CertError> {
        let to_error = |detail: String| CertError::Content { what: what.to_owned(), detail };
        let (_, list) = x509_parser::parse_x509_crl(der).map_err(|_| {
            to_error("not a certificate revocation list, or a damaged one".to_owned())
        })?;
        let revoked = list.iter_revoked_certificates().map(|entry| Revoked {
            serial: without_leading_zeros(entry.raw_serial()).to_vec(),
            at: Duration::from_secs(entry.revocation_date.timestamp().max(0).cast_unsigned()),
        });
        let number = list.crl_number().map(|number| number.to_u64_digits());
        Ok(Self {
            revoked: revoked.collect(),
            number: number.and_then(|digits| digits.first().copied()).unwrap_or_default(),
            next_update: list.next_update().map(|time| time.timestamp()),
            issuer: list.issuer().to_string(),
            der: der.to_vec(),
        })
    }

    pub fn to_pem(&self) -> String {
        pem::encode(pem::CRL, &self.der)
    }

    /// Adds the entries of `other`, and takes the greater number. `der` stays as it was signed.
    pub(super) fn absorb(&mut self, other: Self) {
        let known = self.serials();
        self.number = self.number.max(other.number);
        self.revoked.extend(other.revoked.into_iter().filter(|one| !known.contains(&one.serial)));
    }

    pub fn is_signed_by(&self, ca: &CertificateInfo) -> bool {
        self.issuer == ca.subject
            && x509_parser::parse_x509_crl(&self.der).is_ok_and(|(_, list)| {
                signed_by(&ca.public_key, list.tbs_cert_list.as_ref(), &list.signature_value.data)
            })
    }

    pub fn serials(&self) -> BTreeSet<Vec<u8>> {
        self.revoked.iter().map(|one| one.serial.clone()).collect()
    }

    /// Whether the CRL revokes this serial number.
    pub fn names(&self, serial: &[u8]) -> bool {
        self.revoked.iter().any(|one| one.serial == serial)
    }
}

fn none(what: &str) -> CertError {
    let detail = "the file holds no PEM block (-----BEGIN X509 CRL-----)".to_owned();
    CertError::Content { what: what.to_owned(), detail }
}
