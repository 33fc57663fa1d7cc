//! Fetches the issuer's trust bundle and installs it in a machine's certificate directory.

use std::fs::File;

use super::Trust;
use super::client::{EnrolClient, IssuerError};
use super::issuer_file::IssuerAddress;
use super::renewal::key_of;
use crate::certs::{CertError, CertificateInfo, Files, Layout, New, Owner, Side, read, write_all};

/// The certificates and member ID with which a machine polls the issuer for new CAs and CRLs.
#[derive(Clone, Debug)]
pub struct TrustUpdater {
    /// The directory with the trusted CA files.
    pub layout: Layout,
    /// The machine's certificates; the key of the first signs its reports to the issuer.
    pub pairs: Vec<Files>,
    /// The member ID that this machine reports to the issuer.
    pub member: u64,
}

impl TrustUpdater {
    /// Tells the issuer that version `generation` of its trust bundle is loaded, and returns the
    /// issuer's bundle if its version differs.
    pub async fn poll(
        &self,
        address: &IssuerAddress,
        generation: u64,
    ) -> Result<Option<Trust>, IssuerError> {
        let mut certificates = Vec::new();
        for files in &self.pairs {
            let text = read(&files.certificate)?.unwrap_or_default();
            let info = CertificateInfo::from_pem(&files.certificate.display().to_string(), &text)?;
            certificates.extend(info.into_iter().next().map(|info| info.der));
        }
        let key = self.pairs.first().map(key_of).transpose()?;
        EnrolClient::of(address)?
            .follow((self.member, generation), &certificates, key.as_ref())
            .await
    }
}

/// Installs a trust bundle. CA files and CRLs are replaced only if they exist, since a client has
/// none. `issuer.json`, with the new pin and generation, is written last.
pub fn take_trust(
    layout: &Layout,
    address: &IssuerAddress,
    trust: &Trust,
) -> Result<(), CertError> {
    // Lock the certificate directory: the server and a concurrent `etcd cert renew` of a client
    // certificate would use the same temporary files.
    let lock = File::open(layout.dir()).and_then(|dir| dir.lock().map(|()| dir));
    let _lock =
        lock.map_err(|source| CertError::Write { path: layout.dir().to_owned(), source })?;
    let owner = Owner::of(layout.dir())?;
    let address = address.pinned_to(trust)?;
    let mut files = Vec::new();
    for (side, cas, lists) in [
        (Side::Client, &trust.client_authority, &trust.client_revocations),
        (Side::Peer, &trust.peer_authority, &trust.peer_revocations),
    ] {
        let targets = [(layout.ca(side), cas), (layout.revocations(side), lists)];
        let existing =
            targets.into_iter().filter(|(path, text)| path.is_file() && !text.is_empty());
        files.extend(existing.map(|(path, text)| New::public(&path, text, owner)));
    }
    files.push(New::public(&layout.root(), &trust.root, owner));
    files.push(address.file(&layout.issuer(), owner));
    write_all(&files)
}

impl IssuerAddress {
    /// A copy of the issuer's address with the version and the root CA pin of this trust bundle.
    pub fn pinned_to(&self, trust: &Trust) -> Result<Self, CertError> {
        let roots = CertificateInfo::from_pem("the root", &trust.root)?;
        let root = roots.first().map(|info| crate::types::hash::sha256(&info.spki));
        let root = root.unwrap_or_else(|| self.root.clone());
        Ok(Self { issuers: self.issuers.clone(), root, generation: trust.generation })
    }
}
