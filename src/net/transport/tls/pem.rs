//! Reads PEM files, with error messages that say what is wrong and how to fix it.

use std::path::Path;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::transport::error::TlsError;
use etcd_base::files::{self, FileText};
use etcd_base::types::pem::{self, PemError};

/// The size limit of a PEM file: larger than any real chain or bundle, it keeps a wrong path, such
/// as a log file, from filling memory.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The certificates in a file, in order; fails if there is none.
pub(crate) fn certificates(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read_text(what, path)?;
    let to_error = |detail: String| TlsError::Content { what, path: path.to_owned(), detail };
    let mut found = Vec::new();
    for item in pem::decode(text.as_bytes(), pem::CERTIFICATE) {
        found.push(item.map_err(|error| to_error(error.to_string()))?.into());
    }
    if is_cut(text.as_bytes()) {
        return Err(to_error(PemError::Truncated.to_string()));
    }
    if found.is_empty() {
        let hint = if text.contains("PRIVATE KEY-----") {
            "the file holds a private key; are the certificate and key paths swapped?"
        } else {
            "the file holds no PEM certificate (-----BEGIN CERTIFICATE-----)"
        };
        return Err(to_error(hint.to_owned()));
    }
    Ok(found)
}

/// The first private key in a file, as PKCS#8, PKCS#1 or SEC1. The caller must zeroize it.
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let what = "private key";
    let text = read_text(what, path)?;
    let to_error = |detail: String| TlsError::Content { what, path: path.to_owned(), detail };
    match pem::private_key(text.as_bytes()) {
        Ok(Some(key)) => Ok(key),
        Ok(None) => Err(to_error(missing_key(&text).to_owned())),
        Err(error) => Err(to_error(error.to_string())),
    }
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

fn missing_key(text: &str) -> &'static str {
    if text.contains("ENCRYPTED PRIVATE KEY-----") {
        "the key is protected by a passphrase, which a daemon cannot prompt for; store it \
         decrypted with mode 0600"
    } else if text.contains("-----BEGIN CERTIFICATE-----") {
        "the file holds a certificate; are the certificate and key paths swapped?"
    } else {
        concat!("the file holds no PEM private key (-----BEGIN ", "PRIVATE KEY-----)")
    }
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
        for first in 0..labels.len() {
            let rotated = labels.iter().cycle().skip(first).take(labels.len());
            let text: String = rotated.map(|label| pem::encode(label, label.as_bytes())).collect();
            let latin1 = ("Latin-1", [b"friendlyName: M\xfcller\n", text.as_bytes()].concat());
            for (form, bytes) in files::saved_forms(&text).into_iter().chain([latin1]) {
                std::fs::write(&file, bytes).unwrap();
                let certificates = certificates("", file.path()).unwrap();
                let lists = revocation_lists("", file.path()).unwrap();
                let key = private_key(file.path()).unwrap();
                let found = [certificates[0].as_ref(), lists[0].as_ref(), key.secret_der()];
                assert_eq!(found, labels.map(str::as_bytes), "{form}");
            }
        }
    }
}
