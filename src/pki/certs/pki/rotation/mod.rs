//! Rotates the root and both issuing CAs without interrupting clients or members.
//!
//! New CAs are created beside the old ones. First all members trust both sets while the old one
//! signs; then the new one signs; finally the old one is dropped. Each root cross-signs its
//! successor, and servers send those certificates too, so a client that knows only an old root can
//! verify them in every phase and over several rotations.

mod cross_signatures;
mod tail;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::hierarchy::{CaHierarchy, is_issued_by_any};
use super::recovery::to_pem;
use super::{Layout, Pki, Side};
use crate::certs::issue::Validity;
use crate::certs::store::{New, certificates_in, read, read_public, remove_tree, write_all};
use crate::certs::{Ca, CertError, CertificateInfo, Key};

pub use cross_signatures::ChainLimit;

pub(super) const END: &str = "-----END CERTIFICATE-----\n";
/// How many cross-signed former roots a server sends beside its issuing CA; webpki follows at most
/// six intermediates.
pub(super) const MAX_FORMER_ROOTS: usize = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// No CA rotation is in progress.
    #[default]
    Settled,
    /// The old and the new CAs are both trusted, and the old ones sign.
    Trusting,
    /// The old and the new CAs are both trusted, and the new ones sign.
    Reissuing,
    /// The new CAs' files are being moved over the old ones.
    Finishing,
}

impl Phase {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Settled => "settled",
            Self::Trusting => "trusting",
            Self::Reissuing => "reissuing",
            Self::Finishing => "finishing",
        }
    }
}

/// The state of CA rotation, stored in `trust.json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trusted {
    /// A counter of changes to the trusted CAs, so that members can report which set they have.
    pub generation: u64,
    pub phase: Phase,
}

impl Default for Trusted {
    fn default() -> Self {
        Self { generation: 1, phase: Phase::Settled }
    }
}

impl Layout {
    pub(super) fn trusted(&self) -> PathBuf {
        self.ca_dir().join("trust.json")
    }

    /// Whether the CA that signs for this machine's member has expired by the Unix time `now`.
    pub fn has_expired_ca(&self, now: Duration) -> bool {
        let cas = certificates_in(&self.ca(Side::Client));
        cas.first().is_some_and(|ca| ca.not_after < now.as_secs().cast_signed())
    }

    pub fn rotation_dir(&self) -> PathBuf {
        self.ca_dir().join("rotation")
    }

    /// The directory of the `old` or the `new` CAs during a rotation.
    fn rotation(&self, which: &str) -> Self {
        self.in_dir(&self.rotation_dir().join(which))
    }

    /// The file with the client CA cross-signed by the previous root, followed by that root's chain
    /// of cross-signatures from earlier roots.
    pub(super) fn cross(&self) -> PathBuf {
        self.ca_dir().join(format!("client-ca-cross.crt{}", self.suffix()))
    }

    /// The file with the chain of roots, each cross-signed by its predecessor, newest first.
    pub(super) fn succession(&self) -> PathBuf {
        self.ca_dir().join(format!("root-succession.crt{}", self.suffix()))
    }
}

impl Pki {
    pub fn trusted(&self) -> Result<Trusted, CertError> {
        let path = self.cas.trusted();
        let Some(text) = read(&path)? else { return Ok(Trusted::default()) };
        serde_json::from_str(&text).map_err(|error| CertError::Content {
            what: path.display().to_string(),
            detail: format!("not a valid CA rotation record: {error}"),
        })
    }

    pub(super) fn advance(&self, phase: Phase) -> Result<Trusted, CertError> {
        let trusted = Trusted { generation: self.trusted()?.generation + 1, phase };
        self.keep(trusted)
    }

    pub(super) fn keep(&self, trusted: Trusted) -> Result<Trusted, CertError> {
        // Serialising an integer and a unit variant cannot fail.
        let text = serde_json::to_string(&trusted).unwrap_or_default();
        write_all(&[New::private(&self.cas.trusted(), &text, self.ca_owner)])?;
        Ok(trusted)
    }

    /// The trusted CA hierarchies (two during a rotation); the first one signs new certificates.
    pub(super) fn hierarchies(&self) -> Result<Vec<CaHierarchy>, CertError> {
        let own = &self.cas;
        let only = || CaHierarchy { certificates: own.clone(), keys: own.clone() };
        let old = || CaHierarchy { certificates: own.rotation("old"), keys: own.clone() };
        let new = || CaHierarchy { certificates: own.rotation("new"), keys: own.rotation("new") };
        Ok(match self.trusted()?.phase {
            Phase::Settled => vec![only()],
            Phase::Trusting => vec![old(), new()],
            Phase::Reissuing => vec![new(), old()],
            Phase::Finishing => vec![new()],
        })
    }

    /// The trusted root certificates in PEM, the signing hierarchy's first.
    pub fn roots(&self) -> Result<String, CertError> {
        self.concatenate(Layout::root)
    }

    /// The trusted issuing CAs for client or peer ports in PEM, the signing one first.
    pub(crate) fn ca_certificates(&self, side: Side) -> Result<String, CertError> {
        self.concatenate(|layout| layout.ca(side))
    }

    /// The CRLs of the trusted client CAs or peer CAs, in PEM.
    pub fn lists(&self, side: Side) -> Result<String, CertError> {
        self.concatenate(|layout| layout.revocations(side))
    }

    fn concatenate(&self, path: impl Fn(&Layout) -> PathBuf) -> Result<String, CertError> {
        let mut out = String::new();
        for hierarchy in self.hierarchies()? {
            out.push_str(&read_public(&path(&hierarchy.certificates))?.unwrap_or_default());
        }
        Ok(out)
    }

    /// Fails if a rotation cannot start: if the root's key is offline, or if clients would be locked out.
    pub fn check_rotation(&self) -> Result<(), CertError> {
        self.check_no_transition()?;
        self.load(&self.cas.root(), &self.cas.root_key())?;
        self.check_succession()
    }

    fn check_no_transition(&self) -> Result<(), CertError> {
        if !self.is_in_transition()? {
            return Ok(());
        }
        let detail = "the cluster's transition to these CAs is unfinished; run `etcd cert transition \
                      finish` first";
        Err(CertError::Content {
            what: self.cas.root().display().to_string(),
            detail: detail.to_owned(),
        })
    }

    /// Creates new CAs beside the current ones and trusts both.
    pub fn start_rotation(&self, life: Duration) -> Result<Trusted, CertError> {
        let trusted = self.trusted()?;
        if trusted.phase != Phase::Settled {
            return Ok(trusted);
        }
        self.check_rotation()?;
        // Files left by a rotation that was interrupted at its very end would be mistaken for the
        // new CAs.
        self.clear_rotation()?;
        let own = &self.cas;
        let old = own.rotation("old");
        let new = own.rotation("new");
        let old_root = self.load(&own.root(), &own.root_key())?;
        for (layout, dir) in [(&old, old.ca_dir()), (&new, new.ca_dir())] {
            self.make_own_dir(layout.dir())?;
            self.make_own_dir(&dir)?;
        }
        let mut copies = vec![(own.root(), old.root())];
        for side in Side::ALL {
            copies.push((own.ca(side), old.ca(side)));
            copies.push((own.revocations(side), old.revocations(side)));
        }
        for (from, to) in copies {
            if let Some(text) = read_public(&from)? {
                write_all(&[New::private(&to, &text, self.ca_owner)])?;
            }
        }
        let made = Self::create(new.clone(), None, self.now)?;
        made.ensure_cas(life, false)?;
        drop(made);
        let new_root = self.load(&new.root(), &new.root_key())?;
        let succession = self.own_cross_signatures()?.succession;
        let crossed =
            self.cross(own, |name, validity, key| new_root.subordinate(name, validity, key))?;
        write_all(&[New::private(&old.cross(), &crossed, self.ca_owner)])?;
        let former_roots = to_pem(succession.iter().take(MAX_FORMER_ROOTS));
        let crossed =
            self.cross(&new, |name, validity, key| old_root.subordinate(name, validity, key))?;
        write_all(&[New::private(&new.cross(), &(crossed + &former_roots), self.ca_owner)])?;
        if self.may_have_successors()? {
            let key = key_in(&new.root_key())?;
            let until = new_root.until();
            let next = old_root.successor(new_root.name(), self.until(until), key)?;
            let succession = next.certificate().to_owned() + &former_roots;
            write_all(&[New::private(&new.succession(), &succession, self.ca_owner)])?;
        }
        self.advance(Phase::Trusting)
    }

    /// Whether the root's path length allows it to cross-sign another root.
    fn may_have_successors(&self) -> Result<bool, CertError> {
        let path = self.cas.root();
        let root = CertificateInfo::from_pem(
            &path.display().to_string(),
            &read(&path)?.unwrap_or_default(),
        )?;
        Ok(root.first().is_some_and(|root| root.path_length.is_none()))
    }

    /// Refuses a rotation if clients may know only an older root from which no chain would lead to
    /// the new one.
    fn check_succession(&self) -> Result<(), CertError> {
        let earlier = self.own_cross_signatures()?;
        if earlier.is_empty() || (1..=MAX_FORMER_ROOTS).contains(&earlier.succession.len()) {
            return Ok(());
        }
        let left = self.renewed_across_rotation()?;
        if left.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = left.iter().map(|info| format!("{:?}", info.name())).collect();
        Err(CertError::ShutOut { names: names.join(", ") })
    }

    pub(super) fn load(&self, certificate: &Path, key: &Path) -> Result<Ca, CertError> {
        let text = read(certificate)?.unwrap_or_default();
        let what = format!("{} with the key {}", certificate.display(), key.display());
        Ca::load(&what, &text, key_in(key)?)
    }

    /// Has `sign` cross-sign the client CA of the hierarchy `of`. The copy is dated before the
    /// original, which NSS would otherwise pass over.
    pub(super) fn cross(
        &self,
        of: &Layout,
        sign: impl FnOnce(&str, Validity, Key) -> Result<Ca, CertError>,
    ) -> Result<String, CertError> {
        let key = of.ca_key(Side::Client);
        let ca = self.load(&of.ca(Side::Client), &key)?;
        let original = certificates_in(&of.ca(Side::Client)).first().map_or(0, |ca| ca.not_before);
        let from = Duration::from_secs((original - 1).max(0).cast_unsigned());
        let validity = Validity { from, ..self.until(ca.until()) };
        let crossed = sign(ca.name(), validity, key_in(&key)?)?;
        Ok(crossed.certificate().to_owned())
    }

    pub(super) fn until(&self, end: Duration) -> Validity {
        let left = end.saturating_sub(self.now).max(Duration::from_secs(1));
        Validity::starting(self.now, left)
    }

    /// Switches signing to the new CAs, or back to the old ones.
    pub fn sign_with(&self, new: bool) -> Result<Trusted, CertError> {
        let trusted = self.trusted()?;
        match (trusted.phase, new) {
            (Phase::Trusting, true) => self.sign_with_new(&self.renewable()?),
            (Phase::Reissuing, false) => self.advance(Phase::Trusting),
            _ => Ok(trusted),
        }
    }

    /// Ends a rotation: the signing CAs stay, and the others are distrusted and their keys deleted.
    /// Can be repeated after an interruption.
    pub fn end_rotation(&self) -> Result<Trusted, CertError> {
        self.carry_over_revocations()?;
        match self.trusted()?.phase {
            Phase::Settled => {}
            Phase::Trusting => {
                // An aborted CA rotation only needs the old CA certificates copied back; their
                // private keys never moved.
                self.restore(&self.cas.rotation("old"))?;
                self.advance(Phase::Settled)?;
            }
            Phase::Reissuing => {
                self.advance(Phase::Finishing)?;
                self.promote_new_cas()?;
            }
            Phase::Finishing => self.promote_new_cas()?,
        }
        self.clear_rotation()?;
        self.trusted()
    }

    /// Deletes the working directory of a rotation.
    fn clear_rotation(&self) -> Result<(), CertError> {
        remove_tree(&self.cas.rotation_dir()).map(drop)
    }

    /// Replaces the current CAs' files with those of the new CAs.
    fn promote_new_cas(&self) -> Result<(), CertError> {
        let own = &self.cas;
        let new = self.cas.rotation("new");
        let mut keys = vec![(new.root_key(), own.root_key())];
        keys.extend(Side::ALL.map(|side| (new.ca_key(side), own.ca_key(side))));
        for (from, to) in keys {
            // Skip a missing CA key: the operator may have taken the root CA's key offline.
            if let Some(key) = Key::read(&from)? {
                write_all(&[New::private(&to, key.secret().expose(), self.ca_owner)])?;
            }
        }
        for (from, to) in [(new.cross(), own.cross()), (new.succession(), own.succession())] {
            let text = read_public(&from)?.unwrap_or_default();
            write_all(&[New::private(&to, &text, self.ca_owner)])?;
        }
        self.restore(&new)?;
        self.keep(Trusted { phase: Phase::Settled, ..self.trusted()? }).map(|_| ())
    }

    /// Copies a CA hierarchy's certificates and CRLs to the paths used when no CA rotation runs.
    fn restore(&self, from: &Layout) -> Result<(), CertError> {
        let own = &self.cas;
        let mut files = vec![(from.root(), own.root())];
        for side in Side::ALL {
            files.push((from.ca(side), own.ca(side)));
            files.push((from.revocations(side), own.revocations(side)));
        }
        let mut new = Vec::new();
        for (from, to) in files {
            if let Some(text) = read_public(&from)? {
                new.push(New::public(&to, &text, self.cas_owner));
            }
        }
        let _lock = etcd_net::transport::lock_lists(own.dir());
        write_all(&new)
    }

    /// Whether a certificate was issued by the hierarchy that currently signs.
    pub fn is_issued_by_current_cas(&self, info: &CertificateInfo) -> Result<bool, CertError> {
        let all = self.hierarchies()?;
        is_issued_by_any(all.first().map(std::slice::from_ref).unwrap_or_default(), info)
    }
}

/// Reads a CA key, with a hint if it is missing: operators are advised to keep the root key
/// offline.
pub(super) fn key_in(path: &Path) -> Result<Key, CertError> {
    Key::read(path)?.ok_or_else(|| CertError::NoCa {
        path: path.to_owned(),
        detail:
            "put the missing key file back temporarily, and repeat the command; the old CA key \
             must also sign the new CA, so that clients that trust only the old root can still \
             connect"
                .to_owned(),
    })
}

#[cfg(test)]
mod tests;
