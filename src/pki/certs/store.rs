//! Reads and atomically writes PEM files; private keys get mode 0600.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use rustix::process::{getegid, geteuid};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use super::key::Secret;
use super::{CertError, CertificateInfo};
use etcd_base::files::{Access, FileText, Replacement, Resolved, parent, replace, sync_dir};
use etcd_base::types::pem;

const PUBLIC: u32 = 0o644;
const PRIVATE: u32 = 0o600;
const GROUP_READS: u32 = 0o040;
const SET_GROUP: u32 = 0o2000;

/// The user and group that new files should belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    /// The owner for new files in `dir`. When running as root it is the directory's owner, who must
    /// be able to read them; other users cannot change owners.
    pub fn of(dir: &Path) -> Result<Option<Self>, CertError> {
        if !geteuid().is_root() {
            return Ok(None);
        }
        let found =
            fs::metadata(dir).map_err(|source| CertError::Read { path: dir.to_owned(), source })?;
        Ok(Some(Self { uid: found.uid(), gid: found.gid() }))
    }
}

/// A file to be written. It may hold a key, so the text is hidden from `Debug` and zeroized on
/// drop.
#[derive(Clone)]
pub struct New {
    path: PathBuf,
    text: Zeroizing<String>,
    mode: u32,
    owner: Option<Owner>,
}

impl fmt::Debug for New {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "New({}, {:o})", self.path.display(), self.mode)
    }
}

impl New {
    /// A world-readable file: certificates, a CSR or a CRL.
    pub fn public(path: &Path, pem: &str, owner: Option<Owner>) -> Self {
        Self { path: path.to_owned(), text: pem.to_owned().into(), mode: PUBLIC, owner }
    }

    /// A file that only its owner can ever read, such as a private key.
    pub fn private(path: &Path, pem: &str, owner: Option<Owner>) -> Self {
        Self { path: path.to_owned(), text: pem.to_owned().into(), mode: PRIVATE, owner }
    }

    /// Like [`Self::private`], but a group that may read the present file may read the new one too.
    /// The sandboxed units cannot call chown, so only root keeps a group that new files do not get.
    pub fn private_as_before(path: &Path, pem: &str, owner: Option<Owner>) -> Self {
        let new = Self::private(path, pem, owner);
        let old = fs::symlink_metadata(path).ok().filter(|old| old.is_file() && old.nlink() == 1);
        let Some(old) = old.filter(|old| old.mode() & GROUP_READS != 0) else { return new };
        let gid = old.gid();
        let dir = fs::metadata(parent(path)).ok().filter(|dir| dir.mode() & SET_GROUP != 0);
        if geteuid().is_root() {
            let uid = owner.map_or(0, |owner| owner.uid);
            Self { mode: PRIVATE | GROUP_READS, owner: Some(Owner { uid, gid }), ..new }
        } else if gid == dir.map_or(getegid().as_raw(), |dir| dir.gid()) {
            Self { mode: PRIVATE | GROUP_READS, ..new }
        } else {
            new
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// `path` leads to this file through its resolved directory.
    fn replacement<'a>(&'a self, path: &'a Path) -> Replacement<'a> {
        let mut name = self.path.file_name().unwrap_or_default().to_owned();
        name.push(".tmp");
        // The mode is exact because the daemon's umask, or a hardened machine's, would hide CA
        // certificates from clients.
        let owner = self.owner.map(|Owner { uid, gid }| (uid, gid));
        Replacement {
            path,
            temporary: path.with_file_name(name),
            contents: self.text.as_bytes(),
            access: Access::Exact { mode: self.mode, owner },
        }
    }
}

/// Writes files that belong together. Each is replaced atomically, because servers and clients may
/// read it at any moment. All are synced before the first rename, so a key and its certificate
/// mismatch only between two renames.
pub fn write_all(files: &[New]) -> Result<(), CertError> {
    let mut dirs = BTreeMap::new();
    let mut paths = Vec::new();
    for New { path, .. } in files {
        let dir = parent(path);
        if !dirs.contains_key(dir) {
            let to_error = |source| CertError::Write { path: path.clone(), source };
            dirs.insert(dir, Resolved::new(dir).map_err(to_error)?);
        }
        paths.extend(dirs.get(dir).map(|dir| dir.entry(path)));
    }
    let pairs = || files.iter().zip(&paths);
    let replacements: Vec<_> = pairs().map(|(file, path)| file.replacement(path)).collect();
    replace(&replacements, |_| {}).map_err(|error| {
        let failed = pairs().find(|(_, path)| **path == error.target);
        let path = failed.map_or(error.target, |(file, _)| file.path.clone());
        CertError::Write { path, source: error.source }
    })
}

pub fn write_certificate(path: &Path, pem: &str) -> Result<(), CertError> {
    write_all(&[New::public(path, pem, None)])
}

pub fn write_key(path: &Path, key: &Secret) -> Result<(), CertError> {
    write_all(&[New::private(path, key.expose(), None)])
}

/// Renames a file or a directory durably.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let source = Resolved::new(parent(from))?;
    let target = Resolved::new(parent(to))?;
    fs::rename(source.entry(from), target.entry(to))?;
    sync_dir(parent(to))?;
    if parent(from) == parent(to) { Ok(()) } else { sync_dir(parent(from)) }
}

/// Deletes a file durably, and returns whether it existed.
pub fn remove_file(path: &Path) -> Result<bool, CertError> {
    sync_removal(path, Resolved::remove_file(path))
}

/// Like [`remove_file`], for a directory and all that is in it.
pub fn remove_tree(path: &Path) -> Result<bool, CertError> {
    sync_removal(path, Resolved::remove_dir_all(path))
}

fn sync_removal(path: &Path, removal: io::Result<()>) -> Result<bool, CertError> {
    match removal.and_then(|()| sync_dir(parent(path))) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(CertError::Write { path: path.to_owned(), source }),
    }
}

/// Reads a text file; `None` if it does not exist. Malformed text is an error, so a caller that
/// writes the text back loses nothing.
pub fn read(path: &Path) -> Result<Option<String>, CertError> {
    let text = read_text(path)?.map(FileText::strict).transpose();
    let text = text.map_err(|source| CertError::Read { path: path.to_owned(), source })?;
    Ok(text.map(|mut text| std::mem::take(&mut *text)))
}

/// Reads a PEM file to parse it; `None` if it does not exist. As for a server, the text between its
/// blocks may be in any encoding.
pub fn read_pem(path: &Path) -> Result<Option<Zeroizing<String>>, CertError> {
    Ok(read_text(path)?.map(FileText::lossy))
}

fn read_text(path: &Path) -> Result<Option<FileText>, CertError> {
    match Resolved::open(path).and_then(FileText::read) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(CertError::Read { path: path.to_owned(), source }),
    }
}

/// Reads a JSON file; `None` if it does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CertError> {
    let parsed = read(path)?.map(|text| serde_json::from_str(&text)).transpose();
    let what = path.display().to_string();
    parsed.map_err(|error| CertError::Content {
        what,
        detail: format!("{error}; correct or delete the file"),
    })
}

/// Writes a world-readable JSON file, unless it has these contents already.
pub fn write_json(
    path: &Path,
    value: &impl Serialize,
    owner: Option<Owner>,
) -> Result<(), CertError> {
    // Serialising strings cannot fail.
    let text = serde_json::to_string_pretty(value).unwrap_or_default() + "\n";
    if read(path)?.as_ref() == Some(&text) {
        return Ok(());
    }
    write_all(&[New::public(path, &text, owner)])
}

/// The certificates of a PEM file; none if it is missing, unreadable or malformed.
pub fn certificates_in(path: &Path) -> Vec<CertificateInfo> {
    let text = read_pem(path).ok().flatten().unwrap_or_default();
    CertificateInfo::from_pem("", &text).unwrap_or_default()
}

/// Locks a directory until the result is dropped. Writers of the same file need it, because they
/// use the same temporary name.
pub fn lock_dir(dir: &Path) -> Result<fs::File, CertError> {
    let locked = Resolved::open(dir).and_then(|dir| dir.lock().map(|()| dir));
    locked.map_err(|source| CertError::Write { path: dir.to_owned(), source })
}

/// Reads a file that must hold only certificates or CRLs; an empty file counts as missing. Root
/// copies such files to public places from directories of other users, who could have planted a
/// symlink to a secret.
pub(super) fn read_public(path: &Path) -> Result<Option<String>, CertError> {
    let Some(text) = read(path)?.filter(|text| !text.trim().is_empty()) else { return Ok(None) };
    let mut blocks = 0;
    for block in pem::lenient_blocks(text.as_bytes()) {
        let is_public = block.is_ok_and(|block| {
            let is_list = block.is(pem::CRL) && block.decode().is_ok();
            is_list || matches!(block.certificate(), Ok(Some(_)))
        });
        if !is_public {
            return Err(not_public(path));
        }
        blocks += 1;
    }
    if blocks == 0 { Err(not_public(path)) } else { Ok(Some(text)) }
}

fn not_public(path: &Path) -> CertError {
    let detail = "the file contains something other than certificates or revocation lists, so it \
        is not copied to a location that other users can read; check the file's contents, and \
        whether somebody replaced the file with a link";
    CertError::Content { what: path.display().to_string(), detail: detail.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn keys_are_private_and_replaced_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key.pem");
        fs::write(dir.path().join("key.pem.tmp"), "left over").unwrap();
        write_key(&path, &Secret("one".to_owned())).unwrap();
        write_key(&path, &Secret("two".to_owned())).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "two");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_certificate_and_its_key_are_read_in_every_saved_form() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pair = rcgen::generate_simple_self_signed(["db1".to_owned()]).unwrap();
        let text = pair.cert.pem() + &pair.signing_key.serialize_pem();
        let latin1 = ("Latin-1", [b"\nfriendlyName: M\xfcller\n", text.as_bytes()].concat());
        for (form, bytes) in etcd_base::files::saved_forms(&text).into_iter().chain([latin1]) {
            fs::write(&file, bytes).unwrap();
            let key = crate::certs::Key::read(file.path()).unwrap().unwrap();
            let found = certificates_in(file.path());
            assert!(found.len() == 1 && found[0].public_key == key.public(), "{form}");
        }
        let error = read(file.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("{}: line 2 is not", file.path().display())), "{error}");
    }

    #[test]
    fn a_removal_says_whether_anything_was_there() {
        let dir = tempfile::tempdir().unwrap();
        let tree = dir.path().join("tree");
        let old = dir.path().join("old");
        let new = tree.join("new");
        fs::create_dir(&tree).unwrap();
        fs::write(&old, "").unwrap();
        rename(&old, &new).unwrap();
        assert!(!remove_file(&old).unwrap());
        assert!(remove_file(&new).unwrap());
        assert!(remove_file(&tree).is_err());
        assert!(remove_tree(&tree).unwrap());
        assert!(!remove_file(&new).unwrap());
    }

    #[test]
    fn a_missing_directory_is_named() {
        let error = write_certificate(Path::new("/nonexistent/x.pem"), "").unwrap_err();
        assert!(error.to_string().contains("/nonexistent/x.pem"), "{error}");
    }

    #[test]
    fn of_two_files_neither_is_replaced_when_one_cannot_be() {
        let dir = tempfile::tempdir().unwrap();
        let first = dir.path().join("a");
        let second = dir.path().join("gone/b");
        fs::write(&first, "old").unwrap();
        let files = [New::public(&first, "new", None), New::public(&second, "new", None)];
        assert!(write_all(&files).unwrap_err().to_string().contains("gone/b"));
        assert_eq!(fs::read_to_string(&first).unwrap(), "old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "something is left over");
    }
}
