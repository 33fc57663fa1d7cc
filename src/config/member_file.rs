//! `--member-file`: what a machine remembers of its membership outside the data directory.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::data_dir::{Inspect, may_hold_data};
use super::settings::member::Member;
use super::stack::Stack;
use etcd_base::files::Resolved;

/// The contents of the member file. IDs are hexadecimal, as `etcdctl` prints them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[doc(hidden)]
pub struct MemberFile {
    /// The absolute path of the data directory.
    pub data_dir: PathBuf,
    #[serde(with = "hex")]
    pub cluster: u64,
    #[serde(with = "hex")]
    pub member: u64,
    /// The ID of the history, or a word while it has none.
    pub history: String,
    pub name: String,
    /// All members, including this one.
    pub members: Vec<RecordedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[doc(hidden)]
pub struct RecordedMember {
    #[serde(with = "hex")]
    pub id: u64,
    pub peer_urls: Vec<String>,
}

#[doc(hidden)]
/// The marker of a machine that has the CAs of a lost cluster, and not yet its data.
pub fn awaited_recovery_file(member_file: &Path) -> PathBuf {
    member_file.with_file_name("awaits-recovery")
}

impl MemberFile {
    /// `None` if there is no such file.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        match Resolved::new(path).and_then(|file| fs::read(file.path())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        }
    }

    pub fn others(&self) -> impl Iterator<Item = &RecordedMember> {
        self.members.iter().filter(|other| other.id != self.member)
    }
}

/// Lets a data directory that is not configured stay the recorded one when the name changes, unless
/// the store was moved to where the name leads. Relative paths start at `directory`. Returns a note
/// to log. An unreadable file is left to the start, which refuses it if it matters.
pub(super) fn keep_data_dir(
    stack: &mut Stack,
    directory: &Path,
    inspect: Inspect,
) -> Option<String> {
    let path = Member::MEMBER_FILE.get(stack);
    if path.is_empty() || !Member::DATA_DIR.get(stack).is_empty() {
        return None;
    }
    let recorded = MemberFile::read(&directory.join(&path)).ok()??.data_dir;
    if misleads_root(&directory.join(&path), &recorded) {
        return None;
    }
    let named = directory.join(format!("{}.etcd", Member::NAME.get(stack)));
    if may_hold_data(inspect, &named) && !may_hold_data(inspect, &recorded) {
        return None;
    }
    let recorded = recorded.display().to_string();
    let note =
        format!("'data-dir' was empty; using {recorded}, the data directory recorded in {path}");
    Member::DATA_DIR.derive(stack, recorded, "--member-file");
    Some(note)
}

/// Whether root runs this, and another user's member file names a directory that is not that user's,
/// or has several lines. `etcd rejoin` would set its store aside, and write it into the settings.
fn misleads_root(file: &Path, recorded: &Path) -> bool {
    let is_sound = |file: fs::Metadata| {
        let is_writable = |dir: fs::Metadata| {
            dir.uid() == file.uid() || (dir.gid() == file.gid() && dir.mode() & 0o020 != 0)
        };
        (file.is_file() && file.uid() == 0) || fs::metadata(recorded).ok().is_none_or(is_writable)
    };
    let is_one_line = !recorded.to_string_lossy().contains(char::is_control);
    rustix::process::geteuid().is_root()
        && !(is_one_line && fs::symlink_metadata(file).is_ok_and(is_sound))
}

mod hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(id: &u64, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(&format_args!("{id:x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
        u64::from_str_radix(&String::deserialize(input)?, 16).map_err(D::Error::custom)
    }
}
