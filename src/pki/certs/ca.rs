//! A certificate authority (CA) that signs leaf certificates, other CAs and CRLs, through rcgen.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyUsagePurpose, PublicKeyData,
    RevokedCertParams, SanType, SerialNumber, SubjectPublicKeyInfo,
};
use time::OffsetDateTime;

use super::CertError;
use super::CertificateInfo;
use super::crl_file::Revoked;
use super::issue::{BACKDATED, Issued, Leaf, Purpose, Validity, serial, set_validity};
use super::key::{Key, Secret};
use super::request::Request;
use etcd_base::types::hosts::SERVER_URI;

/// A CA with its private key in memory.
pub struct Ca {
    name: String,
    issuer: Issuer<'static, Key>,
    certificate: String,
    key: Secret,
    until: Duration,
}

fn ca_params(
    name: &str,
    validity: Validity,
    key: &impl PublicKeyData,
    constraints: BasicConstraints,
) -> Result<CertificateParams, CertError> {
    let mut params = CertificateParams::default();
    set_validity(&mut params, validity, name)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial(key, validity));
    params.is_ca = IsCa::Ca(constraints);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

impl Ca {
    /// Generates a self-signed CA that may sign only leaf certificates.
    pub fn create(name: &str, validity: Validity) -> Result<Self, CertError> {
        Self::make(name, validity, Key::generate()?, None, BasicConstraints::Constrained(0))
    }

    /// Creates a self-signed root CA without a path length limit, because each root cross-signs its
    /// successor for clients that know only the old one.
    pub fn root(name: &str, validity: Validity, key: Key) -> Result<Self, CertError> {
        Self::make(name, validity, key, None, BasicConstraints::Unconstrained)
    }

    /// Creates an intermediate CA that may sign only leaves and expires no later than this CA.
    pub(crate) fn subordinate(
        &self,
        name: &str,
        validity: Validity,
        key: Key,
    ) -> Result<Self, CertError> {
        let constraints = BasicConstraints::Constrained(0);
        Self::make(name, validity.within(self.until), key, Some(&self.issuer), constraints)
    }

    /// Cross-signs the root CA that succeeds this one.
    pub fn successor(&self, name: &str, validity: Validity, key: Key) -> Result<Self, CertError> {
        let constraints = BasicConstraints::Unconstrained;
        Self::make(name, validity.within(self.until), key, Some(&self.issuer), constraints)
    }

    /// Like [`Self::successor`], below a foreign CA. Whoever trusts that CA for clients, such as an old
    /// peer port or Kubernetes, must not come to trust the successor's clients.
    pub(super) fn successor_for_servers(
        &self,
        name: &str,
        validity: Validity,
        key: Key,
    ) -> Result<Self, CertError> {
        self.make_for_servers(name, validity, key, BasicConstraints::Unconstrained)
    }

    /// Like [`Self::subordinate`], below a foreign CA.
    pub(super) fn subordinate_for_servers(
        &self,
        name: &str,
        validity: Validity,
        key: Key,
    ) -> Result<Self, CertError> {
        self.make_for_servers(name, validity, key, BasicConstraints::Constrained(0))
    }

    fn make_for_servers(
        &self,
        name: &str,
        validity: Validity,
        key: Key,
        constraints: BasicConstraints,
    ) -> Result<Self, CertError> {
        let validity = validity.within(self.until);
        let mut params = ca_params(name, validity, &key, constraints)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        Self::from_params(name, validity, key, Some(&self.issuer), params)
    }

    /// Cross-signs an issuing CA of another root whose key is lost, and returns that in PEM.
    pub(super) fn adopt(&self, ca: &CertificateInfo) -> Result<String, CertError> {
        let to_error = |source| CertError::Generate { subject: ca.common_name.clone(), source };
        let key = SubjectPublicKeyInfo::from_der(&ca.spki).map_err(to_error)?;
        let moment = |seconds: i64| Duration::from_secs(seconds.max(0).cast_unsigned());
        let validity = Validity { from: moment(ca.not_before), until: moment(ca.not_after) };
        let mut params =
            ca_params(&ca.common_name, validity, &key, BasicConstraints::Constrained(0))?;
        params.use_authority_key_identifier_extension = true;
        if let Some(id) = &ca.key_id {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.clone());
        }
        Ok(params.signed_by(&key, &self.issuer).map_err(to_error)?.pem())
    }

    fn make(
        name: &str,
        validity: Validity,
        key: Key,
        signer: Option<&Issuer<'static, Key>>,
        constraints: BasicConstraints,
    ) -> Result<Self, CertError> {
        let params = ca_params(name, validity, &key, constraints)?;
        Self::from_params(name, validity, key, signer, params)
    }

    fn from_params(
        name: &str,
        validity: Validity,
        key: Key,
        signer: Option<&Issuer<'static, Key>>,
        mut params: CertificateParams,
    ) -> Result<Self, CertError> {
        let to_error = |source| CertError::Generate { subject: name.to_owned(), source };
        params.use_authority_key_identifier_extension = signer.is_some();
        let certificate = match signer {
            None => params.self_signed(&key),
            Some(signer) => params.signed_by(&key, signer),
        };
        let certificate = certificate.map_err(to_error)?.pem();
        let secret = key.secret();
        let issuer = Issuer::new(params, key);
        let name = name.to_owned();
        let until = validity.until;
        Ok(Self { name, issuer, certificate, key: secret, until })
    }

    /// Loads a CA from its PEM certificate and its key; `what` names the file in errors.
    pub fn load(what: &str, certificate: &str, key: Key) -> Result<Self, CertError> {
        let to_error =
            |detail: &str| CertError::Content { what: what.to_owned(), detail: detail.to_owned() };
        let info = CertificateInfo::from_pem(what, certificate)?;
        let info = info.first().ok_or_else(|| to_error("the file holds no certificate"))?;
        if !info.is_ca {
            return Err(to_error(
                "the certificate lacks the basic constraint CA:TRUE, so it cannot sign certificates; \
                 use the certificate and the key of the CA that has issued it",
            ));
        }
        if info.public_key != key.public() {
            return Err(to_error("the CA's key belongs to another certificate"));
        }
        let secret = key.secret();
        let issuer = Issuer::from_ca_cert_der(&info.der.as_slice().into(), key)
            .map_err(|source| CertError::Generate { subject: what.to_owned(), source })?;
        let until = Duration::from_secs(info.not_after.max(0).cast_unsigned());
        let name = info.common_name.clone();
        Ok(Self { name, issuer, certificate: certificate.to_owned(), key: secret, until })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The CA's `notAfter` as Unix time; nothing it signs expires later.
    pub fn until(&self) -> Duration {
        self.until
    }

    /// The CA's certificate in PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    pub fn key(&self) -> &Secret {
        &self.key
    }

    /// Issues a leaf certificate with a new ECDSA P-256 key; fails if the CA has expired.
    pub fn issue(&self, leaf: &Leaf) -> Result<Issued, CertError> {
        self.issue_for(leaf, &Key::generate()?)
    }

    /// Issues a leaf certificate for an existing key.
    pub(crate) fn issue_for(&self, leaf: &Leaf, key: &Key) -> Result<Issued, CertError> {
        let (certificate, serial) = self.sign(leaf, key)?;
        Ok(Issued { certificate, key: key.secret(), serial })
    }

    /// Issues a leaf certificate for the key of a CSR; returns it in PEM with its serial number.
    /// Names and purpose come from `leaf`, not from the CSR.
    pub fn sign_request(
        &self,
        leaf: &Leaf,
        request: &Request,
    ) -> Result<(String, Vec<u8>), CertError> {
        self.sign(leaf, &request.public_key)
    }

    fn sign(&self, leaf: &Leaf, key: &impl PublicKeyData) -> Result<(String, Vec<u8>), CertError> {
        let to_error = |source| CertError::Generate { subject: leaf.common_name.clone(), source };
        let validity = leaf.validity.within(self.until);
        // The certificate's `notBefore` was backdated by `BACKDATED`; add it to get the time now.
        let now = validity.from.saturating_add(BACKDATED);
        if validity != leaf.validity && validity.until <= now {
            return Err(CertError::Ended { name: self.name.clone() });
        }
        let mut params = Leaf { validity, ..leaf.clone() }.params(key)?;
        if leaf.purpose == Purpose::Server {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
            let mark = SERVER_URI.try_into().map_err(to_error)?;
            params.subject_alt_names.push(SanType::URI(mark));
        }
        let certificate = params.signed_by(key, &self.issuer).map_err(to_error)?;
        Ok((certificate.pem(), serial(key, validity).to_bytes()))
    }

    /// Signs a PEM CRL that revokes these serial numbers as of `now`.
    pub fn revoke(
        &self,
        serials: &[Vec<u8>],
        number: u64,
        now: Duration,
        life: Duration,
    ) -> Result<String, CertError> {
        let revoked = serials.iter().map(|serial| Revoked { serial: serial.clone(), at: now });
        self.revocations(&revoked.collect::<Vec<_>>(), number, now, life)
    }

    /// Signs a PEM CRL; `number` must exceed that of the CA's previous CRL.
    pub fn revocations(
        &self,
        revoked: &[Revoked],
        number: u64,
        now: Duration,
        life: Duration,
    ) -> Result<String, CertError> {
        let to_error = |source| CertError::Generate { subject: self.name.clone(), source };
        let moment = |since: Duration| {
            OffsetDateTime::from_unix_timestamp(since.as_secs().cast_signed())
                .map_err(|_| CertError::Validity { subject: self.name.clone() })
        };
        let mut entries = Vec::with_capacity(revoked.len());
        for one in revoked {
            entries.push(RevokedCertParams {
                serial_number: SerialNumber::from_slice(&one.serial),
                revocation_time: moment(one.at)?,
                reason_code: None,
                invalidity_date: None,
            });
        }
        let params = CertificateRevocationListParams {
            this_update: moment(now)?,
            next_update: moment(now.saturating_add(life))?,
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: entries,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(to_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn an_expired_ca_signs_nothing() {
        let now = 20_000 * DAY;
        let ca = Ca::create("old", Validity::starting(now, DAY)).unwrap();
        let issue = |now| {
            let common_name = "db1".to_owned();
            let validity = Validity::starting(now, DAY);
            let hosts = Vec::new();
            let purpose = Purpose::Client;
            ca.issue(&Leaf { common_name, hosts, purpose, validity })
        };
        let late = issue(now + DAY / 2).unwrap();
        let info = CertificateInfo::from_pem("", &late.certificate).unwrap().remove(0);
        assert_eq!(info.not_after, ca.until().as_secs().cast_signed());
        let refused = issue(now + DAY).unwrap_err().to_string();
        assert!(
            refused.contains("\"old\" has expired") && refused.contains("replace the CAs"),
            "{refused}"
        );
    }
}
