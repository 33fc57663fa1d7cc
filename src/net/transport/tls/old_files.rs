//! Reads the files of a member's earlier settings, by the rules of a server that has those settings.

use std::path::Path;

use zeroize::Zeroizing;

use super::material::Material;
use super::pem;
use crate::transport::error::TlsError;
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::pem::{CERTIFICATE, CRL, PRIVATE_KEY, encode};
use etcd_base::types::tls_settings::{Tls, TlsLimits};
use etcd_base::types::transition::{OldExpiry, Original};

/// The contents of an original that a server can use.
pub struct OldCopy {
    /// In PEM, whatever the original's form.
    pub text: Zeroizing<String>,
    pub material: Material,
}

impl OldCopy {
    pub fn of(original: &Original) -> Result<Self, TlsError> {
        let text = as_pem(original)?;
        let material = Material::load(&settings_for(original), &TlsLimits::default())?;
        // The server could not start with a copy of something else than what was checked.
        if as_pem(original)? != text {
            let path = original.file().to_owned();
            let detail = "it has changed while it was being read".to_owned();
            return Err(TlsError::Content { what: "file", path, detail });
        }
        Ok(Self { text, material })
    }
}

fn settings_for(original: &Original) -> Tls {
    let none = Tls::default();
    match original.clone() {
        Original::Pair { certificate, key } => {
            Tls { cert_file: Some(certificate), key_file: Some(key), ..none }
        }
        Original::Cas(file) => Tls { trusted_ca_file: Some(file), ..none },
        Original::Crl(file) => Tls { crl_file: Some(file), ..none },
    }
}

fn as_pem(original: &Original) -> Result<Zeroizing<String>, TlsError> {
    Ok(Zeroizing::new(match original {
        Original::Pair { certificate, key } => {
            let chain = encode_all(CERTIFICATE, &pem::chain(certificate)?);
            chain + &Zeroizing::new(encode(PRIVATE_KEY, &pem::private_key(key)?))
        }
        Original::Cas(file) => {
            encode_all(CERTIFICATE, &pem::certificates("trusted CA file", file)?)
        }
        Original::Crl(file) => encode_all(CRL, &pem::revocation_lists("revocation list", file)?),
    }))
}

fn encode_all(label: &str, blocks: &[impl AsRef<[u8]>]) -> String {
    blocks.iter().map(|der| encode(label, der.as_ref())).collect()
}

/// The certificates of a file. As in a server, one that cannot be parsed does not hide the others.
pub fn old_certificates(file: &Path) -> Result<Vec<CertificateInfo>, TlsError> {
    let blocks = pem::certificates("certificate", file)?;
    Ok(blocks.iter().filter_map(|der| CertificateInfo::parse(der).ok()).collect())
}

/// The certificate of a file that expires first.
pub fn old_expiry(file: &Path) -> Result<Option<OldExpiry>, TlsError> {
    let expiry = |info: CertificateInfo| OldExpiry {
        not_after: info.not_after,
        not_before: info.not_before,
        is_ca: info.is_ca,
        file: file.to_owned(),
    };
    Ok(old_certificates(file)?.into_iter().map(expiry).min())
}
