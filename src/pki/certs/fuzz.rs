//! Fuzz target for the parsers of certificates, keys, CRLs and CSRs; CSRs arrive from other
//! machines.

use super::{CertificateInfo, Key, Request, RevocationList, RevokedName, ServerNames};

/// Decodes the files with the revoked names and with the names that all servers share.
pub fn names(bytes: &[u8]) {
    let _ = serde_json::from_slice::<Vec<RevokedName>>(bytes);
    let _ = serde_json::from_slice::<ServerNames>(bytes);
}

pub fn pem(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = (CertificateInfo::from_der("bytes", bytes), CertificateInfo::from_pem("bytes", &text));
    let _ = RevocationList::from_pem("bytes", bytes);
    let _ = Key::from_pem("bytes", &text);
    if let Ok(request) = Request::read("bytes", &text) {
        assert!(!request.public().is_empty());
    }
}
