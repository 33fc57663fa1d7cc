//! Reads the member file for a start without a store, and keeps it current while the member serves.

use std::io;
use std::path::{Path, PathBuf, absolute};

use etcd_base::files::{self, Access, Replacement};
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_config::{Config, MemberFile, RecordedMember};
use etcd_consensus::Node;
use etcd_lifecycle::history::HistoryId;
use etcd_lifecycle::{MemberFileError, Remembered};
use etcd_storage::datadir::{is_same, may_hold_data};

/// The member file, if one is configured and exists.
pub(super) fn read(config: &Config) -> Result<Option<MemberFile>, MemberFileError> {
    let Some(path) = &config.member.member_file else { return Ok(None) };
    MemberFile::read(path).map_err(|error| MemberFileError::Unreadable {
        path: path.clone(),
        reason: error.to_string(),
    })
}

/// What the member file says to a start with these settings.
pub(super) fn remembered(config: &Config, file: &MemberFile) -> Remembered {
    let (path, data_dir) = paths(config);
    let is_elsewhere = !is_same(&data_dir, &file.data_dir) && may_hold_data(&file.data_dir);
    Remembered {
        identity: Identity { member: MemberId(file.member), cluster: ClusterId(file.cluster) },
        history: HistoryId::parse(&file.history),
        size: file.members.len(),
        others: file.others().count(),
        store_elsewhere: is_elsewhere.then(|| file.data_dir.clone()),
        path,
        data_dir,
    }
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
                    "failed to write the member file (--member-file); if the data directory is \
                     lost, etcd may bootstrap a new cluster instead of detecting the loss"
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
            stop.sleep(until_tick(pause / 4)).await;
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
