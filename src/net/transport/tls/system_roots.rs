//! Loads trust anchors from the operating system or from a configured CA file.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::chain::Roots;
use super::pem;
use crate::transport::error::TlsError;
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::hex::hex;

/// The CA bundles of Debian and Alpine, Red Hat and CentOS, and SUSE.
const BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
];
/// Directories with one file per CA.
const DIRS: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// The system's CAs as Go finds them: a bundle or `SSL_CERT_FILE`, plus the CA directories or
/// `SSL_CERT_DIR`. Entries that webpki cannot parse are skipped, because bundles always hold a few
/// old ones.
pub(crate) fn system() -> Result<Arc<Roots>, TlsError> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    found(set("SSL_CERT_FILE"), set("SSL_CERT_DIR"))
}

fn found(file: Option<OsString>, dirs: Option<OsString>) -> Result<Arc<Roots>, TlsError> {
    let bundles =
        file.map_or_else(|| BUNDLES.map(PathBuf::from).to_vec(), |file| vec![file.into()]);
    let dirs = dirs.map_or_else(
        || DIRS.map(PathBuf::from).to_vec(),
        |dirs| std::env::split_paths(&dirs).collect(),
    );
    let bundle = bundles.into_iter().find(|path| path.is_file());
    let singles = dirs.iter().flat_map(|dir| files(dir));
    let mut roots = Roots::default();
    for path in bundle.into_iter().chain(singles) {
        // Ignore files that hold no certificates.
        for certificate in pem::certificates("system CA bundle", &path).unwrap_or_default() {
            let _ = roots.add(&certificate);
        }
    }
    if roots.len() == 0 { Err(TlsError::NoRoots) } else { Ok(Arc::new(roots)) }
}

/// The files in a directory, without the hash symlinks that OpenSSL creates beside them.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let beside =
        |path: &PathBuf| fs::read_link(path).is_ok_and(|target| target.components().count() == 1);
    let mut files: Vec<_> = entries.filter(|path| path.is_file() && !beside(path)).collect();
    files.sort_unstable();
    files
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
    fn ssl_cert_file_and_ssl_cert_dir_select_the_system_cas() {
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        for name in ["one", "two", "three"] {
            let certificate = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert;
            fs::create_dir_all(at(name)).unwrap();
            fs::write(at(name).join("ca.pem"), certificate.pem()).unwrap();
            fs::write(at(name).join("notes"), "none").unwrap();
            std::os::unix::fs::symlink("ca.pem", at(name).join("0a1b2c3d.0")).unwrap();
        }
        let both = std::env::join_paths([at("one"), at("two")]).unwrap();
        let count = |file: &str, dirs| found(Some(at(file).into()), dirs).unwrap().len();
        assert_eq!(count("three/ca.pem", Some(both.clone())), 3);
        assert_eq!(count("one/ca.pem", Some(both.clone())), 2);
        assert_eq!(count("missing", Some(both)), 2);
        let nowhere = Some(at("nowhere").into());
        assert!(matches!(found(nowhere.clone(), nowhere), Err(TlsError::NoRoots)));
    }
}
