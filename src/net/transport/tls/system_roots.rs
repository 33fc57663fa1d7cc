//! Loads trust anchors from the operating system or from a configured CA file.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls_native_certs::{load_certs_from_paths, load_native_certs};

use super::chain::Roots;
use super::pem;
use crate::transport::error::TlsError;
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::hex::hex;

/// Where Debian, Alpine, Red Hat and SUSE have the system's CAs, or a link to them.
const SYSTEM_DIR: &str = "/etc/ssl/certs";

/// The system's CAs, and those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. As in Go, only both variables
/// together replace the system's CAs; for rustls-native-certs either would.
pub(crate) fn system() -> Result<Arc<Roots>, TlsError> {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_replaced = is_set("SSL_CERT_FILE") && is_set("SSL_CERT_DIR");
    usable(load_native_certs().certs, (!is_replaced).then_some(Path::new(SYSTEM_DIR)))
}

/// The CAs among `certificates` and in `dir`. Unreadable files and entries that webpki cannot parse
/// are skipped, because bundles always hold a few old ones.
fn usable(
    mut certificates: Vec<CertificateDer<'static>>,
    dir: Option<&Path>,
) -> Result<Arc<Roots>, TlsError> {
    certificates.extend(load_certs_from_paths(None, dir).certs);
    let mut roots = Roots::default();
    for certificate in &certificates {
        let _ = roots.add(certificate);
    }
    if roots.len() == 0 { Err(TlsError::NoRoots) } else { Ok(Arc::new(roots)) }
}

/// The CAs in a configured file, where every certificate must be usable.
pub(crate) fn from_file(path: &Path) -> Result<Arc<Roots>, TlsError> {
    let what = "trusted CA file";
    let mut roots = Roots::default();
    for (at, certificate) in pem::certificates(what, path)?.into_iter().enumerate() {
        roots.add(&certificate).map_err(|error| TlsError::Content {
            what,
            path: path.to_owned(),
            detail: format!("certificate number {} is not a usable CA: {error}", at + 1),
        })?;
    }
    Ok(Arc::new(roots))
}

/// The subjects and key identifiers of the first few CAs in a file, for error messages.
pub(crate) fn names(path: &Path) -> Result<String, TlsError> {
    const MAX_LISTED: usize = 4;
    let all = pem::certificates("trusted CA file", path)?;
    let first: Vec<String> = all.iter().take(MAX_LISTED).map(|der| describe(der)).collect();
    let more = all.len().saturating_sub(MAX_LISTED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    Ok(format!("{}{more} ({})", first.join(", "), path.display()))
}

fn describe(der: &[u8]) -> String {
    let Ok(info) = CertificateInfo::parse(der) else {
        return "an unreadable certificate".to_owned();
    };
    let id = info.key_id.map_or_else(|| "not given".to_owned(), |id| hex(&id));
    format!("{:?} (key id {id})", info.subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cas_of_the_directory_are_added_once_and_unusable_ones_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let [one, two] = ["one", "two"]
            .map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert);
        std::fs::write(dir.path().join("bundle.crt"), one.pem() + &two.pem()).unwrap();
        std::fs::write(dir.path().join("notes"), "none").unwrap();
        let named = vec![one.der().clone(), vec![0].into()];
        assert_eq!(usable(named.clone(), None).unwrap().len(), 1);
        assert_eq!(usable(named, Some(dir.path())).unwrap().len(), 2);
        assert!(matches!(usable(vec![vec![0].into()], None), Err(TlsError::NoRoots)));
    }
}
