//! A PKI directory: a two-tier CA hierarchy and everything that it issued.
//!
//! The root CA signs two issuing CAs, after which its key may be kept offline. One issuing CA signs
//! for client ports (servers and clients), the other for peer ports. A listener trusts only its
//! issuing CA, not the root, so no certificate is valid on the other kind of port. Clients trust
//! the root, and servers send their issuing CA in their chain.

mod bundle;
mod cas;
mod hierarchy;
mod holders;
mod layout;
mod leaves;
mod machines;
mod pair;
mod public_trust;
mod records;
mod recovery;
mod renewable;
mod replication;
mod revoke;
mod revoked_names;
mod rotation;
mod server_names;
mod shared_list;
mod transfer;
mod transition;
mod vouched;

pub use cas::Lifetimes;
pub(crate) use holders::renewal_marks;
pub use layout::{ADMIN, Files, INSECURE, Layout, Side, check_name, sibling};
pub use machines::MachineId;
pub use public_trust::PublicTrust;
pub use recovery::RootKey;
pub use replication::IssuedRecord;
pub use revoked_names::RevokedName;
pub use rotation::{ChainLimit, Phase, Trusted};
pub use server_names::ServerNames;
pub use transfer::{CaFile, delete_cas, separate_cas, set_cas_aside};
pub use transition::OldCa;
pub use vouched::{RootFit, SavedTrust, Vouched};

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::OFlags;

use super::store::{Owner, certificates_in};
use super::{Ca, CertError, CertificateInfo, KeyType, Purpose};
use etcd_base::files::{Account, Resolved, parent};

/// What a command did to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Made,
    Replaced,
    Kept,
}

impl Action {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Made => "made",
            Self::Replaced => "replaced",
            Self::Kept => "kept",
        }
    }
}

/// One line of a command's report: a file and what was done to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub path: PathBuf,
    pub action: Action,
    /// A short description of the file's purpose.
    pub what: String,
}

impl Step {
    fn new(path: &Path, action: Action, what: impl Into<String>) -> Self {
        Self { path: path.to_owned(), action, what: what.into() }
    }
}

/// A PKI directory, locked so that only one process changes it at a time.
pub struct Pki {
    layout: Layout,
    /// The directory with the originals of the CA certificates and CRLs, and its owner.
    cas: Layout,
    cas_owner: Option<Owner>,
    owner: Option<Owner>,
    ca_owner: Option<Owner>,
    /// The type that the operator has requested for the keys of new certificates.
    key_type: Option<KeyType>,
    now: Duration,
    _lock: File,
}

impl Pki {
    /// Creates the missing directories, owned by `owner` if given, and takes the lock. `now` is the
    /// Unix time at which certificates are dated.
    pub fn create(layout: Layout, owner: Option<Owner>, now: Duration) -> Result<Self, CertError> {
        make_dir(layout.dir(), 0o755, owner)?;
        if let Some(owner) = owner {
            change_owner(layout.dir(), owner)?;
        }
        // When root runs this, the CA directory still belongs to the user that the issuer runs as.
        make_dir(&layout.ca_dir(), 0o700, Owner::of(layout.of_issuer().dir())?)?;
        make_dir(&layout.issued_dir(), 0o700, Owner::of(&layout.ca_dir())?)?;
        transfer::link(&layout);
        Self::lock(layout, now)
    }

    /// Locks an existing PKI directory. Fails if it has no CA directory, if other users can access
    /// that, or if its CAs are no longer the ones that this machine uses.
    pub fn open(layout: Layout, now: Duration) -> Result<Self, CertError> {
        let pki = Self::lock(layout, now)?;
        pki.check_current()?;
        Ok(pki)
    }

    /// Like [`Self::open`], but also for CAs that another machine is replacing.
    pub fn lock(layout: Layout, now: Duration) -> Result<Self, CertError> {
        let ca = layout.ca_dir();
        let to_error = |source| CertError::Read { path: ca.clone(), source };
        if fs::metadata(&ca).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            let what = ca.display().to_string();
            let detail = "only root may use the CAs".to_owned();
            return Err(CertError::Content { what, detail });
        }
        if !ca.is_dir() {
            return Err(no_ca(&layout, ca));
        }
        let found = fs::metadata(&ca).map_err(to_error)?;
        if found.permissions().mode() & 0o077 != 0 {
            let detail = format!(
                "other users can access this directory, which holds the CAs' keys; {}, and \
                 replace the CAs if somebody may have read the keys",
                Account::owning(&found).chmod_instruction(&ca)
            );
            return Err(CertError::Content { what: ca.display().to_string(), detail });
        }
        let lock = Resolved::open(&ca).map_err(|source| match source.kind() {
            ErrorKind::PermissionDenied => CertError::Content {
                what: ca.display().to_string(),
                detail: format!(
                    "the directory belongs to another user: run the command as root, or transfer \
                     the directory to the owner of the PKI directory: chown -R --reference={} {}",
                    layout.dir().display(),
                    ca.display()
                ),
            },
            _ => to_error(source),
        })?;
        lock.lock().map_err(to_error)?;
        // `etcd leave` may have deleted the directory meanwhile, and a write would create it again.
        if !ca.is_dir() {
            return Err(no_ca(&layout, ca));
        }
        let owner = Owner::of(layout.dir())?;
        let ca_owner = Owner::of(&ca)?;
        let cas = layout.of_issuer();
        let cas_owner = Owner::of(cas.dir())?;
        Ok(Self { layout, cas, cas_owner, owner, ca_owner, key_type: None, now, _lock: lock })
    }

    /// Fails if this machine's server has moved on to a CA that the issuer's directory lacks. That
    /// happens when the CAs are replaced on another machine.
    fn check_current(&self) -> Result<(), CertError> {
        self.layout.check_not_retired()?;
        if !self.layout.is_separated() || !self.layout.has_ca() {
            return Ok(());
        }
        let used = certificates_in(&self.layout.ca(Side::Client));
        let known = CertificateInfo::from_pem("", &self.ca_certificates(Side::Client)?);
        match (used.first(), known) {
            (Some(used), Ok(known)) if !known.contains(used) => {
                Err(CertError::Superseded { path: self.layout.ca_dir() })
            }
            _ => Ok(()),
        }
    }

    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The Unix time at which the directory was opened.
    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    /// The owner to give new files outside the CA directory; `None` unless running as root.
    pub fn owner(&self) -> Option<Owner> {
        self.owner
    }

    /// Gives new certificates and keys to this owner instead.
    pub fn set_owner(&mut self, owner: Option<Owner>) {
        self.owner = owner;
    }

    /// The owner to give new files inside the CA directory, so that the service can still use them;
    /// `None` unless running as root.
    pub fn ca_owner(&self) -> Option<Owner> {
        self.ca_owner
    }

    /// Loads the CA that currently signs for `side` (client or peer ports), with its key.
    pub fn ca(&self, side: Side) -> Result<Ca, CertError> {
        let signing = self.hierarchies()?.into_iter().next();
        let signing = signing.ok_or_else(|| CertError::NoCa {
            path: self.layout.ca(side),
            detail: "`etcd init` creates a CA".to_owned(),
        })?;
        signing.ca(side)
    }

    /// The purpose of a certificate; `None` if no CA of this directory issued it.
    pub fn purpose(&self, info: &CertificateInfo) -> Result<Option<Purpose>, CertError> {
        for hierarchy in self.hierarchies()? {
            if let Some(side) = hierarchy.side_of(info)? {
                return Ok(Some(match side {
                    Side::Peer => Purpose::Peer,
                    Side::Client if info.serves => Purpose::Server,
                    Side::Client => Purpose::Client,
                }));
            }
        }
        Ok(None)
    }

    /// Creates a private directory for certificates, if it is missing.
    pub fn make_dir(&self, dir: &Path) -> Result<(), CertError> {
        make_dir(dir, 0o700, self.owner)
    }

    /// Creates a directory inside the CA directory, if it is missing.
    pub(crate) fn make_own_dir(&self, dir: &Path) -> Result<(), CertError> {
        make_dir(dir, 0o700, self.ca_owner)
    }
}

/// The error for a missing CA directory or key, with the ways to get one.
pub fn no_ca(layout: &Layout, path: PathBuf) -> CertError {
    let detail = if layout.ca(Side::Client).is_file() {
        "do this on a machine that has the CA keys, or create a request here (`etcd cert csr`) \
         and sign it there (`etcd cert sign`); if you moved the key away, put it back; if every \
         machine with the CA keys is lost, `etcd cert recover ROOT-KEY` creates new CAs from the \
         root key"
    } else {
        "`etcd init` creates a CA; if a CA exists on another machine, create a request here \
         (`etcd cert csr`) and sign it there (`etcd cert sign`)"
    };
    CertError::NoCa { path, detail: detail.to_owned() }
}

/// Creates a directory and its missing parents with this mode and owner.
pub fn make_dir(dir: &Path, mode: u32, owner: Option<Owner>) -> Result<(), CertError> {
    if dir.is_dir() {
        return Ok(());
    }
    let to_error = |source| CertError::Write { path: dir.to_owned(), source };
    let missing: Vec<&Path> = dir.ancestors().take_while(|above| !above.exists()).collect();
    if missing.is_empty() && !dir.is_dir() {
        return Err(to_error(ErrorKind::NotADirectory.into()));
    }
    for made in missing.into_iter().rev().filter(|made| made.file_name().is_some()) {
        let above = Resolved::new(parent(made)).map_err(to_error)?;
        let made = above.entry(made);
        match DirBuilder::new().mode(mode).create(&made) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && made.is_dir() => continue,
            created => created.map_err(to_error)?,
        }
        // The owner of the parent could put a link in its place meanwhile.
        let flags = (OFlags::NOFOLLOW | OFlags::DIRECTORY).bits().cast_signed();
        let made = File::options().read(true).custom_flags(flags).open(made).map_err(to_error)?;
        // Set the mode again, because the umask may have cleared bits.
        made.set_permissions(Permissions::from_mode(mode)).map_err(to_error)?;
        if let Some(Owner { uid, gid }) = owner {
            etcd_base::files::set_owner(&made, uid, gid).map_err(to_error)?;
        }
    }
    Ok(())
}

fn change_owner(dir: &Path, owner: Owner) -> Result<(), CertError> {
    Resolved::new(dir)
        .and_then(|dir| chown(dir.path(), Some(owner.uid), Some(owner.gid)))
        .map_err(|source| CertError::Write { path: dir.to_owned(), source })
}
