//! The certificate revocation lists (CRLs) in force: those in the operator's file and those
//! received from other members. A CRL is signed by its CA, so it can be trusted whoever delivers
//! it, and its CRL number says which of two is newer (RFC 5280, sections 5.1 and 5.2.3).
//!
//! A CA of `etcd cert` never takes a revocation back, but several issuers sign for it. So its CRL
//! stays in force until a newer one has all its entries.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;
use std::{fs, io};

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use super::built_in::BuiltInCas;
use super::{pem, shared_list};
use crate::transport::error::TlsError;
use etcd_base::files::{self, Access, Replacement};
use etcd_base::types::certificate::{is_issuing_ca_name, without_leading_zeros};
use etcd_base::types::hex::hex;
use etcd_base::types::pem::{CRL, encode};
use etcd_base::types::signatures::{FIPS, signed_by};
use etcd_base::types::tls_settings::Tls;

/// The largest CRL that members exchange, about 100,000 entries. A larger one is enforced only on
/// the member that has the file.
pub const MAX_LIST_BYTES: usize = 3 << 20;

const WHAT: &str = "revocation list";
const NOT_A_LIST: &str = "it is damaged, or is neither DER nor PEM with the label X509 CRL";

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
    is_permanent: bool,
    serials: Vec<Vec<u8>>,
    next_update: Option<i64>,
    der: Vec<u8>,
}

/// Why a CRL from another member is refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ListRefused {
    #[error("the revocation list has {0} bytes, expected at most {MAX_LIST_BYTES}")]
    TooLarge(usize),
    #[error("not a certificate revocation list: {0}")]
    Malformed(String),
    #[error("the revocation list has no CRL number or no authority key identifier")]
    Unnumbered,
    #[error(
        "the revocation list's CA (key id {0}) is not trusted by this member, or did not sign the list"
    )]
    Untrusted(String),
    #[error("the revocation list is no newer than the installed list")]
    Older,
    /// No file is configured to store received CRLs for the port (client or peer) in question.
    #[error(
        "this member cannot store the received revocation list, because no CRL file is configured \
         for the port (client or peer) to which the list applies"
    )]
    NotKept,
}

impl RevocationList {
    pub(crate) fn from_der(der: &[u8]) -> Result<Self, String> {
        let (rest, parsed) =
            CertificateRevocationList::from_der(der).map_err(|_| NOT_A_LIST.to_owned())?;
        if !rest.is_empty() {
            return Err(format!("{} bytes follow it", rest.len()));
        }
        let entries = parsed.iter_revoked_certificates();
        let ca = parsed.issuer().iter_common_name().find_map(|name| name.as_str().ok());
        Ok(Self {
            is_permanent: ca.is_some_and(is_issuing_ca_name),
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

    /// Whether the CRL names a CA of `etcd cert` as its issuer.
    pub(super) fn is_permanent(&self) -> bool {
        self.is_permanent
    }

    /// Whether `other` is no longer needed beside this CRL.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        if !other.is_permanent {
            return self == other || self.outdates(other);
        }
        let named: HashSet<_> = self.serials.iter().collect();
        self.is_permanent
            && self.issuer_key_id == other.issuer_key_id
            && self.number >= other.number
            && other.serials.iter().all(|serial| named.contains(serial))
    }

    /// Whether one of these DER certificates is the CRL's issuer, may sign CRLs, and signed it.
    pub(super) fn is_signed_by(&self, cas: &[Vec<u8>]) -> bool {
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

pub(super) fn identifier_of(der: &[u8]) -> Option<Vec<u8>> {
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

    /// Every CRL that is enforced.
    pub fn all(&self) -> impl Iterator<Item = &RevocationList> {
        self.lists.iter().chain(&self.others)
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

    /// Whether a trusted CA signed `list`, and it adds to that CA's enforced CRLs or replaces them.
    pub(super) fn lacks(&self, list: &RevocationList) -> bool {
        list.number.is_some() && is_news(list, self.all()) && list.is_signed_by(&self.cas)
    }
}

fn is_news<'a>(list: &RevocationList, held: impl Iterator<Item = &'a RevocationList>) -> bool {
    held.filter(|held| held.issuer_key_id == list.issuer_key_id)
        .all(|held| if list.is_permanent { !held.supersedes(list) } else { list.outdates(held) })
}

/// The CRLs that are still needed, those with the greatest numbers first.
pub(super) fn without_superseded(lists: Vec<RevocationList>) -> Vec<RevocationList> {
    let mut needed: Vec<RevocationList> = Vec::new();
    for list in lists {
        if !needed.iter().any(|other| other.supersedes(&list)) {
            needed.retain(|other| !list.supersedes(other));
            needed.push(list);
        }
    }
    needed.sort_by(|one, other| other.number.cmp(&one.number));
    needed
}

/// The result of loading and merging all CRLs.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    /// The serial numbers of revoked certificates.
    pub(crate) serials: BTreeSet<Vec<u8>>,
    /// The earliest `nextUpdate` among the CRLs, in Unix seconds.
    pub(crate) next_update: Option<i64>,
    pub(crate) signed: Signed,
    /// Why CRL files were skipped, for the log.
    pub(crate) warnings: Vec<String>,
}

/// Loads the configured CRL file, those of the built-in CAs, and the received CRLs that could go into
/// none. An unreadable file of the last is only a warning, because the other members send them again.
pub(super) fn load(tls: &Tls, built_in: &BuiltInCas) -> Result<Revocations, TlsError> {
    let mut warnings = Vec::new();
    let cas = cas(tls, built_in)?;
    let mut lists = tls.crl_file.as_deref().map(read).transpose()?.unwrap_or_default();
    let is_configured = |path: &Path| tls.crl_file.as_deref() == Some(path);
    for path in built_in.lists.iter().filter(|path| path.exists() && !is_configured(path)) {
        // A list that was copied without its issuing CA cannot be verified.
        let is_copy = shared_list::cas_beside(path).is_empty();
        let applies =
            |list: &RevocationList| list.is_permanent && (is_copy || list.is_signed_by(&cas));
        lists.extend(read(path)?.into_iter().filter(applies));
    }
    if let Some(path) = tls.passed_crl_file.as_deref().filter(|path| path.exists()) {
        match read(path) {
            Ok(passed) => {
                lists.extend(passed.into_iter().filter(|list| list.is_signed_by(&cas)));
            }
            Err(error) => warnings.push(error.to_string()),
        }
    }
    Ok(Revocations { warnings, ..in_force(lists, cas) })
}

/// Merges the enforced CRLs with every newer one that a trusted CA signed, be it received but not
/// yet stored (`unwritten`) or in any readable CRL file. This works even while other TLS files are
/// invalid. `None` if there is no newer CRL.
pub(super) fn newer(
    tls: &Tls,
    built_in: &BuiltInCas,
    in_use: &Signed,
    unwritten: &[RevocationList],
) -> Option<Revocations> {
    let shared = shared_list::files_of(tls, built_in);
    let files = shared.iter().chain(&tls.passed_crl_file);
    // Unreadable CRL files are skipped here, because `load` reports them.
    let there = files.filter_map(|path| read(path).ok()).flatten().chain(unwritten.iter().cloned());
    let newer: Vec<_> = there.filter(|list| in_use.lacks(list)).collect();
    if newer.is_empty() {
        return None;
    }
    let held = in_use.all().cloned();
    Some(in_force(held.chain(newer).collect(), in_use.cas.clone()))
}

fn in_force(lists: Vec<RevocationList>, cas: Vec<Vec<u8>>) -> Revocations {
    let mut found = Revocations::default();
    for list in without_superseded(lists) {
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

/// The CAs that may sign CRLs. Whoever trusts a built-in root needs its issuing CAs too.
fn cas(tls: &Tls, built_in: &BuiltInCas) -> Result<Vec<Vec<u8>>, TlsError> {
    let Some(path) = &tls.trusted_ca_file else { return Ok(Vec::new()) };
    let found = pem::certificates("trusted CA file", path)?;
    let mut cas: Vec<Vec<u8>> = found.iter().map(|der| der.to_vec()).collect();
    cas.extend(built_in.issuing.iter().map(|ca| ca.der.clone()));
    let mut of_file = tls.crl_file.as_deref().map_or_default(shared_list::cas_beside);
    of_file.retain(|ca| !cas.contains(ca));
    cas.extend(of_file);
    Ok(cas)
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

/// Validates a CRL received from another member or an issuer.
pub(crate) fn check(tls: &Tls, in_use: &Signed, der: &[u8]) -> Result<RevocationList, ListRefused> {
    let has_file = tls.crl_file.is_some() || tls.passed_crl_file.is_some();
    if !has_file && BuiltInCas::find(tls).lists.is_empty() {
        return Err(ListRefused::NotKept);
    }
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
    let verified = in_use.all().filter(|held| held.is_permanent || in_use.lists.contains(held));
    if is_news(&list, verified) { Ok(list) } else { Err(ListRefused::Older) }
}

/// Stores a received CRL in the machine's shared list, or else in the data directory. The next reload
/// enforces it.
pub(crate) fn keep(tls: &Tls, list: &RevocationList) -> io::Result<()> {
    let Err(error) = share(tls, list) else { return Ok(()) };
    let Some(path) = &tls.passed_crl_file else { return Err(error) };
    if list.is_permanent && tls.crl_file.is_some() {
        tracing::warn!(
            %error,
            "cannot update the CRL file, so the revocation list is stored in the data directory; \
             proxies and `etcd cert` will not see this list"
        );
    }
    let mut kept = kept(path);
    kept.retain(|other| other.is_permanent || other.issuer_key_id != list.issuer_key_id);
    kept.push(list.clone());
    replace(path, to_pem(&without_superseded(kept)).as_bytes()).map_err(|error| at(path, &error))
}

fn share(tls: &Tls, list: &RevocationList) -> io::Result<()> {
    let path = shared_list::file_for(tls, list).ok_or_else(|| {
        io::Error::other(
            "the configured CRL file is not writable, or is not the standard CRL file in the PKI \
             directory of the CA that signed the list",
        )
    })?;
    let merged = shared_list::merge_lists(&path, &encode(CRL, &list.der));
    merged.map(drop).map_err(|error| at(&path, &error))
}

/// Moves the CRLs in the data directory to the machine's shared list, if that takes them.
pub(super) fn share_kept(tls: &Tls, built_in: &BuiltInCas) {
    let (Some(path), Ok(cas)) = (&tls.passed_crl_file, cas(tls, built_in)) else { return };
    let trusted = kept(path).into_iter().filter(|list| list.is_signed_by(&cas));
    let results: Vec<_> = trusted.map(|list| share(tls, &list)).collect();
    if !results.is_empty() && results.iter().all(Result::is_ok) {
        // A file that stays only repeats the shared list.
        let _ = fs::remove_file(path);
    }
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

fn kept(path: &Path) -> Vec<RevocationList> {
    if path.exists() { read(path).unwrap_or_default() } else { Vec::new() }
}

pub(super) fn to_pem(lists: &[RevocationList]) -> String {
    lists.iter().map(|list| encode(CRL, &list.der)).collect()
}

/// Replaces a file atomically and durably, and creates its directory if necessary.
fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    fs::create_dir_all(files::parent(path))?;
    let temporary = path.with_extension("tmp");
    let access = Access::Masked(0o666);
    files::replace(&[Replacement { path, temporary, contents, access }], |_| {})
        .map_err(|error| error.source)
}
