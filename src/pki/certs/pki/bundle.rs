//! PEM bundles: a certificate, its issuer and its key in one file, as some programs require.

use std::path::PathBuf;

use zeroize::Zeroizing;

use super::{Action, Files, Pki, Step, sibling};
use crate::certs::store::{New, read, read_public, write_all};
use crate::certs::{CertError, CertificateInfo, Secret};

const WHAT: &str = "certificate, issuer and key in one file";

impl Files {
    /// The path of the PEM bundle (certificate, issuer and key), beside the key file.
    pub fn bundle(&self) -> PathBuf {
        sibling(&self.key, "pem")
    }
}

impl Pki {
    /// Writes a certificate and its key into one PEM bundle. An older bundle for the same name and
    /// purpose is replaced; any other file only with `force`.
    pub fn bundle(&self, files: &Files, force: bool) -> Result<Step, CertError> {
        let path = files.bundle();
        let certificate = read_public(&files.certificate)?.unwrap_or_default();
        let key = self.layout.read_leaf_key(&files.key)?.map(|key| key.secret());
        let text =
            Zeroizing::new(format!("{certificate}{}", key.as_ref().map_or("", Secret::expose)));
        let existing = read(&path)?.map(Zeroizing::new);
        let action = match &existing {
            None => Action::Made,
            Some(existing) if *existing == text => return Ok(Step::new(&path, Action::Kept, WHAT)),
            Some(existing) if force || self.is_older(existing, &certificate)? => Action::Replaced,
            Some(_) => {
                let detail =
                    "is not a bundle (combined PEM file) of this certificate and its key; use \
                     --force to overwrite the file"
                        .to_owned();
                return Err(CertError::Exists { path, detail });
            }
        };
        write_all(&[New::private_as_before(&path, &text, self.owner)])?;
        Ok(Step::new(&path, action, WHAT))
    }

    /// Rewrites an existing PEM bundle (certificate and key) after a renewal, so that its users are
    /// not left with an expiring certificate.
    pub(super) fn renew_bundle(&self, files: &Files) -> Result<Option<Step>, CertError> {
        let existing = read(&files.bundle())?.map(Zeroizing::new);
        let certificate = read(&files.certificate)?.unwrap_or_default();
        match existing {
            Some(existing) if self.is_older(&existing, &certificate)? => {
                self.bundle(files, false).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Whether the PEM `text` starts with a certificate that this PKI issued for the same name and
    /// purpose as the one in `than`.
    fn is_older(&self, text: &str, than: &str) -> Result<bool, CertError> {
        let first =
            |text: &str| CertificateInfo::from_pem("", text).unwrap_or_default().into_iter().next();
        let (Some(old), Some(new)) = (first(text), first(than)) else { return Ok(false) };
        let same = old.common_name == new.common_name;
        Ok(same && self.has_signed(&old)? && self.purpose(&old)? == self.purpose(&new)?)
    }
}
