//! Reads PEM files, with error messages that say what is wrong and how to fix it.

use std::path::Path;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use zeroize::Zeroizing;

use crate::transport::error::TlsError;
use etcd_base::files::{self, FileText};
use etcd_base::types::keys;
use etcd_base::types::pem::{self, PemError};

/// The size limit of a PEM file: larger than any real chain or bundle, it keeps a wrong path, such
/// as a log file, from filling memory.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The certificates in a file of CAs, in order and under any label; fails if there is none.
pub(crate) fn certificates(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read_certificates(what, path, |text| pem::certificates(text).collect())
}

/// The chain in a certificate file; fails if it is empty. As in Go, other labels do not count here.
pub(crate) fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read_certificates("certificate", path, |text| pem::decode(text, pem::CERTIFICATE).collect())
}

fn read_certificates(
    what: &'static str,
    path: &Path,
    decode: impl FnOnce(&[u8]) -> Result<Vec<Vec<u8>>, PemError>,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read_text(what, path)?;
    let to_error = |detail: String| TlsError::Content { what, path: path.to_owned(), detail };
    let found = decode(text.as_bytes()).map_err(|error| to_error(error.to_string()))?;
    if is_cut(text.as_bytes()) {
        return Err(to_error(PemError::Truncated.to_string()));
    }
    if found.is_empty() {
        return Err(to_error(pem::missing_certificate(&text)));
    }
    Ok(found.into_iter().map(CertificateDer::from).collect())
}

/// The first private key in a file, in PKCS#8.
pub(crate) fn private_key(path: &Path) -> Result<Zeroizing<Vec<u8>>, TlsError> {
    let what = "private key";
    let to_error = |detail: String| TlsError::Content { what, path: path.to_owned(), detail };
    keys::from_pem(&read_text(what, path)?).map_err(|error| to_error(error.to_string()))
}

/// The CRLs in a file, which holds either PEM blocks or one CRL in DER.
pub(crate) fn revocation_lists(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let bytes = read(what, path)?;
    let to_error = |detail: String| TlsError::Content { what, path: path.to_owned(), detail };
    let mut lists = Vec::new();
    for item in pem::decode(FileText::decode(&bytes).lossy().as_bytes(), pem::CRL) {
        lists.push(item.map_err(|error| to_error(error.to_string()))?.into());
    }
    if lists.is_empty() {
        lists.push(CertificateRevocationListDer::from(bytes));
    }
    Ok(lists)
}

fn read_text(what: &'static str, path: &Path) -> Result<Zeroizing<String>, TlsError> {
    let bytes = Zeroizing::new(read(what, path)?);
    Ok(FileText::decode(&bytes).lossy())
}

fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, TlsError> {
    let to_error = |source| TlsError::Read { what, path: path.to_owned(), source };
    let size = std::fs::metadata(path).map_err(to_error)?.len();
    if size > MAX_FILE_BYTES {
        let detail =
            format!("the file has {size} bytes, expected at most {MAX_FILE_BYTES}; wrong file?");
        return Err(TlsError::Content { what, path: path.to_owned(), detail });
    }
    files::read(path).map_err(to_error)
}

/// Whether a file is truncated inside a BEGIN line, which the PEM parser would skip as a comment.
fn is_cut(bytes: &[u8]) -> bool {
    let last = bytes.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    let begins = b"-----BEGIN CERTIFICATE-----";
    !last.is_empty() && begins.starts_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_keys_and_crls_are_read_in_every_saved_form() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let labels = [pem::CERTIFICATE, pem::CRL, "PRIVATE KEY"];
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let contents = [&b"certificate"[..], b"list", key.serialized_der()];
        for first in 0..labels.len() {
            let rotated = labels.iter().zip(contents).cycle().skip(first).take(labels.len());
            let text: String = rotated.map(|(label, der)| pem::encode(label, der)).collect();
            let latin1 = ("Latin-1", [b"friendlyName: M\xfcller\n", text.as_bytes()].concat());
            for (form, bytes) in files::saved_forms(&text).into_iter().chain([latin1]) {
                std::fs::write(&file, bytes).unwrap();
                let certificates = certificates("", file.path()).unwrap();
                let lists = revocation_lists("", file.path()).unwrap();
                let key = private_key(file.path()).unwrap();
                let found = [certificates[0].as_ref(), lists[0].as_ref(), key.as_slice()];
                assert_eq!(found, contents, "{form}");
            }
        }
    }
}
