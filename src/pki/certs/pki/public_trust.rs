//! What a backup carries of a cluster's certificates, so that it and the root's key are enough.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::cas::issuing_name;
use super::recovery::to_pem;
use super::{Layout, ServerNames, Side};
use crate::certs::store::{Owner, certificates_in, read, read_json, write_json};
use crate::certs::{CertError, Purpose, RevocationList};

/// Certificates and CRLs are in PEM. The daemon's user can write all of this, so only what
/// [`super::Vouched`] has verified is used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PublicTrust {
    pub generation: u64,
    pub roots: String,
    pub client_cas: String,
    pub peer_cas: String,
    /// The member's server certificate, its CA, and the cross-signatures of earlier roots.
    pub server_chain: String,
    /// The certificate of the member's `admin`.
    pub admin: String,
    pub client_revocations: String,
    pub peer_revocations: String,
    pub shared_names: Vec<String>,
}

#[derive(Deserialize)]
struct IssuerFile {
    #[serde(default)]
    trust_generation: u64,
}

impl PublicTrust {
    /// Reads a member's directory; `None` if it has no CAs of `etcd cert`. Each file is parsed and
    /// encoded again, so a key that was put into one is left out.
    pub fn gather(layout: &Layout) -> Result<Option<Self>, CertError> {
        let certificates = |path: PathBuf| to_pem(&certificates_in(&path));
        let lists = |side| -> String {
            layout.revocation_lists(side).iter().map(RevocationList::to_pem).collect()
        };
        if read(&layout.root())?.is_none() || read(&layout.ca(Side::Client))?.is_none() {
            return Ok(None);
        }
        let issuer: Option<IssuerFile> = read_json(&layout.issuer()).ok().flatten();
        Ok(Some(Self {
            generation: issuer.map_or(0, |file| file.trust_generation),
            roots: certificates(layout.root()),
            client_cas: certificates(layout.ca(Side::Client)),
            peer_cas: certificates(layout.ca(Side::Peer)),
            server_chain: certificates(layout.pair(Purpose::Server, "").certificate),
            admin: to_pem(certificates_in(&layout.admin().certificate).first()),
            client_revocations: lists(Side::Client),
            peer_revocations: lists(Side::Peer),
            shared_names: layout.shared_names(),
        }))
    }

    pub fn to_text(&self) -> String {
        // Serialising strings and an integer cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}

impl Layout {
    /// The PKI directory in which `file` is the member's certificate; `None` under another CA.
    pub fn of_own_certificate(file: &Path) -> Option<Self> {
        let layout = Self::around(file);
        let issuer = certificates_in(file).into_iter().next()?.issuer_name;
        let is_own = [Purpose::Server, Purpose::Peer].into_iter().any(|purpose| {
            layout.pair(purpose, "").certificate.file_name() == file.file_name()
                && issuer.starts_with(&issuing_name(purpose.side(), ""))
        });
        is_own.then_some(layout)
    }

    /// Fails unless the certificates are here without which there is no [`PublicTrust`].
    pub fn check_ca_certificates(&self) -> Result<(), CertError> {
        let mut paths = [self.root(), self.ca(Side::Client)].into_iter();
        let Some(path) = paths.find(|path| certificates_in(path).is_empty()) else { return Ok(()) };
        Err(CertError::Content {
            what: path.display().to_string(),
            detail: "the file is missing or holds no certificate; copy it from another machine"
                .to_owned(),
        })
    }

    fn noted_names(&self) -> PathBuf {
        self.dir().join("shared-names.json")
    }

    /// Keeps the names that an issuer has sent, for backups and for the loss of all issuers.
    pub fn note_shared_names(&self, names: &ServerNames) -> Result<(), CertError> {
        if *names == ServerNames::default() {
            return Ok(());
        }
        write_json(&self.noted_names(), names, Owner::of(self.dir())?)
    }

    /// The names that the member has noted, and those of its issuer if this user may read them.
    pub(super) fn shared_names(&self) -> Vec<String> {
        let mut names = ServerNames::default();
        for path in [self.noted_names(), self.server_names()] {
            if let Ok(Some(known)) = read_json::<ServerNames>(&path) {
                names.merge(&known.to_message());
            }
        }
        names.wanted().hosts
    }
}
