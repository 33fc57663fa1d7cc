//! A PKI directory: a two-tier CA hierarchy and everything that it issued.
//!
//! The root CA signs two issuing CAs, after which its key may be kept offline. One issuing CA signs
//! for client ports (servers and clients), the other for peer ports. A listener trusts only its
//! issuing CA, not the root, so no certificate is valid on the other kind of port. Clients trust
//! the root, and servers send their issuing CA in their chain.

mod bundle;
mod cas;
mod layout;
mod leaves;
mod records;
mod revoke;
mod rotation;

pub use cas::Lifetimes;
pub use layout::{Files, INSECURE, Layout, Side, check_name, sibling};
pub use rotation::{Phase, Trusted};

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::store::Owner;
use super::{Ca, CertError, CertificateInfo, Purpose};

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
    owner: Option<Owner>,
    ca_owner: Option<Owner>,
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
        // When root runs this, the service user must own the CA directory, because the service
        // renews its own certificates.
        make_dir(&layout.ca_dir(), 0o700, Owner::of(layout.dir())?)?;
        make_dir(&layout.issued_dir(), 0o700, Owner::of(&layout.ca_dir())?)?;
        Self::open(layout, now)
    }

    /// Locks an existing PKI directory. Fails if it has no CA directory, or if other users can
    /// access that.
    pub fn open(layout: Layout, now: Duration) -> Result<Self, CertError> {
        let ca = layout.ca_dir();
        let to_error = |source| CertError::Read { path: ca.clone(), source };
        if !ca.is_dir() {
            return Err(CertError::NoCa {
                path: ca,
                detail: "`etcd cert init` makes a CA; where one exists on another machine, \
                         make a request here (`etcd cert csr`) and sign it there (`etcd cert sign`)"
                    .to_owned(),
            });
        }
        let mode = fs::metadata(&ca).map_err(to_error)?.permissions().mode();
        if mode & 0o077 != 0 {
            let detail = "others may look into it, and it holds the CAs' keys; chmod 700 it \
                          and consider whether they were read";
            return Err(CertError::Content {
                what: ca.display().to_string(),
                detail: detail.to_owned(),
            });
        }
        let lock = File::open(&ca).map_err(|source| match source.kind() {
            ErrorKind::PermissionDenied => CertError::Content {
                what: ca.display().to_string(),
                detail: format!(
                    "it belongs to somebody else: do this as root, or give it to whom the rest belongs: \
                     chown -R --reference={} {}",
                    layout.dir().display(),
                    ca.display()
                ),
            },
            _ => to_error(source),
        })?;
        lock.lock().map_err(to_error)?;
        let (owner, ca_owner) = (Owner::of(layout.dir())?, Owner::of(&ca)?);
        Ok(Self { layout, owner, ca_owner, now, _lock: lock })
    }

    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The owner to give new files outside the CA directory; `None` unless running as root.
    pub fn owner(&self) -> Option<Owner> {
        self.owner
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
            detail: "`etcd cert init` makes one".to_owned(),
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
    pub fn make_own_dir(&self, dir: &Path) -> Result<(), CertError> {
        make_dir(dir, 0o700, self.ca_owner)
    }
}

/// Creates a directory and its missing parents with this mode and owner.
pub fn make_dir(dir: &Path, mode: u32, owner: Option<Owner>) -> Result<(), CertError> {
    if dir.is_dir() {
        return Ok(());
    }
    let to_error = |source| CertError::Write { path: dir.to_owned(), source };
    let missing: Vec<&Path> = dir.ancestors().take_while(|above| !above.exists()).collect();
    DirBuilder::new().recursive(true).mode(mode).create(dir).map_err(to_error)?;
    for made in missing.into_iter().filter(|made| !made.as_os_str().is_empty()) {
        // Set the mode again, because the umask may have cleared bits.
        fs::set_permissions(made, Permissions::from_mode(mode)).map_err(to_error)?;
        owner.map_or(Ok(()), |owner| change_owner(made, owner))?;
    }
    Ok(())
}

fn change_owner(dir: &Path, owner: Owner) -> Result<(), CertError> {
    chown(dir, Some(owner.uid), Some(owner.gid))
        .map_err(|source| CertError::Write { path: dir.to_owned(), source })
}
