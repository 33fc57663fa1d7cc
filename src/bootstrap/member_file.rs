//! Reads the member file for a start without a store, and keeps it current while the member serves.

use std::io;
use std::path::{Path, PathBuf, absolute};

use crate::config::{Config, MemberFile, RecordedMember};
use crate::consensus::Node;
use crate::files::{self, Access, Replacement};
use crate::storage::datadir::{is_same, stored_identity};
use crate::tasks::{Stage, Supervisor};
use crate::types::identity::Identity;

/// Why the member file forbids a start on an empty data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberFileError {
    #[error(
        "the member file {} cannot be read ({reason}), so this machine may have been a member: \
         repair the file, or delete it to go on without it", path.display()
    )]
    Unreadable { path: PathBuf, reason: String },
    #[error(
        "the data directory {} is empty, and this member's store is in {}, as {} records: set \
         --data-dir to that directory, or move its contents to the new one",
        configured.display(), recorded.display(), path.display()
    )]
    StoreElsewhere { path: PathBuf, configured: PathBuf, recorded: PathBuf },
    #[error(
        "the data directory {} holds no usable store, and {} records this machine as the only member \
         of a cluster, so nobody else has its data: mount the disk if it is missing, or restore a \
         backup with `etcdutl snapshot restore` or `etcdctl archive restore`; to begin empty on purpose, \
         delete {}",
        data_dir.display(), path.display(), path.display()
    )]
    OnlyMember { path: PathBuf, data_dir: PathBuf },
    #[error(
        "the data directory {} is empty, {} records this machine as member {member:x} of a cluster, \
         and {reason}: mount the disk if it is missing, or run `etcd rejoin`; if all members have \
         lost their data, restore a backup, or delete {} to begin empty on purpose",
        data_dir.display(), path.display(), path.display()
    )]
    NotExpected { path: PathBuf, data_dir: PathBuf, member: u64, reason: String },
}

/// The member file, if one is configured and exists.
pub(super) fn read(config: &Config) -> Result<Option<MemberFile>, MemberFileError> {
    let Some(path) = &config.member.member_file else { return Ok(None) };
    MemberFile::read(path).map_err(|error| MemberFileError::Unreadable {
        path: path.clone(),
        reason: error.to_string(),
    })
}

/// For an empty data directory: fails if the recorded one is another, and holds a store.
pub(super) fn check_data_dir(config: &Config, file: &MemberFile) -> Result<(), MemberFileError> {
    let (path, configured) = paths(config);
    if is_same(&configured, &file.data_dir) || matches!(stored_identity(&file.data_dir), Ok(None)) {
        return Ok(());
    }
    Err(MemberFileError::StoreElsewhere { path, configured, recorded: file.data_dir.clone() })
}

pub(super) fn only_member(config: &Config) -> MemberFileError {
    let (path, data_dir) = paths(config);
    MemberFileError::OnlyMember { path, data_dir }
}

pub(super) fn not_expected(config: &Config, file: &MemberFile, reason: String) -> MemberFileError {
    let (path, data_dir) = paths(config);
    MemberFileError::NotExpected { path, data_dir, member: file.member, reason }
}

/// The member file and the absolute data directory.
fn paths(config: &Config) -> (PathBuf, PathBuf) {
    let data_dir = &config.member.data_dir;
    let data_dir = absolute(data_dir).unwrap_or_else(|_| data_dir.clone());
    (config.member.member_file.clone().unwrap_or_default(), data_dir)
}

/// Writes the member file now, if one is configured, and again whenever it is out of date.
pub fn keep_member_file(config: &Config, identity: Identity, node: &Node, supervisor: &Supervisor) {
    if config.member.member_file.is_none() {
        return;
    }
    let (path, data_dir) = paths(config);
    let name = config.member.name.clone();
    let node = node.clone();
    let mut written = MemberFile::read(&path).ok().flatten();
    let mut failed = None;
    let mut refresh = move || {
        let members = node.members().into_iter();
        let members = members.map(|one| RecordedMember { id: one.id.0, peer_urls: one.peer_urls });
        let current = MemberFile {
            data_dir: data_dir.clone(),
            cluster: identity.cluster.0,
            member: identity.member.0,
            history: node.lineage().history.to_string(),
            name: name.clone(),
            members: members.collect(),
        };
        // A member that is removed while it joins may never have seen the list.
        if current.members.is_empty() || written.as_ref() == Some(&current) {
            return;
        }
        match write(&path, &current) {
            Ok(()) => written = Some(current),
            Err(_) if failed.as_ref() == Some(&current) => {}
            Err(error) => {
                tracing::warn!(
                    "member-file" = %path.display(),
                    %error,
                    "failed to write the member file; if the data directory is lost, this machine \
                     may not know that it has been a member"
                );
                failed = Some(current);
            }
        }
    };
    refresh();
    let stop = supervisor.stop_token(Stage::Maintenance);
    let pause = config.member.election_timeout;
    supervisor.spawn("member-file", Stage::Maintenance, async move {
        while !stop.is_stopped() {
            let _ = tokio::time::timeout(pause / 4, stop.stopped()).await;
            refresh();
        }
    });
}

fn write(path: &Path, file: &MemberFile) -> io::Result<()> {
    let contents = serde_json::to_string_pretty(file)? + "\n";
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let replacement = Replacement {
        path,
        temporary: temporary.into(),
        contents: contents.as_bytes(),
        access: Access::Exact { mode: 0o644, owner: None },
    };
    files::replace(&[replacement], |_| ()).map_err(|error| error.source)
}
