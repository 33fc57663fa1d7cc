//! The certificate revocation lists (CRLs) in force: those in the operator's file and those
//! received from other members. A CRL is signed by its CA, so it can be trusted whoever delivers
//! it, and its CRL number says which of two is newer (RFC 5280, sections 5.1 and 5.2.3).

use std::collections::HashSet;
use std::path::Path;
use std::{fs, io};

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use super::pem;
use crate::transport::error::TlsError;
use etcd_base::files::{self, Access, Replacement};
use etcd_base::types::certificate::without_leading_zeros;
use etcd_base::types::hex::hex;
use etcd_base::types::pem::{CRL, encode};
use etcd_base::types::signatures::{FIPS, signed_by};
use etcd_base::types::tls_settings::Tls;

/// The largest CRL that members exchange, about 100,000 entries. A larger one is enforced only on
/// the member that has the file.
pub const MAX_LIST_BYTES: usize = 3 << 20;

const WHAT: &str = "revocation list";

/// A CRL number of any size: its length and its big-endian bytes without leading zeros, so that the
/// derived order is numeric.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Number(usize, Vec<u8>);

impl Number {
    fn of(bytes: &[u8]) -> Self {
        let bytes = without_leading_zeros(bytes);
        Self(bytes.len(), bytes.to_vec())
    }
}

/// A parsed CRL together with its signed DER encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationList {
    /// The key identifier of the signing CA; empty if the CRL has none.
    issuer_key_id: Vec<u8>,
    number: Option<Number>,
    serials: Vec<Vec<u8>>,
    next_update: Option<i64>,
    der: Vec<u8>,
}

/// Why a CRL from another member is refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ListRefused {
    #[error("it has {0} bytes, expected at most {MAX_LIST_BYTES}")]
    TooLarge(usize),
    #[error("not a certificate revocation list: {0}")]
    Malformed(String),
    #[error("it carries no number or no identifier of its CA's key")]
    Unnumbered,
    #[error("its CA (key id {0}) is not among those trusted here, or did not sign it")]
    Untrusted(String),
    #[error("it is no newer than the one that is here")]
    Older,
    /// No file is configured to store received CRLs for the port (client or peer) in question.
    #[error("this member has no file in which to store received revocation lists for that port")]
    NotKept,
}

impl RevocationList {
    pub(crate) fn from_der(der: &[u8]) -> Result<Self, String> {
        let (rest, parsed) =
            CertificateRevocationList::from_der(der).map_err(|error| error.to_string())?;
        if !rest.is_empty() {
            return Err(format!("{} bytes follow it", rest.len()));
        }
        let entries = parsed.iter_revoked_certificates();
        Ok(Self {
            issuer_key_id: signer(&parsed),
            number: parsed.crl_number().map(|number| Number::of(&number.to_bytes_be())),
            serials: entries
                .map(|entry| without_leading_zeros(entry.raw_serial()).to_vec())
                .collect(),
            next_update: parsed.next_update().map(|time| time.timestamp()),
            der: der.to_vec(),
        })
    }

    pub fn issuer_key_id(&self) -> &[u8] {
        &self.issuer_key_id
    }

    /// The CRL number in big-endian bytes; empty if there is none.
    pub fn number(&self) -> &[u8] {
        self.number.as_ref().map_or(&[], |number| &number.1)
    }

    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Whether this CRL's number is greater than `number`.
    pub fn is_newer_than(&self, number: &[u8]) -> bool {
        self.number.as_ref().is_some_and(|own| *own > Number::of(number))
    }

    fn outdates(&self, other: &Self) -> bool {
        let same = !self.issuer_key_id.is_empty() && self.issuer_key_id == other.issuer_key_id;
        same && other.number.is_some() && self.number > other.number
    }

    /// Whether one of these DER certificates is the CRL's issuer, may sign CRLs, and signed it.
    fn is_signed_by(&self, cas: &[Vec<u8>]) -> bool {
        let Ok((_, list)) = CertificateRevocationList::from_der(&self.der) else { return false };
        cas.iter().any(|der| {
            X509Certificate::from_der(der).is_ok_and(|(_, ca)| {
                identifier(&ca).as_deref() == Some(&self.issuer_key_id[..])
                    && ca.subject().as_raw() == list.issuer().as_raw()
                    && may_sign_lists(&ca)
                    && is_signature_of(&list, &ca)
            })
        })
    }
}

/// x509-parser lacks some algorithms, but accepts SHA-1, as Go does for CRLs. The FIPS build does
/// not.
fn is_signature_of(list: &CertificateRevocationList<'_>, ca: &X509Certificate<'_>) -> bool {
    let key = ca.public_key();
    let signature = &list.signature_value.data;
    (!FIPS && list.verify_signature(key).is_ok())
        || signed_by(&key.subject_public_key.data, list.tbs_cert_list.as_ref(), signature)
}

fn signer(list: &CertificateRevocationList<'_>) -> Vec<u8> {
    let named = list.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
        _ => None,
    });
    named.map(|id| id.0.to_vec()).unwrap_or_default()
}

fn identifier(ca: &X509Certificate<'_>) -> Option<Vec<u8>> {
    ca.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
        _ => None,
    })
}

fn identifier_of(der: &[u8]) -> Option<Vec<u8>> {
    identifier(&X509Certificate::from_der(der).ok()?.1)
}

fn may_sign_lists(ca: &X509Certificate<'_>) -> bool {
    let usage = ca.key_usage().ok().flatten();
    ca.is_ca() && usage.is_none_or(|usage| usage.value.crl_sign())
}

/// The enforced CRLs and the CAs that they are verified against.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signed {
    /// The trusted CA certificates in DER.
    cas: Vec<Vec<u8>>,
    /// The key identifiers of the trusted CAs.
    trusted: Vec<Vec<u8>>,
    /// The newest verified CRL of each trusted CA; these are offered to other members.
    lists: Vec<RevocationList>,
    /// CRLs enforced but not sent to other members, such as unverified, unnumbered or large ones.
    others: Vec<RevocationList>,
}

impl Signed {
    /// The newest verified CRL of each trusted CA.
    pub fn lists(&self) -> &[RevocationList] {
        &self.lists
    }

    /// Each trusted CA's key identifier with the number of its enforced CRL, which is empty if
    /// there is none.
    pub fn wanted(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.trusted.iter().map(|issuer_key_id| {
            let held = self.lists.iter().find(|list| list.issuer_key_id == *issuer_key_id);
            (&issuer_key_id[..], held.map_or(&[][..], RevocationList::number))
        })
    }

    /// The serial numbers that are revoked here but missing from the same CA's CRL in `newer`.
    pub(crate) fn forgotten(&self, newer: &Self) -> Vec<String> {
        let mut forgotten = Vec::new();
        for list in &newer.lists {
            let Some(before) = self.lists.iter().find(|held| list.outdates(held)) else { continue };
            let named: HashSet<_> = list.serials.iter().collect();
            let missing = before.serials.iter().filter(|serial| !named.contains(serial));
            forgotten.extend(missing.map(|serial| hex(serial)));
        }
        forgotten
    }

    /// Whether a trusted CA signed `list`, and it is newer than all of that CA's enforced CRLs.
    fn is_outdated_by(&self, list: &RevocationList) -> bool {
        let mut held = self.lists.iter().chain(&self.others);
        list.number.is_some()
            && held.all(|held| held.issuer_key_id != list.issuer_key_id || list.outdates(held))
            && list.is_signed_by(&self.cas)
    }
}

/// The result of loading and merging all CRLs.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    /// The serial numbers of revoked certificates.
    pub(crate) serials: HashSet<Vec<u8>>,
    /// The earliest `nextUpdate` among the CRLs, in Unix seconds.
    pub(crate) next_update: Option<i64>,
    pub(crate) signed: Signed,
    /// Why CRL files were skipped, for the log.
    pub(crate) warnings: Vec<String>,
}

/// Loads the configured CRL file and the CRLs received from other members; the newest CRL of each
/// CA wins. An unreadable file of received CRLs is only a warning, because the other members send
/// them again.
pub(crate) fn load(tls: &Tls) -> Result<Revocations, TlsError> {
    let mut warnings = Vec::new();
    let cas = cas(tls)?;
    let mut lists = tls.crl_file.as_deref().map(read).transpose()?.unwrap_or_default();
    if let Some(path) = tls.passed_crl_file.as_deref().filter(|path| path.exists()) {
        match read(path) {
            Ok(passed) => {
                lists.extend(passed.into_iter().filter(|list| list.is_signed_by(&cas)));
            }
            Err(error) => warnings.push(error.to_string()),
        }
    }
    Ok(Revocations { warnings, ..newest_of_each(lists, cas) })
}

/// Merges the enforced CRLs with every newer one that a trusted CA signed, be it received but not
/// yet stored (`unwritten`) or in any readable CRL file. This works even while other TLS files are
/// invalid. `None` if there is no newer CRL.
pub(crate) fn newer(
    tls: &Tls,
    in_use: &Signed,
    unwritten: &[RevocationList],
) -> Option<Revocations> {
    let files = [&tls.crl_file, &tls.passed_crl_file].into_iter().flatten();
    // Unreadable CRL files are skipped here, because `load` reports them.
    let there = files.filter_map(|path| read(path).ok()).flatten().chain(unwritten.iter().cloned());
    let newer: Vec<_> = there.filter(|list| in_use.is_outdated_by(list)).collect();
    if newer.is_empty() {
        return None;
    }
    let held = in_use.lists.iter().chain(&in_use.others).cloned();
    Some(newest_of_each(held.chain(newer).collect(), in_use.cas.clone()))
}

/// Keeps the newest CRL of each CA and collects the revoked serial numbers.
fn newest_of_each(lists: Vec<RevocationList>, cas: Vec<Vec<u8>>) -> Revocations {
    let mut found = Revocations::default();
    let outdated: Vec<bool> =
        lists.iter().map(|list| lists.iter().any(|other| other.outdates(list))).collect();
    for (list, _) in lists.into_iter().zip(outdated).filter(|(_, outdated)| !outdated) {
        found.serials.extend(list.serials.iter().cloned());
        found.next_update = found.next_update.into_iter().chain(list.next_update).min();
        let known = found.signed.lists.iter().any(|one| one.issuer_key_id == list.issuer_key_id);
        let fits = list.number.is_some() && list.der.len() <= MAX_LIST_BYTES;
        if fits && !known && list.is_signed_by(&cas) {
            found.signed.lists.push(list);
        } else {
            found.signed.others.push(list);
        }
    }
    found.signed.trusted = cas.iter().filter_map(|der| identifier_of(der)).collect();
    found.signed.cas = cas;
    found
}

fn cas(tls: &Tls) -> Result<Vec<Vec<u8>>, TlsError> {
    let Some(path) = &tls.trusted_ca_file else { return Ok(Vec::new()) };
    let found = pem::certificates("trusted CA file", path)?;
    Ok(found.iter().map(|der| der.to_vec()).collect())
}

/// Reads a CRL file: one or more PEM blocks, or DER.
pub(crate) fn read(path: &Path) -> Result<Vec<RevocationList>, TlsError> {
    let to_error = |detail: String| TlsError::Content { what: WHAT, path: path.to_owned(), detail };
    let lists = pem::revocation_lists(WHAT, path)?;
    let lists = lists.iter().map(|der| RevocationList::from_der(der));
    lists
        .collect::<Result<_, _>>()
        .map_err(|error| to_error(format!("not a certificate revocation list: {error}")))
}

/// Validates a CRL received from another member.
pub(crate) fn check(tls: &Tls, in_use: &Signed, der: &[u8]) -> Result<RevocationList, ListRefused> {
    let path = tls.passed_crl_file.as_deref().ok_or(ListRefused::NotKept)?;
    if der.len() > MAX_LIST_BYTES {
        return Err(ListRefused::TooLarge(der.len()));
    }
    let list = RevocationList::from_der(der).map_err(ListRefused::Malformed)?;
    if list.number.is_none() || list.issuer_key_id.is_empty() {
        return Err(ListRefused::Unnumbered);
    }
    if !list.is_signed_by(&in_use.cas) {
        return Err(ListRefused::Untrusted(hex(&list.issuer_key_id)));
    }
    let held = in_use.lists.iter().find(|held| held.issuer_key_id == list.issuer_key_id);
    if held.is_some_and(|held| !list.outdates(held)) {
        return Err(ListRefused::Older);
    }
    // A CRL that is already in the file of received CRLs is not new.
    if kept(path).contains(&list) { Err(ListRefused::Older) } else { Ok(list) }
}

/// Stores a received CRL in place of its CA's previous one; the next reload enforces it.
pub(crate) fn keep(tls: &Tls, list: &RevocationList) -> io::Result<()> {
    let Some(path) = &tls.passed_crl_file else { return Ok(()) };
    let mut kept = kept(path);
    kept.retain(|other| other.issuer_key_id != list.issuer_key_id);
    let text: String = kept.iter().chain([list]).map(|list| to_pem(&list.der)).collect();
    replace(path, text.as_bytes())
        .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}

fn kept(path: &Path) -> Vec<RevocationList> {
    if path.exists() { read(path).unwrap_or_default() } else { Vec::new() }
}

fn to_pem(der: &[u8]) -> String {
    encode(CRL, der)
}

/// Replaces a file atomically and durably, and creates its directory if necessary.
fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    fs::create_dir_all(files::parent(path))?;
    let temporary = path.with_extension("tmp");
    let access = Access::Masked(0o666);
    files::replace(&[Replacement { path, temporary, contents, access }], |_| {})
        .map_err(|error| error.source)
}
