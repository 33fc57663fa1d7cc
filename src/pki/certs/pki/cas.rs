//! Creates the root CA, the two issuing CAs and their first CRLs.

use std::path::Path;
use std::time::Duration;

use super::{Action, Phase, Pki, Side, Step};
use crate::certs::issue::Validity;
use crate::certs::store::{New, read, write_all};
use crate::certs::{Ca, CertError, CertificateInfo, Key};
use etcd_base::files::Resolved;
pub(super) use etcd_base::types::certificate::ROOT_CA_NAME as ROOT_NAME;
use etcd_base::types::certificate::{CLIENT_CA_NAME, PEER_CA_NAME};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetimes {
    pub ca: Duration,
    pub leaf: Duration,
}

impl Default for Lifetimes {
    /// Ten years for CAs, whose rotation touches every machine; 90 days for leaves, whose renewal
    /// is one command.
    fn default() -> Self {
        let day = Duration::from_secs(86_400);
        Self { ca: 3650 * day, leaf: 90 * day }
    }
}

pub(super) fn root_name(key: &Key) -> String {
    format!("{ROOT_NAME} {}", key.mark())
}

pub(super) fn issuing_name(side: Side, mark: &str) -> String {
    match side {
        Side::Client => format!("{CLIENT_CA_NAME}{mark}"),
        Side::Peer => format!("{PEER_CA_NAME}{mark}"),
    }
}

impl Pki {
    /// Creates whatever is missing of the root CA, the issuing CAs and their CRLs; with `force`,
    /// replaces them all. An interrupted run is completed: a key without a certificate gets one.
    pub fn ensure_cas(&self, life: Duration, force: bool) -> Result<Vec<Step>, CertError> {
        if self.trusted()?.phase != Phase::Settled {
            return self.keep_during_rotation(force);
        }
        let validity = Validity::starting(self.now, life);
        let mut steps = Vec::new();
        if force {
            self.forget_issued()?;
            self.reinstate(&[])?;
        } else {
            self.check_current()?;
        }
        let what = "root CA certificate, which clients trust (etcdctl --cacert)";
        let certificate = self.cas.root();
        let key = self.cas.root_key();
        let root = self.ensure(&certificate, &key, what, force, &mut steps, |key| {
            Ca::root(&root_name(&key), validity, key)
        })?;
        for side in Side::ALL {
            let ca = self.ensure_issuing(side, root.as_ref(), validity, force, &mut steps)?;
            self.ensure_revocations(side, ca.as_ref(), force, &mut steps)?;
        }
        if self.layout.is_separated() {
            steps.retain(|step| step.path.starts_with(self.cas.ca_dir()));
            steps.extend(self.publish()?);
        }
        Ok(steps)
    }

    /// Keeps the existing CAs while a CA rotation is in progress; `--force` is then an error.
    fn keep_during_rotation(&self, force: bool) -> Result<Vec<Step>, CertError> {
        if force {
            return Err(CertError::Exists {
                path: self.cas.root(),
                detail: "the CAs are being replaced; finish or abort `etcd cert rotate-ca` first"
                    .to_owned(),
            });
        }
        let paths = [self.cas.root(), self.cas.ca(Side::Client), self.cas.ca(Side::Peer)];
        let what = "a CA that is being replaced (`etcd cert rotate-ca status`)";
        Ok(paths.iter().map(|path| Step::new(path, Action::Kept, what)).collect())
    }

    fn ensure_issuing(
        &self,
        side: Side,
        root: Option<&Ca>,
        validity: Validity,
        force: bool,
        steps: &mut Vec<Step>,
    ) -> Result<Option<Ca>, CertError> {
        let certificate = self.cas.ca(side);
        let key = self.cas.ca_key(side);
        let what = match side {
            Side::Client => "CA for server and client certificates (--trusted-ca-file)",
            Side::Peer => "CA for peer certificates (--peer-trusted-ca-file)",
        };
        let made = self.ensure(&certificate, &key, what, force, steps, |key| {
            let root = root.ok_or_else(|| CertError::NoCa {
                path: self.cas.root_key(),
                detail:
                    "temporarily copy the root CA's private key back to the missing file's path, \
                     and repeat the command"
                        .to_owned(),
            })?;
            root.subordinate(&issuing_name(side, &key.mark()), validity, key)
        })?;
        self.check_signed_by_root(&certificate)?;
        Ok(made)
    }

    /// Keeps, completes or creates one CA. Returns `None` if its certificate exists but its key is
    /// offline.
    fn ensure(
        &self,
        certificate: &Path,
        key: &Path,
        what: &str,
        force: bool,
        steps: &mut Vec<Step>,
        make: impl FnOnce(Key) -> Result<Ca, CertError>,
    ) -> Result<Option<Ca>, CertError> {
        let old = (read(certificate)?, Key::read(key)?);
        let replaced = if old.0.is_some() { Action::Replaced } else { Action::Made };
        let fresh = match old {
            (Some(text), Some(key)) if !force => {
                steps.push(Step::new(certificate, Action::Kept, what));
                return Ca::load(&certificate.display().to_string(), &text, key).map(Some);
            }
            (Some(_), None) if !force => {
                steps.push(Step::new(
                    certificate,
                    Action::Kept,
                    format!("{what}; its key is not in this directory"),
                ));
                return Ok(None);
            }
            (None, Some(key)) if !force => key,
            _ => Key::generate()?,
        };
        let made = make(fresh)?;
        write_all(&[
            New::private(key, made.key().expose(), self.ca_owner),
            New::public(certificate, made.certificate(), self.cas_owner),
        ])?;
        steps.push(Step::new(certificate, replaced, what));
        steps.push(Step::new(key, replaced, "the CA's private key: keep it secret"));
        Ok(Some(made))
    }

    fn check_signed_by_root(&self, certificate: &Path) -> Result<(), CertError> {
        let first = |path: &Path| -> Result<Option<CertificateInfo>, CertError> {
            let Some(text) = read(path)? else { return Ok(None) };
            Ok(CertificateInfo::from_pem(&path.display().to_string(), &text)?.into_iter().next())
        };
        let root = self.cas.root();
        match (first(certificate)?, first(&root)?) {
            (Some(own), Some(root)) if !own.names_issuer(&root) => Err(CertError::Exists {
                path: certificate.to_owned(),
                detail: format!(
                    "was signed by {:?}, not by the root CA {:?}; --force replaces all CAs",
                    own.issuer, root.subject
                ),
            }),
            _ => Ok(()),
        }
    }

    /// Creates an empty CRL, so that operators can configure the file before anything is revoked.
    fn ensure_revocations(
        &self,
        side: Side,
        ca: Option<&Ca>,
        force: bool,
        steps: &mut Vec<Step>,
    ) -> Result<(), CertError> {
        let path = self.cas.revocations(side);
        let flag = match side {
            Side::Client => "--client-crl-file",
            Side::Peer => "--peer-crl-file",
        };
        let what = format!("revoked certificates of this CA ({flag})");
        let existing = path.exists();
        match ca {
            Some(ca) if force || !existing => {
                let life = ca.until().saturating_sub(self.now);
                // Use the lowest CRL number: if this replaces a lost CRL, it must not override that
                // one on the members.
                let list = ca.revocations(&[], 1, self.now, life)?;
                write_all(&[New::public(&path, &list, self.cas_owner)])?;
                let action = if existing { Action::Replaced } else { Action::Made };
                steps.push(Step::new(&path, action, what));
            }
            _ if existing => steps.push(Step::new(&path, Action::Kept, what)),
            _ => {}
        }
        Ok(())
    }

    /// Deletes the records of issued certificates, which belong to the CAs being replaced.
    fn forget_issued(&self) -> Result<(), CertError> {
        let dir = self.cas.issued_dir();
        let to_error = |source| CertError::Write { path: dir.clone(), source };
        for entry in std::fs::read_dir(&dir).map_err(to_error)?.flatten() {
            Resolved::remove_file(&entry.path()).map_err(to_error)?;
        }
        Ok(())
    }
}
