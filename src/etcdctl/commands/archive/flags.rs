//! The flags that the `archive` commands and `undo` share.

use std::path::{Path, PathBuf};

use rustix::fs::Mode;
use rustix::process::umask;

use crate::session::settings::warn_of_unknown_variables;
use crate::session::{Environment, block_on};
use etcd_archive::history::{Source, Target};
use etcd_archive::names::Time;
use etcd_archive::settings::Keep;
use etcd_archive::store::Store;
use etcd_archive::{ArchiveError, moment};
use etcd_base::args::{Flag, Values};
use etcd_base::types::duration;
use etcd_command::failure::{ExitKind, Failure};
use etcd_snapshot::SnapshotError;
pub(crate) use etcdutl::encryption::{
    ENCRYPT_TO, IDENTITY, KEY, OLD_KEYS, PLAINTEXT, identities, recipients,
};
use etcdutl::offline::backup_failure;

pub(crate) const ARCHIVE: Flag<String> =
    Flag::new("archive", "the archive: a directory, or s3://BUCKET/PREFIX");
pub(crate) const SCRATCH_DIR: Flag<String> = Flag::new(
    "scratch-dir",
    "temporary directory with space for a snapshot; defaults to $TMPDIR or /var/tmp",
);
pub(crate) const TO_REVISION: Flag<i64> = Flag::new("to-revision", "the revision to go back to");
pub(crate) const TO_TIME: Flag<String> =
    Flag::new("to-time", "the time to go back to: '2026-12-26 14:05', RFC 3339 or '10m ago'");
pub(crate) const TIMELINE: Flag<String> = Flag::new(
    "timeline",
    "timeline (unbroken run of changes) to read: a full or abbreviated name from `archive list`",
);
pub(crate) const KEEP_FOR: Flag<String> = Flag::new(
    "keep-for",
    "retention period for point-in-time restores, such as 36h; defaults to the archive's \
     setting, initially 7d",
);
pub(crate) const KEEP_SNAPSHOTS: Flag<u64> = Flag::new(
    "keep-snapshots",
    "number of newest snapshots to keep regardless of age; defaults to the archive's setting, \
     initially 2",
);

/// Runs a command that has no use for the settings of a connection or of the output.
pub(super) fn offline(
    environment: &Environment,
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    warn_of_unknown_variables(environment);
    block_on(command)
}

/// Opens `--archive`. From then on the process creates files for their owner only, since archives
/// and data directories hold all keys.
pub(crate) fn store(values: &Values) -> Result<Store, Failure> {
    let location = values.non_empty(&ARCHIVE).ok_or_else(|| {
        Failure::bad_args("set --archive or ETCDCTL_ARCHIVE to a directory, or s3://BUCKET/PREFIX")
    })?;
    let _inherited = umask(Mode::from_raw_mode(0o077));
    Store::open(location).map_err(failed)
}

/// Reads `--archive`, the keys, `--timeline` and `--scratch-dir`.
pub(crate) fn source(values: &Values) -> Result<Source, Failure> {
    Ok(Source {
        store: store(values)?,
        identities: identities(values)?,
        timeline: values.non_empty(&TIMELINE).map(str::to_owned),
        scratch: scratch_dir(values),
    })
}

pub(crate) fn target(values: &Values) -> Result<Target, Failure> {
    match (values.is_given(&TO_REVISION), values.given(&TO_TIME)) {
        (true, Some(_)) => Err(Failure::bad_args("give --to-revision or --to-time, not both")),
        (true, None) => match values.get(&TO_REVISION) {
            ..1 => Err(Failure::bad_args("--to-revision must be at least 1")),
            revision => Ok(Target::Revision(revision)),
        },
        (false, Some(text)) => moment::parse(text, Time::now())
            .map(Target::Time)
            .map_err(|why| Failure::bad_args(format!("--to-time: {why}"))),
        (false, None) => Ok(Target::Newest),
    }
}

pub(crate) fn keep(values: &Values) -> Result<Keep, Failure> {
    let age = values.given(&KEEP_FOR).map(duration::parse).transpose();
    let age = age.map_err(|why| Failure::bad_args(format!("--keep-for: {why}")))?;
    match values.is_given(&KEEP_SNAPSHOTS).then(|| values.get(&KEEP_SNAPSHOTS)) {
        Some(0) => Err(Failure::bad_args("--keep-snapshots must be at least 1")),
        count => Ok(Keep { age, count: count.map(|it| usize::try_from(it).unwrap_or(usize::MAX)) }),
    }
}

/// Prefers `/var/tmp` to `/tmp`, which is often in memory.
pub(crate) fn scratch_dir(values: &Values) -> PathBuf {
    let chosen = values.non_empty(&SCRATCH_DIR).map(PathBuf::from);
    let from_variable = std::env::var_os("TMPDIR").filter(|dir| !dir.is_empty());
    let fallback = || if Path::new("/var/tmp").is_dir() { "/var/tmp" } else { "/tmp" };
    chosen.or(from_variable.map(PathBuf::from)).unwrap_or_else(|| fallback().into())
}

pub(crate) fn failed(error: ArchiveError) -> Failure {
    match error {
        ArchiveError::Interrupted | ArchiveError::Backup(SnapshotError::Interrupted) => {
            Failure::new(ExitKind::Interrupted, error.to_string())
        }
        ArchiveError::Backup(error) => backup_failure(error),
        ArchiveError::Location { .. } => Failure::bad_args(error.to_string()),
        error => Failure::new(ExitKind::Error, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    fn values(line: &str) -> Values {
        let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let flags = [*ARCHIVE, *ENCRYPT_TO, *TO_REVISION, *TO_TIME, *KEEP_FOR, *KEEP_SNAPSHOTS];
        etcd_base::args::parse(&words, &flags).unwrap().values
    }

    #[test]
    fn the_target_is_the_newest_unless_one_flag_names_another() {
        assert!(matches!(target(&values("")), Ok(Target::Newest)));
        assert!(matches!(target(&values("--to-revision=7")), Ok(Target::Revision(7))));
        let time = target(&values("--to-time=1970-01-01T00:00:01Z"));
        assert!(matches!(time, Ok(Target::Time(Time(1000)))));
    }

    #[test]
    fn empty_and_contradictory_values_are_refused() {
        let refusals = [
            (target(&values("--to-revision=0")).err(), "at least 1"),
            (target(&values("--to-time=")).err(), "--to-time: \"\" is not a time"),
            (target(&values("--to-time=14:05 --to-revision=1")).err(), "not both"),
            (keep(&values("--keep-for=7")).err(), "--keep-for: \"7\" is not"),
            (keep(&values("--keep-snapshots=0")).err(), "at least 1"),
            (recipients(&values("--encrypt-to=")).err(), "--encrypt-to is empty"),
            (store(&values("")).err(), "ETCDCTL_ARCHIVE"),
        ];
        for (failure, expected) in refusals {
            let Failure { exit, message } = failure.expect(expected);
            assert_eq!(exit, ExitKind::BadArgs);
            assert!(message.as_ref().unwrap().contains(expected), "{message:?}");
        }
    }
}
