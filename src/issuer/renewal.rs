//! Renews a certificate and its key through the issuer.

use std::path::Path;

use tokio::task::spawn_blocking;

use super::client::{EnrolClient, IssuerError};
use super::issuer_file::IssuerAddress;
use crate::certs::{
    CertError, CertificateInfo, Files, Key, Layout, New, Owner, Side, read, write_all,
};

/// Generates a new key, has the issuer renew the certificate for it, and replaces both files.
pub async fn renew_pair(address: &IssuerAddress, files: &Files) -> Result<(), IssuerError> {
    let pem = read(&files.certificate)?.ok_or_else(|| absent(&files.certificate))?;
    let old = key_of(files)?;
    let new = Key::generate()?;
    let renewed = EnrolClient::of(address)?.renew(&pem, &old, &new).await?;
    let files = files.clone();
    let written = spawn_blocking(move || {
        let owner = Owner::of(files.certificate.parent().unwrap_or(Path::new(".")))?;
        write_all(&[
            New::private(&files.key, new.secret().expose(), owner),
            New::public(&files.certificate, &renewed, owner),
        ])
    });
    written
        .await
        .map_err(|error| IssuerError::BadResponse(error.to_string()))?
        .map_err(IssuerError::from)
}

pub(super) fn key_of(files: &Files) -> Result<Key, CertError> {
    Key::read(&files.key)?.ok_or_else(|| absent(&files.key))
}

fn absent(path: &Path) -> CertError {
    let source = std::io::Error::from(std::io::ErrorKind::NotFound);
    CertError::Read { path: path.to_owned(), source }
}

/// Whether a certificate is from a CA that is still trusted but no longer signs, and so must be
/// renewed whatever its dates. The signing CA comes first in the CA file. CAs that no local root
/// has signed are foreign and are ignored.
pub fn is_from_other_ca(files: &Files, info: &CertificateInfo) -> bool {
    let Some(layout) = files.certificate.parent().map(layout_of) else { return false };
    let found = |path: &Path| {
        let text = read(path).ok().flatten().unwrap_or_default();
        CertificateInfo::from_pem("", &text).unwrap_or_default()
    };
    let roots = found(&layout.root());
    Side::ALL.iter().any(|side| {
        let mut cas = found(&layout.ca(*side));
        cas.retain(|ca| roots.iter().any(|root| ca.names_issuer(root)));
        let index = cas.iter().position(|ca| info.names_issuer(ca));
        index.is_some_and(|index| index > 0)
    })
}

/// The certificate directory that a file's directory belongs to; client files are in a
/// subdirectory.
fn layout_of(parent: &Path) -> Layout {
    match parent.parent().filter(|_| parent.ends_with("clients")) {
        Some(above) => Layout::of(above),
        None => Layout::of(parent),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::certs::{Ca, Leaf, Pki, Purpose, Validity, write_certificate};

    #[test]
    fn a_foreign_ca_listed_first_does_not_trigger_renewal() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Duration::from_secs(1_800_000_000));
        let life = Duration::from_secs(365 * 86_400);
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        pki.ensure_cas(life, false).unwrap();
        let files = pki.layout().pair(Purpose::Client, "app");
        let (common_name, validity) = ("app".to_owned(), pki.validity(life));
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
        pki.ensure_leaf(&files, &leaf, false).unwrap();
        let text = read(&files.certificate).unwrap().unwrap();
        let info = CertificateInfo::from_pem("", &text).unwrap().remove(0);

        let path = pki.layout().ca(Side::Client);
        let own = read(&path).unwrap().unwrap();
        let other = Ca::create("other", Validity::starting(now, life)).unwrap();
        write_certificate(&path, &format!("{}{own}", other.certificate())).unwrap();
        assert!(!is_from_other_ca(&files, &info));
        write_certificate(&path, &own).unwrap();

        pki.start_rotation(life).unwrap();
        pki.publish().unwrap();
        assert!(!is_from_other_ca(&files, &info));
        pki.sign_with(true).unwrap();
        pki.publish().unwrap();
        assert!(is_from_other_ca(&files, &info));
    }
}
