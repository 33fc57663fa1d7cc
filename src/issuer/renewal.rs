//! Renews a certificate and its key through the issuer.

use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

use super::client::{EnrolClient, IssuerError};
use super::issuer_file::IssuerAddress;
use super::trust_updates::TrustUpdater;
use crate::certs::{
    CertError, CertificateInfo, Files, Key, Layout, New, Owner, Purpose, Side, certificates_in,
    make_dir, read, write_all,
};
use crate::files::parent;

/// Generates a new key, has an issuer renew the certificate for it, and replaces both files. For a
/// client, returns the members' client URLs if the issuer knows them.
pub async fn renew_pair(
    address: &IssuerAddress,
    files: &Files,
) -> Result<Vec<String>, IssuerError> {
    let (info, old) = load_pair(files)?;
    let new = Key::generate()?;
    let renewed = EnrolClient::of(address).renew(&info, &old, &new).await?;
    write(files.clone(), renewed.certificate, new).await?;
    Ok(renewed.client_urls)
}

/// Like [`renew_pair`], for a machine on which no server follows the issuers and their CAs.
pub async fn renew_client(layout: &Layout, files: &Files) -> Result<Vec<String>, IssuerError> {
    let read = || IssuerAddress::read(&layout.issuer())?.ok_or_else(|| absent(&layout.issuer()));
    TrustUpdater::anonymous(layout).poll(&read()?, 0).await?.install(layout)?;
    renew_pair(&read()?, files).await
}

/// Has an issuer sign a new administrator's certificate for this member.
pub async fn request_admin(address: &IssuerAddress, layout: &Layout) -> Result<(), IssuerError> {
    let (peer, key) = load_pair(&layout.pair(Purpose::Peer, ""))?;
    let new = Key::generate()?;
    let chain = EnrolClient::of(address).administer(&peer, &key, &new).await?;
    make_dir(&layout.clients_dir(), 0o700, Owner::of(layout.dir())?)?;
    write(layout.admin(), chain, new).await
}

/// Replaces a certificate and its key, and the PEM bundle of the two if there is one.
async fn write(files: Files, chain: String, key: Key) -> Result<(), IssuerError> {
    let written = spawn_blocking(move || {
        let owner = Owner::of(parent(&files.certificate))?;
        let key = key.secret();
        let [old, bundled] = [&files.certificate, &files.bundle()]
            .map(|path| certificates_in(path).into_iter().next());
        files.write(&chain, &key, owner)?;
        if old.is_none() || bundled != old {
            return Ok(());
        }
        write_all(&[New::private(&files.bundle(), &Zeroizing::new(chain + key.expose()), owner)])
    });
    Ok(written.await.map_err(|error| IssuerError::BadResponse(error.to_string()))??)
}

/// A leaf certificate and its key.
pub(super) fn load_pair(files: &Files) -> Result<(CertificateInfo, Key), CertError> {
    let path = &files.certificate;
    let text = read(path)?.ok_or_else(|| absent(path))?;
    let chain = CertificateInfo::from_pem(&path.display().to_string(), &text)?;
    let info = chain.into_iter().next().ok_or_else(|| absent(path))?;
    Ok((info, Key::read(&files.key)?.ok_or_else(|| absent(&files.key))?))
}

fn absent(path: &std::path::Path) -> CertError {
    let source = std::io::Error::from(std::io::ErrorKind::NotFound);
    CertError::Read { path: path.to_owned(), source }
}

/// Whether a certificate is from a CA that is still trusted but no longer signs, and so must be
/// renewed whatever its dates. The signing CA comes first in the CA file. CAs that no local root
/// has signed are foreign and are ignored.
pub fn is_from_other_ca(files: &Files, info: &CertificateInfo) -> bool {
    let layout = Layout::around(&files.certificate);
    let roots = certificates_in(&layout.root());
    Side::ALL.iter().any(|side| {
        let mut cas = certificates_in(&layout.ca(*side));
        cas.retain(|ca| roots.iter().any(|root| ca.names_issuer(root)));
        let index = cas.iter().position(|ca| info.names_issuer(ca));
        index.is_some_and(|index| index > 0)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::certs::{Ca, Leaf, Pki, Purpose, Validity, write_certificate};

    #[test]
    fn a_foreign_ca_listed_first_does_not_trigger_renewal() {
        let dir = tempfile::tempdir().unwrap();
        let now = Duration::from_secs(1_800_000_000);
        let life = Duration::from_secs(365 * 86_400);
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        pki.ensure_cas(life, false).unwrap();
        let files = pki.layout().pair(Purpose::Client, "app");
        let common_name = "app".to_owned();
        let validity = pki.validity(life);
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
