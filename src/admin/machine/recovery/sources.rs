//! Reads the data that a recovery starts from.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicBool;

use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use super::disk_space::DiskSpace;
use super::request::Source;
use crate::cert::context::Context;
use crate::error::CommandError;
use etcd_base::files::{Account, Resolved, can_read_all, unpinned};
use etcd_config::{Config, Encryption};
use etcd_installation::backup_timestamp;
use etcd_lifecycle::history::HistoryId;
use etcd_lifecycle::{ListedMember, Position};
use etcd_snapshot::contents::Contents;
use etcd_snapshot::encryption::Identities;
use etcd_snapshot::stopped_member;
use etcd_snapshot::{SnapshotError, snapshot_file};
use etcd_storage::datadir::{RecoveryDir, StoppedMember, segments};
use etcd_storage::encryption::MasterKeys;
use etcd_storage::{StorageError, contact_mark};

/// A source that was read.
pub(super) struct Data {
    pub(super) contents: Contents,
    pub(super) position: Position,
    pub(super) members: Vec<ListedMember>,
    pub(super) date: Option<Date>,
    /// The history that a store has committed. A snapshot file records none.
    pub(super) history: Option<HistoryId>,
    /// For an archive: the flags with which `etcdctl` decrypts it.
    pub(super) key_flags: Vec<String>,
}

/// The Unix time up to which data reaches.
#[derive(Clone, Copy)]
pub(super) enum Date {
    Exact(i64),
    /// When the store was last known to be up to date.
    Contact(i64),
    /// When its file was last written, which may have been later.
    Written(i64),
}

/// What reading takes.
pub(super) struct SourceReader<'a> {
    pub(super) config: &'a Config,
    pub(super) keys: &'a MasterKeys,
    pub(super) dir: &'a RecoveryDir,
    pub(super) space: &'a DiskSpace,
}

impl SourceReader<'_> {
    /// `None` if the source is this machine's store.
    pub(super) fn backup(
        &self,
        source: &Source,
        identities: &[String],
        context: &Context,
    ) -> Result<Option<Data>, CommandError> {
        Ok(Some(match source {
            Source::Store => return Ok(None),
            Source::Archive(archive, moment) => {
                self.archive(archive, &moment.flags(), identities, context)?
            }
            Source::Backup(path) if StoppedMember::locate(path).is_some() => {
                // A store that was set aside has its WAL under the same name in `--wal-dir`.
                let member = &self.config.member;
                let name = path.strip_prefix(&member.data_dir).ok();
                let wal_dir = member.wal_dir.as_ref().zip(name).map(|(dir, name)| dir.join(name));
                let wal_dir = wal_dir.as_deref().filter(|dir| dir.is_dir());
                self.space.set_source(path, wal_dir, false);
                self.store(path, wal_dir).map_err(|error| self.space.explain(&error))?
            }
            Source::Backup(path) if path.is_dir() => {
                return Err(CommandError::Failed(format!(
                    "{} is not a data directory: specify a snapshot file or a directory that holds \
                     `member`, or select an archive with --archive",
                    path.display()
                )));
            }
            Source::Backup(path) => {
                let files: Vec<PathBuf> = identities.iter().map(PathBuf::from).collect();
                let identities = Identities::read(&files).map_err(CommandError::Failed)?;
                let identities = identities.with_master_keys(self.keys.clone());
                let contents = match snapshot_file::open(path, &identities, true) {
                    Err(SnapshotError::NoHash) => {
                        return Err(CommandError::Failed(format!(
                            "{} is truncated, or has no checksum. If it is the Go etcd's \
                             member/snap/db, run `etcdutl snapshot restore --skip-hash-check`, \
                             and pass the restored directory to `etcd recover`",
                            path.display()
                        )));
                    }
                    opened => opened?,
                };
                contents.check_is_etcds(path)?;
                Data::of(
                    contents,
                    date_in_name(path).or_else(|| last_write(std::slice::from_ref(path))),
                )?
            }
        }))
    }

    /// Reads a stopped member, with all entries of its log.
    pub(super) fn store(&self, root: &Path, wal_dir: Option<&Path>) -> Result<Data, SnapshotError> {
        // Where the owner's IDs would hide root's files, root copies them into a folder of its own.
        let is_hidden = |dir: &Path| !can_read_all() && Account::current().is_locked_out_below(dir);
        let owner = self.dir.as_owner()?;
        let _owner =
            owner.filter(|_| !(is_hidden(&root.join("member")) || wal_dir.is_some_and(is_hidden)));
        let member = StoppedMember::open(root, wal_dir)?;
        let folder = self.dir.scratch().join("copy");
        let (contents, history) =
            stopped_member::read(&member, self.keys, &folder, &AtomicBool::new(false))?;
        Ok(Data { history, ..Data::of(contents, date_of_store(root, member.wal()?))? })
    }

    /// Restores to a store, since a file would be plaintext.
    fn archive(
        &self,
        archive: &str,
        moment: &[String],
        identities: &[String],
        context: &Context,
    ) -> Result<Data, CommandError> {
        let target = self.dir.scratch().join("archive");
        let Encryption { key, old_keys, .. } = &self.config.encryption;
        let mut key_flags: Vec<_> =
            identities.iter().map(|file| format!("--identity={file}")).collect();
        key_flags.extend(key.iter().map(|key| format!("--encryption-key={key}")));
        key_flags.extend(old_keys.iter().map(|key| format!("--encryption-old-keys={key}")));
        let mut words =
            ["archive", "restore", "--archive", archive, "--data-dir"].map(OsString::from).to_vec();
        words.push(unpinned(&target).into());
        words.extend(moment.iter().chain(&key_flags).map(OsString::from));
        let printed = run_etcdctl(&words, context).map_err(|why| {
            CommandError::Failed(format!("the archive cannot be restored: {why}"))
        })?;
        let time = printed.split(' ').find_map(|word| OffsetDateTime::parse(word, &Rfc3339).ok());
        self.space.set_source(&target, None, true);
        let data = self.store(&target, None).map_err(|error| self.space.explain(&error))?;
        Resolved::remove_dir_all(&target).map_err(StorageError::io("remove", &target))?;
        Ok(Data {
            date: time.map(|time| Date::Exact(time.unix_timestamp())),
            members: Vec::new(),
            key_flags,
            ..data
        })
    }
}

/// Only `etcdctl` has the code for archives. Passes its warnings on, and returns its output.
pub(super) fn run_etcdctl(
    words: &[impl AsRef<OsStr>],
    context: &Context,
) -> Result<String, String> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("etcdctl"));
    let program = beside.ok().filter(|path| path.exists()).unwrap_or_else(|| "etcdctl".into());
    let variables = context.env.iter().filter(|(name, _)| !name.starts_with("ETCDCTL_"));
    let output = Command::new(&program)
        .args(words)
        .env_clear()
        .envs(variables.cloned())
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        let why = said.split_once("Error: ").map_or(&*said, |(_, error)| error).trim();
        return Err(why.to_owned());
    }
    said.lines().filter(|line| line.starts_with("warning")).for_each(|line| eprintln!("{line}"));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Data {
    fn of(contents: Contents, date: Option<Date>) -> Result<Self, SnapshotError> {
        let (term, index) = contents.applied()?;
        let position = Position { term, index, revision: contents.revision()? };
        let members = contents.members()?.into_iter().map(ListedMember::from).collect();
        Ok(Self { contents, position, members, date, history: None, key_flags: Vec::new() })
    }
}

/// The time in the name of a file that the backup timer has made. A copy keeps it.
fn date_in_name(path: &Path) -> Option<Date> {
    let stamp = backup_timestamp(path.file_name()?.to_str()?)?;
    let layout = format_description!("[year][month][day]T[hour][minute][second]");
    Some(Date::Exact(PrimitiveDateTime::parse(stamp, layout).ok()?.assume_utc().unix_timestamp()))
}

pub(super) fn date_of_store(root: &Path, wal_dir: &Path) -> Option<Date> {
    contact_mark::read(root).map(Date::Contact).or_else(|| last_write(&segments(wal_dir).ok()?))
}

fn last_write(files: &[PathBuf]) -> Option<Date> {
    files.iter().filter_map(|file| Some(file.metadata().ok()?.mtime())).max().map(Date::Written)
}
