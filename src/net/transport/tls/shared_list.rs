//! `client.crl` and `peer.crl` of a PKI directory, which all programs on a machine share. They are
//! changed by merging, so no writer can take back what another has added.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::built_in::BuiltInCas;
use super::crl::{RevocationList, identifier_of, to_pem, without_superseded};
use etcd_base::files::{self, Access, FileText, Replacement, Resolved};
use etcd_base::types::pem;
use etcd_base::types::pki_files::{CLIENT_PORT, PEER_PORT};
use etcd_base::types::tls_settings::Tls;

const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Keeps other writers away from the CRLs in `dir` until the result is dropped. The wait is limited,
/// because every user can lock a public directory, and none must be able to hold up a revocation.
#[expect(clippy::disallowed_methods, reason = "flock has no timeout")]
pub fn lock_lists(dir: &Path) -> Option<File> {
    let dir = Resolved::open(dir).ok()?;
    let began = Instant::now();
    loop {
        match dir.try_lock() {
            Ok(()) => return Some(dir),
            Err(TryLockError::WouldBlock) if began.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(LOCK_RETRY_INTERVAL);
            }
            Err(_) => return None,
        }
    }
}

/// Merges the CRLs of a PEM text into the file at `path`, and returns whether that changed. A CRL of
/// `etcd cert` stays until another has all its entries, or its CA leaves the CA file beside it.
pub fn merge_lists(path: &Path, text: &str) -> io::Result<bool> {
    let added = parse(text.as_bytes());
    if merged(path, &added)?.is_none() {
        return Ok(false);
    }
    let _lock = lock_lists(files::parent(path));
    let Some(lists) = merged(path, &added)? else { return Ok(false) };
    write(path, &to_pem(&lists)).map(|()| true)
}

/// The new contents of the file; `None` if it stays as it is.
fn merged(path: &Path, added: &[RevocationList]) -> io::Result<Option<Vec<RevocationList>>> {
    let held = parse(&read(path)?);
    let cas = cas_beside(path);
    let mut lists = [held.as_slice(), added].concat();
    lists.retain(|list| !list.is_permanent() || cas.is_empty() || list.is_signed_by(&cas));
    let mut lists = without_superseded(lists);
    // An issuer takes the first CRL for that of the first CA, which signs.
    lists.sort_by_cached_key(|list| {
        let is_signer = |ca: &Vec<u8>| identifier_of(ca).as_deref() == Some(list.issuer_key_id());
        cas.iter().position(is_signer).unwrap_or(usize::MAX)
    });
    // No server starts with an empty file.
    Ok((lists != held && !lists.is_empty()).then_some(lists))
}

/// The configured CRL file, followed by those of the trusted built-in CAs, which need not exist.
pub(super) fn files_of(tls: &Tls, built_in: &BuiltInCas) -> Vec<PathBuf> {
    let shared = built_in.lists.iter().filter(|path| tls.crl_file.as_ref() != Some(path));
    tls.crl_file.iter().chain(shared).cloned().collect()
}

/// The file into which `list` belongs. A link or a read-only file is left to whoever has put it there.
pub(super) fn file_for(tls: &Tls, list: &RevocationList) -> Option<PathBuf> {
    let files = files_of(tls, &BuiltInCas::find(tls));
    let path = files.into_iter().find(|path| list.is_signed_by(&cas_beside(path)))?;
    let is_protected = fs::symlink_metadata(&path)
        .is_ok_and(|found| !found.is_file() || found.permissions().readonly());
    (list.is_permanent() && !is_protected).then_some(path)
}

/// The issuing CAs, in DER, whose CRLs the file at `path` is for; none outside a PKI directory.
pub(super) fn cas_beside(path: &Path) -> Vec<Vec<u8>> {
    let bytes = ca_file(path).and_then(|file| read(&file).ok()).unwrap_or_default();
    let text = FileText::decode(&bytes).lossy();
    pem::decode(text.as_bytes(), pem::CERTIFICATE).flatten().collect()
}

fn ca_file(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?;
    [CLIENT_PORT, PEER_PORT].iter().find_map(|port| {
        let suffix = name.strip_prefix(port.revocations)?;
        Some(path.with_file_name(format!("{}{suffix}", port.ca)))
    })
}

/// Skips what is damaged, so that a merge repairs the file.
fn parse(bytes: &[u8]) -> Vec<RevocationList> {
    if let Ok(list) = RevocationList::from_der(bytes) {
        return vec![list];
    }
    let text = FileText::decode(bytes).lossy();
    let blocks = pem::decode(text.as_bytes(), pem::CRL).flatten();
    blocks.filter_map(|der| RevocationList::from_der(&der).ok()).collect()
}

/// A missing file counts as empty.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match Resolved::open(path).and_then(|mut file| file.read_to_end(&mut bytes)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(bytes),
    }
}

/// Proxies of other users read the file, so the umask does not apply.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let dir = Resolved::new(files::parent(path))?;
    let found = fs::metadata(dir.path())?;
    let owner = rustix::process::geteuid().is_root().then_some((found.uid(), found.gid()));
    let path = dir.entry(path);
    let file = Replacement {
        path: &path,
        temporary: path.with_extension("tmp"),
        contents: text.as_bytes(),
        access: Access::Exact { mode: 0o644, owner },
    };
    files::replace(&[file], |_| {}).map_err(|error| error.source)
}
