//! Certificate signing requests (CSRs, RFC 2986).

use rcgen::{PublicKeyData, SubjectPublicKeyInfo};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer;

use super::CertError;
use super::issue::Leaf;
use super::key::Key;
use etcd_base::types::certificate::san_host;
use etcd_base::types::pem;
use etcd_base::types::signatures::{FIPS, signed_by_strong_key};

/// A parsed CSR, whose signature has proved possession of the key.
pub struct Request {
    pub(super) public_key: SubjectPublicKeyInfo,
    pub common_name: String,
    /// The requested SANs: host names and IP addresses.
    pub hosts: Vec<String>,
}

impl Request {
    /// Creates a PEM CSR for `leaf`; the validity period is left to the CA.
    pub fn make(leaf: &Leaf, key: &Key) -> Result<String, CertError> {
        let to_error = |source| CertError::Generate { subject: leaf.common_name.clone(), source };
        let mut params = leaf.params(key)?;
        params.serial_number = None;
        params.use_authority_key_identifier_extension = false;
        params.serialize_request(key).and_then(|request| request.pem()).map_err(to_error)
    }

    /// Parses a PEM CSR and verifies its signature; `what` names the file in errors. Extensions
    /// other than the SANs are ignored, since other tools request more and the CA decides.
    pub fn read(what: &str, text: &str) -> Result<Self, CertError> {
        let to_error = |detail: String| CertError::Content { what: what.to_owned(), detail };
        let not_pem = |why: &str| {
            to_error(format!("not a usable certificate signing request: not PEM: {why}"))
        };
        // Tools disagree on the label of a CSR.
        let block =
            pem::lenient_blocks(text.as_bytes()).next().ok_or_else(|| not_pem("missing header"))?;
        let der =
            block.and_then(|block| block.decode()).map_err(|error| not_pem(&error.to_string()))?;
        let (_, request) = X509CertificationRequest::from_der(&der).map_err(|_| {
            let why = "the file is damaged, or holds something else";
            to_error(format!("not a usable certificate signing request: {why}"))
        })?;
        if !is_signed(&request) {
            let why = "the request's signature is invalid, or uses an unsupported algorithm";
            return Err(to_error(format!("not a usable certificate signing request: {why}")));
        }
        let info = &request.certification_request_info;
        // Take the key's algorithm from the key itself; the signature algorithm does not identify
        // the curve.
        let public_key = SubjectPublicKeyInfo::from_der(info.subject_pki.raw).map_err(|error| {
            to_error(format!("the request's key has an unsupported type: {error}"))
        })?;
        let name = info.subject.iter_common_name().last().and_then(|name| name.as_str().ok());
        let mut hosts = Vec::new();
        for extension in request.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(names) = extension {
                hosts.extend(names.general_names.iter().filter_map(san_host));
            }
        }
        Ok(Self { public_key, common_name: name.unwrap_or_default().to_owned(), hosts })
    }

    /// The public key as in a certificate's `subjectPublicKey`.
    pub fn public(&self) -> &[u8] {
        self.public_key.der_bytes()
    }
}

/// x509-parser lacks P-521 and SHA-512 with ECDSA, but accepts SHA-1, which the FIPS build must not.
fn is_signed(request: &X509CertificationRequest<'_>) -> bool {
    let info = &request.certification_request_info;
    let key = &info.subject_pki.subject_public_key.data;
    (!FIPS && request.verify_signature().is_ok())
        || signed_by_strong_key(key, info.raw, &request.signature_value.data)
}
