//! Reads the extensions of a certificate (RFC 5280, section 4.2), and knows which ones Go handles.

use x509_parser::asn1_rs::Oid;

use super::Refusal;
use etcd_base::types::der;

/// The tag of the extensions in a `tbsCertificate`.
pub(super) const TAG: u8 = 0xa3;

const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
pub(super) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
pub(super) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
pub(super) const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
pub(super) const POLICIES: &[u8] = &[0x55, 0x1d, 32];
pub(super) const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
pub(super) const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
pub(super) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];

/// The arc of the extensions that Active Directory Certificate Services add.
const MICROSOFT: &str = "1.3.6.1.4.1.311.";

const OF_WEBPKI: [&[u8]; 5] =
    [KEY_USAGE, ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, CRL_DISTRIBUTION_POINTS, EXTENDED_KEY_USAGE];
const BEYOND_WEBPKI: [&[u8]; 5] =
    [NAME_CONSTRAINTS, POLICIES, POLICY_MAPPINGS, POLICY_CONSTRAINTS, INHIBIT_ANY_POLICY];

pub(super) struct Extension<'a> {
    pub(super) id: &'a [u8],
    pub(super) is_critical: bool,
    pub(super) value: &'a [u8],
}

impl<'a> Extension<'a> {
    pub(super) fn read(content: &'a [u8]) -> Option<Self> {
        match der::all(content)?[..] {
            [(_, id), (_, value)] => Some(Self { id, is_critical: false, value }),
            [(_, id), (_, flag), (_, value)] => Some(Self { id, is_critical: flag != [0], value }),
            _ => None,
        }
    }

    /// Whether we check this extension ourselves, and hide it from webpki.
    pub(super) fn is_beyond_webpki(&self) -> bool {
        BEYOND_WEBPKI.contains(&self.id) || self.is_unhandled()
    }

    /// Whether this extension forbids trusting the certificate, because Go does not know it.
    fn is_unhandled(&self) -> bool {
        self.is_critical && !OF_WEBPKI.contains(&self.id) && !BEYOND_WEBPKI.contains(&self.id)
    }
}

/// The extensions of one certificate of a path.
pub(super) struct Extensions<'a> {
    all: Vec<Extension<'a>>,
    /// Whether issuer and subject are the same name, as when a CA changes its key.
    pub(super) is_self_issued: bool,
}

impl<'a> Extensions<'a> {
    /// Reads a `tbsCertificate`; `None` if it is malformed.
    pub(super) fn read(signed: &'a [u8]) -> Option<Self> {
        let mut all = Vec::new();
        let mut sequences = Vec::new();
        for (tag, field) in der::sequence(signed)? {
            if tag == der::SEQUENCE {
                sequences.push(field);
            } else if tag == TAG {
                for (_, extension) in der::sequence(field)? {
                    all.push(Extension::read(extension)?);
                }
            }
        }
        let [_algorithm, issuer, _validity, subject, _key] = sequences[..] else { return None };
        let is_unique = |id: &[u8]| all.iter().filter(|extension| extension.id == id).count() < 2;
        let is_valid = BEYOND_WEBPKI.into_iter().all(is_unique);
        is_valid.then_some(Self { all, is_self_issued: issuer == subject })
    }

    pub(super) fn get(&self, id: &[u8]) -> Option<&Extension<'a>> {
        self.all.iter().find(|extension| extension.id == id)
    }

    /// The elements of an extension that is a sequence; none if the certificate lacks it.
    pub(super) fn elements(&self, id: &[u8]) -> Result<Vec<(u8, &'a [u8])>, Refusal> {
        let Some(extension) = self.get(id) else { return Ok(Vec::new()) };
        der::sequence(extension.value).ok_or(Refusal::Malformed)
    }

    /// Whether the key usage, if there is one, includes `keyCertSign`.
    pub(super) fn may_sign(&self) -> bool {
        const KEY_CERT_SIGN: u8 = 0x04;
        self.get(KEY_USAGE).is_none_or(|usage| {
            matches!(der::read(usage.value), Some((_, [_, bits, ..], _)) if bits & KEY_CERT_SIGN != 0)
        })
    }

    /// `holder` names this certificate in the error.
    pub(super) fn check_critical(&self, holder: &'static str) -> Result<(), Refusal> {
        let Some(unknown) = self.all.iter().find(|extension| extension.is_unhandled()) else {
            return Ok(());
        };
        let mut name = Oid::new(unknown.id.into()).to_id_string();
        if name.starts_with(MICROSOFT) {
            name.push_str(" of Microsoft");
        }
        Err(Refusal::Critical { name, holder })
    }
}
