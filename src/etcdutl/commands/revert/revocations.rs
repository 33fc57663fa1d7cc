//! The revocation lists of a member that goes back, in the form that every Go etcd reads.

use std::error::Error;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::data_dir::path;
use etcd_base::args::{Flag, Parsed};
use etcd_base::files::{self, Access, Reading, Replacement};
use etcd_base::types::certificate::is_identity_entry;
use etcd_base::types::clock::unix_time;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_command::failure::{ExitKind, Failure};
use etcd_pki::certs::{Layout, RevocationList, Side};
use etcd_storage::datadir::{as_owner, passed_crl_file};

pub(super) const CLIENT_CRL_FILE: Flag<String> = Flag::new(
    "client-crl-file",
    "the member's client CRL file (default: the file that the package uses)",
);
pub(super) const PEER_CRL_FILE: Flag<String> = Flag::new(
    "peer-crl-file",
    "the member's peer CRL file (default: the file that the package uses)",
);

/// Merges each port's own list with those that other members have sent, and names the result.
pub(super) fn convert(parsed: &Parsed, data_dir: &Path) -> Result<(), Failure> {
    for (side, flag) in [(Side::Client, CLIENT_CRL_FILE), (Side::Peer, PEER_CRL_FILE)] {
        let existing = |path: PathBuf| path.exists().then_some(path);
        let packaged = || existing(Layout::of(Path::new(DEFAULT_DIR)).revocations(side));
        let passed = passed_crl_file(data_dir, side.as_str());
        let target = converted_file(data_dir, side);
        let own = path(parsed, &flag).or_else(packaged);
        let sources: Vec<_> = own.into_iter().chain(existing(passed)).collect();
        if sources.is_empty() {
            continue;
        }
        let shown = target.display();
        let has_holders = write(&sources, files::pinned(data_dir), side).map_err(|error| {
            let text = format!(
                "the store is reverted to the format of the Go etcd, but {shown} could not be \
                 written: {error}; fix that, and run this again"
            );
            Failure::new(ExitKind::Error, text)
        })?;
        eprintln!(
            "start the Go etcd with --{}={shown}, which was generated from {sources:?}",
            flag.name
        );
        if has_holders {
            eprintln!(
                "warning: the list revokes holders by name or by file, but the Go etcd rejects only the \
                 serial numbers that an issuer had on record. If the CAs were recovered, or an issuer \
                 was lost, a revoked holder may have other certificates, which the Go etcd admits. \
                 Before you start the Go etcd, run `etcd cert revoke FILE` for each such certificate, \
                 and then repeat `etcdutl revert`. If you do not have those files, start this program \
                 again and replace the CAs first"
            );
        }
    }
    Ok(())
}

fn converted_file(data_dir: &Path, side: Side) -> PathBuf {
    passed_crl_file(data_dir, side.as_str()).with_extension("der")
}

/// Returns whether the list has entries that the Go etcd does not understand.
fn write(sources: &[PathBuf], data_dir: &Path, side: Side) -> Result<bool, Box<dyn Error>> {
    let mut lists = Vec::new();
    for source in sources {
        let name = source.display().to_string();
        let bytes = files::read(source).map_err(|error| format!("cannot read {name}: {error}"))?;
        lists.extend(RevocationList::all_from_file(&name, &bytes)?);
    }
    let contents = &RevocationList::for_go_etcd(&lists, unix_time())?;
    let _owner = as_owner(data_dir, None, Reading::Own)?;
    let path = &converted_file(data_dir, side);
    let dir = files::parent(path);
    if !dir.exists() {
        fs::create_dir(dir)?;
        // Lists are public, and root may be unable to take the IDs of the user who reads them.
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        files::sync_dir(data_dir)?;
    }
    let access = Access::Exact { mode: 0o644, owner: None };
    let file = Replacement { path, temporary: path.with_extension("tmp"), contents, access };
    files::replace(&[file], drop).map_err(|error| error.source)?;
    Ok(lists.iter().flat_map(|list| &list.revoked).any(|it| is_identity_entry(&it.serial)))
}
