//! One root CA with its issuing CAs, and which certificates they have signed.

use std::path::Path;

use super::{Action, Layout, Pki, Side, Step, no_ca};
use crate::certs::store::{New, certificates_in, read, write_all};
use crate::certs::{Ca, CertError, CertificateInfo, Key};

#[derive(Clone, Debug)]
pub(super) struct CaHierarchy {
    /// The directory with the certificates and CRLs.
    pub(super) certificates: Layout,
    pub(super) keys: Layout,
}

/// Whether a CA of these hierarchies has signed a certificate.
pub(super) fn is_issued_by_any(
    all: &[CaHierarchy],
    info: &CertificateInfo,
) -> Result<bool, CertError> {
    for hierarchy in all {
        if hierarchy.side_of(info)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl CaHierarchy {
    /// Loads the client CA or peer CA that signs, with its key.
    pub(super) fn ca(&self, side: Side) -> Result<Ca, CertError> {
        let certificate = self.certificates.ca(side);
        let key = self.keys.ca_key(side);
        let absent = |path: &Path| no_ca(&self.certificates, path.to_owned());
        let text = read(&certificate)?.ok_or_else(|| absent(&certificate))?;
        let key = Key::read(&key)?.ok_or_else(|| absent(&key))?;
        // Without a directory of the issuer's own, the member writes another machine's new CAs here.
        if certificates_in(&certificate).first().is_some_and(|ca| ca.public_key != key.public()) {
            return Err(CertError::Superseded { path: self.keys.ca_dir() });
        }
        Ca::load(&certificate.display().to_string(), &text, key)
    }

    /// The issuing CAs of one side: first the one that signs, then those whose keys were lost. CAs
    /// of other roots, which an operator may have added to the file, are left out.
    pub(super) fn issuing(&self, side: Side) -> Result<Vec<CertificateInfo>, CertError> {
        let path = self.certificates.ca(side);
        let Some(text) = read(&path)? else { return Ok(Vec::new()) };
        let mut cas = CertificateInfo::from_pem(&path.display().to_string(), &text)?;
        let mut former = cas.split_off(1);
        if !former.is_empty() {
            let roots = certificates_in(&self.certificates.root());
            former.retain(|ca| roots.iter().any(|root| ca.is_signed_by(root)));
        }
        cas.extend(former);
        Ok(cas)
    }

    /// Whether a client CA or a peer CA has signed the certificate; `None` if neither.
    pub(super) fn side_of(&self, info: &CertificateInfo) -> Result<Option<Side>, CertError> {
        Ok(self.issuer_of(info)?.map(|(side, _)| side))
    }

    /// The issuing CA that has signed the certificate, and its side. The signature is verified:
    /// the server can write the files that root has renewed.
    pub(super) fn issuer_of(
        &self,
        info: &CertificateInfo,
    ) -> Result<Option<(Side, CertificateInfo)>, CertError> {
        for side in Side::ALL {
            if let Some(ca) = self.issuing(side)?.into_iter().find(|ca| info.is_signed_by(ca)) {
                return Ok(Some((side, ca)));
            }
        }
        Ok(None)
    }
}

impl Pki {
    /// Writes the trusted CAs and their CRLs where listeners and clients read them: in this
    /// directory and in those prepared for other machines.
    pub fn publish(&self) -> Result<Vec<Step>, CertError> {
        let own = &self.layout;
        let mut wanted = vec![(self.roots()?, own.root(), "the root CA that clients trust")];
        for side in Side::ALL {
            let text = self.ca_certificates(side)?;
            wanted.push((text, own.ca(side), "the CA that listeners trust"));
            wanted.push((self.lists(side)?, own.revocations(side), "the revocation list"));
        }
        // Do not write an empty file in place of a missing CRL.
        wanted.retain(|(text, ..)| !text.is_empty());
        let mut steps = Vec::new();
        for (text, path, what) in &wanted {
            let original = self.cas.dir().join(path.file_name().unwrap_or_default());
            if own.is_separated() && read(&original)?.as_ref() != Some(text) {
                write_all(&[New::public(&original, text, self.cas_owner)])?;
            }
            steps.push(Step::new(path, self.publish_file(own, path, text)?, *what));
        }
        for node in std::fs::read_dir(own.nodes_dir()).into_iter().flatten().flatten() {
            let node = own.in_dir(&node.path());
            for (text, path, what) in &wanted {
                let copy = node.dir().join(path.file_name().unwrap_or_default());
                if read(&copy)?.is_some() {
                    steps.push(Step::new(&copy, self.publish_file(&node, &copy, text)?, *what));
                }
            }
        }
        Ok(steps)
    }

    /// Replaces a file of the directory `to`, or merges into it if it holds CRLs.
    fn publish_file(&self, to: &Layout, path: &Path, text: &str) -> Result<Action, CertError> {
        if let Some(side) = Side::ALL.into_iter().find(|side| to.revocations(*side) == path) {
            return to.merge_lists(side, text);
        }
        let action = match read(path)? {
            Some(existing) if existing == text => return Ok(Action::Kept),
            Some(_) => Action::Replaced,
            None => Action::Made,
        };
        write_all(&[New::public(path, text, self.owner)]).map(|()| action)
    }
}
