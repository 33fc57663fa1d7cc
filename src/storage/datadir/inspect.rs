//! Says what a data directory holds. Every part of the programs that needs to know calls this.

use std::io;
use std::path::Path;

use super::layout::Layout;
use super::{StorageError, damaged, first_start, go_data_dir, headers, list};
use crate::damage::is_marked;
use crate::history_file::HistoryFile;
use crate::{new_data_dir, proxy_dir, wal};
use etcd_base::types::identity::Identity;
use etcd_lifecycle::history::History;
use etcd_lifecycle::{Contents, HistoryRecord, MemberDir, Remains, Store};

/// Only reads, and needs neither the lock nor the encryption key.
///
/// # Errors
/// The directory is unreadable, no file says whose it is, it holds only a part of a member, or a tool
/// has not finished its work on it. It may then hold data.
pub fn inspect(root: &Path, wal_dir: Option<&Path>) -> Result<Contents, StorageError> {
    let layout = Layout::new(root, wal_dir);
    match headers::find(&layout) {
        Ok(Some(header)) => {
            let identity = Identity::from_text(header.identity().unwrap_or_default())?;
            store(&layout, identity, None)
        }
        // A Go etcd's own store counts for nothing once `proxy/` is beside it.
        Ok(None) | Err(StorageError::Foreign { .. }) if proxy_dir::file(root).exists() => {
            Ok(Contents::Proxy)
        }
        _ if go_data_dir::is_converting(&layout) => Ok(Contents::Converting),
        Err(StorageError::Foreign { .. }) if go_data_dir::holds_go_member(&layout)? => {
            Ok(Contents::GoEtcd)
        }
        // The history file repeats the IDs, and only releases that write `member/format` write it.
        Err(error @ (StorageError::Damaged { .. } | StorageError::Headless { .. })) => {
            match HistoryFile::of(root).read()?.filter(|it| it.lineage.history != History::Blank) {
                Some(record) => store(&layout, record.identity, Some(error.to_string())),
                None => Err(error),
            }
        }
        Err(error) => Err(error),
        Ok(None) => {
            new_data_dir::refuse_unfinished(root)?;
            let record = HistoryFile::of(root).read()?;
            let lost = record.filter(|record| record.lost).map(|record| record.identity);
            let member_dir = match list(&layout.member)?.first() {
                Some(_) => MemberDir::Begun,
                None if layout.member.is_dir() => MemberDir::Empty,
                None => MemberDir::Missing,
            };
            Ok(Contents::Empty(Remains { lost, has_log: wal::is_used(&layout.wal)?, member_dir }))
        }
    }
}

/// [`inspect`] in the form that `config` takes, which does not know this crate's error.
pub fn contents(root: &Path) -> io::Result<Contents> {
    inspect(root, None).map_err(|error| match error {
        StorageError::Io { source, .. } => source,
        error => io::Error::other(error),
    })
}

/// False only if the directory is known to hold no data.
pub fn may_hold_data(root: &Path) -> bool {
    !inspect(root, None).is_ok_and(|contents| !contents.holds_data())
}

/// `fatal` is the error with which the store is known not to open.
fn store(
    layout: &Layout,
    identity: Identity,
    fatal: Option<String>,
) -> Result<Contents, StorageError> {
    let record = HistoryFile::of(&layout.root).read()?.filter(|record| record.identity == identity);
    let record = record.unwrap_or_else(|| HistoryRecord::new(identity, History::Unnamed));
    let is_damaged = fatal.is_some() || is_marked(&layout.root);
    Ok(Contents::Member(Store {
        identity,
        lineage: record.lineage,
        origin: record.origin,
        is_lost: record.lost,
        exclusion: record.exclusion,
        departure: record.departure,
        is_replaced: record.replaced_by.is_some(),
        damage: is_damaged.then(|| damaged::describe(layout, fatal)),
    }))
}

/// Like [`inspect`], for a store that has failed to open with the error `fatal`.
pub fn inspect_damaged(
    root: &Path,
    wal_dir: Option<&Path>,
    fatal: &str,
) -> Result<Contents, StorageError> {
    match inspect(root, wal_dir)? {
        Contents::Member(found) => {
            store(&Layout::new(root, wal_dir), found.identity, Some(fatal.to_owned()))
        }
        other => Ok(other),
    }
}

/// Fails with the files that keep a new store out of a directory, such as those of the Go etcd.
pub fn check_takes_a_store(root: &Path, wal_dir: Option<&Path>) -> Result<(), StorageError> {
    let layout = Layout::new(root, wal_dir);
    headers::find(&layout)?;
    first_start::check_is_unused(&layout)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::datadir::DataDir;
    use etcd_base::types::ids::{ClusterId, MemberId};

    const IDENTITY: Identity = Identity { member: MemberId(1), cluster: ClusterId(2) };

    #[test]
    fn a_directory_holds_data_only_once_its_member_has_a_history() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().join("data");
        let contents = || inspect(&root, None).unwrap();
        assert_eq!(contents(), Contents::EMPTY);
        let mut dir = DataDir::open(&root, None).unwrap();
        let given_up = Remains { member_dir: MemberDir::Begun, ..Remains::default() };
        assert_eq!(contents(), Contents::Empty(given_up));
        dir.mark_started(IDENTITY.to_text().as_bytes()).unwrap();
        assert!(contents().holds_data(), "a store of a release without history files");
        HistoryFile::of(&root).write(&HistoryRecord::new(IDENTITY, History::Blank)).unwrap();
        assert!(contents().store().is_some() && !contents().holds_data());
    }

    #[test]
    fn the_files_of_other_programs_and_of_tools_are_recognised() {
        let go = ["member/snap/db", "member/wal/0000000000000000-0000000000000000.wal"];
        for (files, expected) in [
            (&go[..], Some(Contents::GoEtcd)),
            (&[go[0], go[1], "member/exchanging"], Some(Contents::Converting)),
            (&[go[0], go[1], "proxy/cluster"], Some(Contents::Proxy)),
            (&["proxy/cluster"], Some(Contents::Proxy)),
            (&["lock", "set-aside/1/member/format"], Some(Contents::EMPTY)),
            (&go[..1], None),
            (&["member/format"], None),
            (&["member/state/CURRENT"], None),
            (&[".unfinished/lock"], None),
        ] {
            let root = tempfile::tempdir().unwrap();
            for file in files.iter().map(|file| root.path().join(file)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "x").unwrap();
            }
            assert_eq!(inspect(root.path(), None).ok(), expected, "{files:?}");
        }
    }
}
