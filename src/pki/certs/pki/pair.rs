//! Reads and replaces a certificate together with its key.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::Files;
use crate::certs::store::{New, Owner, certificates_in, lock_dir, read_pem, rename, write_all};
use crate::certs::{CertError, CertificateInfo, Key, Secret};
use etcd_base::files::parent;

impl Files {
    /// The leaf certificate and its key, both of which must exist.
    pub fn load(&self) -> Result<(CertificateInfo, Key), CertError> {
        let absent = |path: &Path| CertError::Read {
            path: path.to_owned(),
            source: ErrorKind::NotFound.into(),
        };
        let path = &self.certificate;
        let text = read_pem(path)?.ok_or_else(|| absent(path))?;
        let chain = CertificateInfo::from_pem(&path.display().to_string(), &text)?;
        let info = chain.into_iter().next().ok_or_else(|| absent(path))?;
        Ok((info, Key::read(&self.key)?.ok_or_else(|| absent(&self.key))?))
    }

    /// Replaces a certificate and its key. The directory is locked meanwhile, since the server, the
    /// timer and root may all renew the same pair.
    pub fn write(&self, chain: &str, key: &Secret, owner: Option<Owner>) -> Result<(), CertError> {
        let _lock = lock_dir(parent(&self.certificate))?;
        write_all(&[
            New::private_as_before(&self.key, key.expose(), owner),
            New::public(&self.certificate, chain, owner),
        ])
    }

    /// Completes a [`Self::write`] that was interrupted between its two renames. Returns whether
    /// there was one.
    pub fn complete(&self) -> Result<bool, CertError> {
        let mut left = self.certificate.clone().into_os_string();
        left.push(".tmp");
        let left = PathBuf::from(left);
        if !left.exists() {
            return Ok(false);
        }
        let _lock = lock_dir(parent(&left))?;
        let Some(key) = Key::read(&self.key)? else { return Ok(false) };
        let fits = |path: &Path| {
            certificates_in(path).first().is_some_and(|info| info.public_key == key.public())
        };
        if fits(&self.certificate) || !fits(&left) {
            return Ok(false);
        }
        let path = &self.certificate;
        let renamed = rename(&left, path);
        renamed.map(|()| true).map_err(|source| CertError::Write { path: path.clone(), source })
    }
}
