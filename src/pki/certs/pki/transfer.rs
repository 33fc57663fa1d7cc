//! Moves CAs: to another machine that is to issue too, into the issuer's own directory, or out of
//! the way.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use zeroize::Zeroizing;

use super::{Action, Layout, Phase, Pki, Side, Step, make_dir};
use crate::certs::store::{
    New, Owner, certificates_in, read, remove_file, remove_tree, rename, write_all,
};
use crate::certs::{CertError, Key};
use etcd_base::files::{FileText, Resolved};

const SET_ASIDE: &str =
    "the former CA keys of this machine, no longer used; delete them if nothing needs them";

/// A file that an issuer needs, by its path below the issuer's directory.
pub struct CaFile {
    pub name: String,
    pub text: Zeroizing<String>,
}

/// The certificates and CRLs of the CAs.
fn public_files(cas: &Layout) -> Vec<PathBuf> {
    let of_sides = Side::ALL.into_iter().flat_map(|side| [cas.ca(side), cas.revocations(side)]);
    std::iter::once(cas.root()).chain(of_sides).collect()
}

/// Everything that signing takes, which does not include the root's key. The issuing keys come
/// last, since they make a directory count as having CAs.
fn issuer_files(cas: &Layout) -> Vec<PathBuf> {
    let mut files = public_files(cas);
    files.extend([
        cas.trusted(),
        cas.cross(),
        cas.succession(),
        cas.revoked_names(),
        cas.server_names(),
    ]);
    files.extend([Side::Peer, Side::Client].map(|side| cas.ca_key(side)));
    files
}

impl Pki {
    /// The files with which another machine can issue; `None` while the CAs are being replaced.
    pub fn export_cas(&self) -> Result<Option<Vec<CaFile>>, CertError> {
        if self.trusted()?.phase != Phase::Settled {
            return Ok(None);
        }
        let mut files = Vec::new();
        for path in issuer_files(&self.cas) {
            let name = path.strip_prefix(self.cas.dir()).unwrap_or(&path).display().to_string();
            files.extend(read(&path)?.map(|text| CaFile { name, text: text.into() }));
        }
        Ok(Some(files))
    }

    /// Installs the result of [`Self::export_cas`]. Other CAs that are here are set aside.
    pub fn import_cas(
        layout: &Layout,
        files: &[CaFile],
        now: Duration,
    ) -> Result<Vec<Step>, CertError> {
        let text_of = |cas: &Layout, path: &Path| {
            let file = files.iter().find(|file| cas.dir().join(&file.name) == path);
            file.map(|file| file.text.as_str())
        };
        let target = layout.for_new_cas();
        let cas = target.of_issuer();
        let what = "keys of the issuing CAs: this machine can issue certificates";
        let key = cas.ca_key(Side::Client);
        if read(&key)?
            .map(Zeroizing::new)
            .is_some_and(|own| Some(own.as_str()) == text_of(&cas, &key))
        {
            let earlier = text_of(&cas, &cas.revoked_names())
                .and_then(|text| serde_json::from_str::<Vec<_>>(text).ok());
            Self::lock(target, now)?.reinstate(&earlier.unwrap_or_default())?;
            return Ok(vec![Step::new(&cas.ca_dir(), Action::Kept, what)]);
        }
        let mut steps = Vec::from_iter(set_cas_aside(layout, now)?);
        let pki = Self::create(target, None, now)?;
        let mut new = Vec::new();
        for path in issuer_files(&pki.cas) {
            new.extend(text_of(&pki.cas, &path).map(|text| {
                if path.starts_with(pki.cas.ca_dir()) {
                    New::private(&path, text, pki.ca_owner)
                } else {
                    New::public(&path, text, pki.cas_owner)
                }
            }));
        }
        write_all(&new)?;
        for side in Side::ALL {
            pki.ca(side)?;
        }
        steps.push(Step::new(&pki.cas.ca_dir(), Action::Made, what));
        Ok(steps)
    }
}

/// Renames the CA directory, if it has keys, so that this machine no longer signs with them.
pub fn set_cas_aside(layout: &Layout, now: Duration) -> Result<Option<Step>, CertError> {
    if !layout.has_ca() {
        return Ok(None);
    }
    let from = layout.ca_dir();
    let cas = layout.of_issuer();
    let mut names =
        (now.as_secs()..).map(|number| from.with_file_name(format!("ca.replaced-{number}")));
    let to = names.find(|name| !name.exists()).unwrap_or_default();
    let to_error = |source| CertError::Write { path: to.clone(), source };
    rename(&from, &to).map_err(to_error)?;
    if layout.is_separated() {
        for path in public_files(&cas).iter().filter(|path| path.exists()) {
            rename(path, &to.join(path.file_name().unwrap_or_default())).map_err(to_error)?;
        }
    }
    Ok(Some(Step::new(&to, Action::Made, SET_ASIDE)))
}

/// Deletes the CA directory, and the issuer's copies of the public files.
pub fn delete_cas(layout: &Layout) -> Result<(), CertError> {
    remove_tree(&layout.ca_dir())?;
    public_files(&layout.of_issuer()).iter().try_for_each(|path| remove_file(path).map(drop))
}

/// Moves the CAs from `DIR/ca` to `DIR-issuer/ca`, if that directory exists. The files are copied,
/// so that no descriptor or hard link of their former owner reaches the new ones. An interrupted
/// move is completed.
pub fn separate_cas(dir: &Path) -> Result<Option<Step>, CertError> {
    let old = Layout::unseparated(dir);
    let Some(new) = old.separated() else { return Ok(None) };
    let from = old.ca_dir();
    let to = new.ca_dir();
    if from.is_symlink() || !from.is_dir() {
        return Ok(None);
    }
    let to_error = |source| CertError::Write { path: to.clone(), source };
    if !new.has_ca() {
        if !old.has_ca() {
            return Ok(None);
        }
        let cas = new.of_issuer();
        let staged = to.with_extension("new");
        let owner = Owner::of(cas.dir())?;
        if !has_own_keys(&old) {
            let aside = to.with_extension("replaced");
            copy_tree(&from, &aside, owner)?;
            remove_tree(&from)?;
            return Ok(Some(Step::new(&aside, Action::Made, SET_ASIDE)));
        }
        for (from, to) in public_files(&old).iter().zip(public_files(&cas)) {
            if from.exists() {
                write_all(&[New::public(&to, &read_secret(from)?, owner)])?;
            }
        }
        if staged.exists() {
            Resolved::remove_dir_all(&staged).map_err(to_error)?;
        }
        copy_tree(&from, &staged, owner)?;
        // Tokens and records without keys would be taken over by the next CAs that come here.
        let is_copied =
            |side| staged.join(new.ca_key(side).file_name().unwrap_or_default()).is_file();
        if !Side::ALL.into_iter().any(is_copied) {
            let detail = "the CA keys disappeared while they were being moved; stop the server, and \
                 repeat the command";
            return Err(CertError::Content {
                what: from.display().to_string(),
                detail: detail.to_owned(),
            });
        }
        rename(&staged, &to).map_err(to_error)?;
    }
    let key = |layout: &Layout, side| read(&layout.ca_key(side)).ok().flatten().map(Zeroizing::new);
    let differs = |side| key(&old, side).is_some_and(|own| Some(own) != key(&new, side));
    if Side::ALL.into_iter().any(differs) {
        let detail = format!(
            "holds different CAs from {}; move one of the two directories away",
            from.display()
        );
        return Err(CertError::Exists { path: to, detail });
    }
    if old.root_key().is_file() && !new.root_key().exists() {
        move_root_key(&old, &new)?;
    }
    remove_tree(&from)?;
    link(&new);
    let what =
        format!("the CA keys, moved from {} so that the server cannot read them", from.display());
    Ok(Some(Step::new(&to, Action::Made, what)))
}

/// Copies a root key that was brought back to the former CA directory, if it is the issuer's.
fn move_root_key(old: &Layout, new: &Layout) -> Result<(), CertError> {
    let what = old.root_key().display().to_string();
    let text = read_secret(&old.root_key())?;
    let key = Key::from_pem(&what, &text)?;
    let root = new.original_root();
    if !certificates_in(&root).iter().any(|root| root.public_key == key.public()) {
        let detail = format!("the file is not the key of {}; move it away", root.display());
        return Err(CertError::Content { what, detail });
    }
    write_all(&[New::private(&new.root_key(), &text, Owner::of(&new.ca_dir())?)])
}

/// Whether the CA keys are those of the trusted CAs. A machine that has joined another CA by force
/// may still have the keys of its first start.
fn has_own_keys(layout: &Layout) -> bool {
    Side::ALL.into_iter().any(|side| {
        let key = Key::read(&layout.ca_key(side)).ok().flatten();
        key.is_some_and(|key| {
            certificates_in(&layout.ca(side)).iter().any(|ca| ca.public_key == key.public())
        })
    })
}

/// Leaves a link at `DIR/ca` for root's scripts that name that path. No command follows it, so a
/// failure does not matter.
pub(super) fn link(layout: &Layout) {
    if let Some(name) = layout.of_issuer().dir().file_name().filter(|_| layout.is_separated()) {
        let _ = symlink(Path::new("..").join(name).join("ca"), layout.dir().join("ca"));
    }
}

fn copy_tree(from: &Path, to: &Path, owner: Option<Owner>) -> Result<(), CertError> {
    make_dir(to, 0o700, owner)?;
    let to_error = |source| CertError::Read { path: from.to_owned(), source };
    let mut files = Vec::new();
    for entry in fs::read_dir(from).map_err(to_error)? {
        let entry = entry.map_err(to_error)?;
        let path = entry.path();
        let target = to.join(entry.file_name());
        if entry.file_type().map_err(to_error)?.is_dir() {
            copy_tree(&path, &target, owner)?;
        } else if path.extension().is_none_or(|end| end != "tmp") {
            files.push(New::private(&target, &read_secret(&path)?, owner));
        }
    }
    write_all(&files)
}

/// Reads a file that must exist, and may hold a key.
fn read_secret(path: &Path) -> Result<Zeroizing<String>, CertError> {
    let text = Resolved::open(path).and_then(|file| FileText::read(file)?.strict());
    text.map_err(|source| CertError::Read { path: path.to_owned(), source })
}
