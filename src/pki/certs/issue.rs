//! The parameters of a certificate to issue, and the result.

use std::time::Duration;

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose,
    PublicKeyData, SerialNumber,
};
use time::OffsetDateTime;

use super::key::{KeyType, Secret};
use super::{CertError, CertificateInfo};
use etcd_base::types::certificate::{ADMIN, CertificateRole, ISSUER_USER, is_role_mark, name_of};
use etcd_base::types::hash::sha1;
use etcd_base::types::schedule;

pub(super) const BACKDATED: Duration = Duration::from_secs(schedule::BACKDATED.cast_unsigned());

/// A newly issued certificate and its key.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate in PEM.
    pub certificate: String,
    pub key: Secret,
    pub serial: Vec<u8>,
}

/// What a leaf certificate is for, which decides its extended key usage and its issuing CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
    /// A peer certificate, for both TLS server and client authentication between members.
    Peer,
}

impl Purpose {
    /// The purpose by the extended key usage, whichever CA has signed the certificate.
    pub fn stated_in(info: &CertificateInfo) -> Self {
        match (info.serves, info.connects) {
            (true, true) => Self::Peer,
            (true, false) => Self::Server,
            (false, _) => Self::Client,
        }
    }
}

/// A certificate's validity period, as Unix times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub from: Duration,
    pub until: Duration,
}

impl Validity {
    /// A validity period that begins an hour before `now` and ends `life` after it.
    pub fn starting(now: Duration, life: Duration) -> Self {
        Self { from: now.saturating_sub(BACKDATED), until: now.saturating_add(life) }
    }

    /// Caps the validity period at `end`, the expiry of the signing CA.
    #[must_use]
    pub fn within(self, end: Duration) -> Self {
        Self { until: self.until.min(end), ..self }
    }
}

/// Refuses a name whose etcd user usually has an administrator's rights, unless those are asked for.
pub fn check_client_name(name: &str, role: CertificateRole) -> Result<(), CertError> {
    let is_privileged = ["root", ADMIN, ISSUER_USER].contains(&name);
    if is_privileged && role != CertificateRole::Administrator {
        let detail = "the name is reserved for administrators; choose another name, or pass --role \
            administrator if the holder may do everything";
        return Err(CertError::Name { name: name.to_owned(), detail });
    }
    Ok(())
}

/// The parameters of a leaf certificate.
#[derive(Clone, Debug)]
pub struct Leaf {
    /// The common name, which for a client is its etcd user name; may be empty.
    pub common_name: String,
    /// The SANs: host names and IP addresses.
    pub hosts: Vec<String>,
    pub purpose: Purpose,
    pub validity: Validity,
}

impl Leaf {
    /// The certificate's common name, or else its first SAN.
    pub fn name(&self) -> &str {
        name_of(&self.common_name, &self.hosts)
    }

    /// `None` unless this is a client.
    pub fn role(&self) -> Option<CertificateRole> {
        let is_client = self.purpose == Purpose::Client;
        is_client.then(|| CertificateRole::of(&self.common_name, &self.hosts))
    }

    /// The same leaf, stating this role and no other.
    #[must_use]
    pub fn with_role(&self, role: Option<CertificateRole>) -> Self {
        let mark = role.map(CertificateRole::mark);
        let mut leaf = self.clone();
        leaf.hosts.retain(|host| !is_role_mark(host) || Some(host) == mark.as_ref());
        leaf.hosts.extend(mark.filter(|mark| !self.hosts.contains(mark)));
        leaf
    }

    /// The same leaf with the SAN of its role, which the renewal of an older certificate lacks. A
    /// server or a member gets none.
    #[must_use]
    pub fn with_stated_role(&self) -> Self {
        self.with_role(self.role())
    }

    /// For a command's output, with the role that the PEM `certificate` of this leaf has.
    pub fn describe(&self, certificate: &str) -> String {
        let chain = CertificateInfo::from_pem("", certificate).unwrap_or_default();
        let what = format!("{} {:?}", self.purpose.describe(), self.name());
        match chain.first().and_then(CertificateInfo::client_role) {
            Some(role) => format!("{what} ({role})"),
            None => what,
        }
    }

    pub(super) fn params(&self, key: &impl PublicKeyData) -> Result<CertificateParams, CertError> {
        let subject = self.name().to_owned();
        let mut params = CertificateParams::new(self.hosts.clone())
            .map_err(|source| CertError::Generate { subject: subject.clone(), source })?;
        set_validity(&mut params, self.validity, &subject)?;
        params.distinguished_name = DistinguishedName::new();
        if self.common_name.is_empty() {
            // Some TLS stacks refuse an empty subject, so put the name into the OU.
            params.distinguished_name.push(DnType::OrganizationalUnitName, subject);
        } else {
            params.distinguished_name.push(DnType::CommonName, subject);
        }
        params.serial_number = Some(serial(key, self.validity));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if KeyType::is_rsa(&key.subject_public_key_info()) {
            // NSS requires this of an RSA server, whichever key exchange is used.
            params.key_usages.push(KeyUsagePurpose::KeyEncipherment);
        }
        params.extended_key_usages = match self.purpose {
            Purpose::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Purpose::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Purpose::Peer => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
        };
        Ok(params)
    }
}

pub(super) fn set_validity(
    params: &mut CertificateParams,
    validity: Validity,
    subject: &str,
) -> Result<(), CertError> {
    let moment = |since: Duration| {
        OffsetDateTime::from_unix_timestamp(since.as_secs().cast_signed())
            .map_err(|_| CertError::Validity { subject: subject.to_owned() })
    };
    params.not_before = moment(validity.from)?;
    params.not_after = moment(validity.until)?;
    Ok(())
}

/// A unique, positive 127-bit serial number, derived from the random key and from the time, since a
/// key may be certified more than once.
pub(super) fn serial(key: &impl PublicKeyData, validity: Validity) -> SerialNumber {
    let moment = validity.from.as_nanos().to_be_bytes();
    let digest = sha1(&[key.der_bytes(), &moment].concat());
    let mut bytes: Vec<u8> = digest.into_iter().take(16).collect();
    if let Some(first) = bytes.first_mut() {
        // Clear the sign bit and set the next one, so that the serial is positive and always 16
        // bytes.
        *first = (*first & 0x7f) | 0x40;
    }
    SerialNumber::from(bytes)
}
