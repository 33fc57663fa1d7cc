//! `snapshot backup`, which `etcd-backup.service` runs.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::statvfs;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use super::additional::{Additional, Kind};
use super::backup_service::{apply_variables, check_lasts, note_directory, note_policy};
use super::earlier_backups::encrypt_in_place;
use super::retention::{Disk, plan, plan_after_additional};
use super::save::{remove_abandoned, save_until_signal};
use super::trust_changes::TrustFiles;
use crate::commands::command;
use crate::global_flags::COMMAND_TIMEOUT;
use crate::session::client_log::log;
use crate::session::{Environment, Session, block_on, settings};
use etcd_archive::names::Time;
use etcd_base::args::{Flag, Parsed, Values, flags};
use etcd_base::files::{self, Resolved};
use etcd_base::types::go_formats::io_error;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_installation::backup_timestamp as timestamp;
use etcd_proto::members::RecordBackupRequest;
use etcd_snapshot::at_rest::{self, AtRest};
use etcd_snapshot::encryption::Recipients;
use etcdutl::encryption::{ENCRYPT_TO, PLAINTEXT, recipients};

/// The free space is measured again after this many bytes, since others write to the disk too.
const CHECK_BYTES: u64 = 4 << 20;
/// What age adds to a file, generously: a header, and the size divided by this.
const HEADER_BYTES: u64 = 4096;
const OVERHEAD_DIVISOR: u64 = 2048;
const WITHOUT_TRUST: &str = "the backup has the data, but not the CA certificates and revocations \
                             that `etcd recover --root-key` needs: the member cannot read \
                             its CA files";
pub(super) const SETTINGS: &str = "/etc/etcd/backup.conf";

pub(super) const KEEP: Flag<u64> = Flag::new("keep", "how many backups are kept").default("7");
pub(super) const MAX_DISK_PERCENT: Flag<u64> = Flag::new(
    "max-disk-percent",
    "maximum percentage of the disk that backups may use; 0 disables the space checks",
)
.default("25");
flags! { FLAGS + [KEEP, MAX_DISK_PERCENT, ENCRYPT_TO, PLAINTEXT];
    SERVICE: bool = settings::SERVICE.spec.name,
        "read the BACKUP_* variables, and connect to the member of etcd.service";
    FORGET: bool = "forget", "save nothing, and delete the cluster's record of its newest backup";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Saves a snapshot of the first endpoint as etcd-TIME.db, removes the oldest\n\
                  etcd-TIME.db files, and records the new backup in the cluster. From then on\n\
                  `etcdctl doctor` expects a backup every day.\n\n\
                  If the member encrypts its data, the snapshots in the directory are encrypted\n\
                  too, and its master key opens them. --encrypt-to chooses other keys.",
    example: "snapshot backup /backup/etcd --keep 14",
    ..command(
        "snapshot backup",
        "<directory> [flags]",
        "Adds a snapshot to a directory of daily backups",
    )
};

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let values = &mut parsed.values;
    let named = match (parsed.arguments.as_slice(), values.get(&FORGET)) {
        ([dir], false) => Path::new(dir),
        ([], true) => {
            let session = Session::open(values, environment).await?;
            let request = RecordBackupRequest::default();
            session.request(session.client.members().record_backup(request)).await?;
            return show(b"The cluster's record of its newest backup is deleted\n");
        }
        _ => return Err(Failure::bad_args("snapshot backup needs either a directory or --forget")),
    };
    let elsewhere = if values.get(&SERVICE) { apply_variables(values, environment)? } else { None };
    let dir = elsewhere.map_or(named, Path::new);
    if values.get(&SERVICE) {
        note_policy(environment);
        check_lasts(dir)?;
    }
    let dir = std::path::absolute(dir).map_err(|it| unusable(dir, &it))?;
    let keep = usize::try_from(values.get(&KEEP)).unwrap_or(usize::MAX);
    let percent = values.get(&MAX_DISK_PERCENT);
    if keep == 0 || percent > 100 {
        return Err(Failure::bad_args(
            "--keep must be at least 1, and --max-disk-percent at most 100",
        ));
    }
    let target = Target { dir, usual: elsewhere.map(|_| named), keep, percent };
    if !values.get(&SERVICE) {
        return save(&target, Kind::Counted, values, environment).await;
    }
    let save_one = async |kind| save(&target, kind, &mut values.clone(), environment).await;
    TrustFiles::of(environment).save_until_current(&target.dir, save_one).await
}

/// Where the backups go, and how many stay.
struct Target<'a> {
    dir: PathBuf,
    /// The service's default directory, if `BACKUP_DIR` is set.
    usual: Option<&'a Path>,
    keep: usize,
    percent: u64,
}

async fn save(
    target: &Target<'_>,
    kind: Kind,
    values: &mut Values,
    environment: &Environment,
) -> Result<(), Failure> {
    let dir = &target.dir;
    let chosen = recipients(values)?;
    let mut session = Session::open_without_timeout(values, environment).await?;
    if let [first, _, ..] = session.endpoints() {
        session.client = session.log_in_at(first).await?;
    }
    let limit = values.get(&COMMAND_TIMEOUT);
    // This also fails for a member that is down, for which the download would wait.
    let at_rest = at_rest(&session, limit).await?;
    let must_encrypt = at_rest != AtRest::Plaintext && !values.get(&PLAINTEXT);
    let recipients = if must_encrypt && chosen.is_empty() { of_member(&at_rest)? } else { chosen };
    let path = dir.join(file_name(Time::now(), !recipients.is_empty()));
    let mut backups =
        Backups::beside(&path, kind, target).map_err(|error| unusable(dir, &error))?;
    let mut admit =
        |remaining| {
            backups.admit(remaining).map_err(|why| format!(
            "no backup was saved in {}: {why}. Free some space, or choose another directory or \
             --max-disk-percent; for etcd-backup.timer set BACKUP_DIR or BACKUP_MAX_DISK_PERCENT \
             in {SETTINGS}",
            dir.display()
        ))
        };
    save_until_signal(&session, &path, &recipients, &mut admit).await.map_err(advise_login)?;
    show(format!("Snapshot saved at {}\n", path.display()).as_bytes())?;
    if let Some(usual) = target.usual {
        note_directory(usual, dir);
    }
    record(&session, &path, limit).await;
    backups.finish(&path).map_err(|error| unusable(dir, &error))?;
    if must_encrypt {
        for (earlier, _) in &backups.old {
            encrypt_in_place(earlier, &recipients)?;
        }
    }
    Ok(())
}

fn of_member(at_rest: &AtRest) -> Result<Recipients, Failure> {
    let recipients = match at_rest {
        AtRest::Encrypted(key) => Recipients::of_member(key),
        _ => Err("it has no key for backups, and its log says why".to_owned()),
    };
    recipients.map_err(|why| {
        let text = format!(
            "nothing was saved, because the member encrypts its data at rest, but {why}. Otherwise \
             pass --encrypt-to or --plaintext; for etcd-backup.timer set BACKUP_ENCRYPT_TO or \
             BACKUP_PLAINTEXT=true in {SETTINGS}"
        );
        Failure::new(ExitKind::Error, text)
    })
}

fn file_name(time: Time, is_encrypted: bool) -> String {
    let time = time.to_string();
    let seconds = time.split('.').next().unwrap_or_default();
    format!("etcd-{seconds}Z.db{}", if is_encrypted { ".age" } else { "" })
}

fn unusable(dir: &Path, error: &io::Error) -> Failure {
    Failure::new(
        ExitKind::Error,
        format!("cannot keep backups in {}: {}", dir.display(), io_error(error)),
    )
}

fn advise_login(mut failure: Failure) -> Failure {
    if let Some(text) = failure.message.as_mut().filter(|text| text.contains("auth: ")) {
        *text += &format!(
            "; the user needs the role etcd:snapshot; for etcd-backup.timer, set the \
             credentials in {SETTINGS}"
        );
    }
    failure
}

async fn limited<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_| Err(Status::deadline_exceeded("context deadline exceeded"));
    timeout(limit, call).await.unwrap_or_else(late)
}

async fn at_rest(session: &Session, limit: Duration) -> Result<AtRest, Failure> {
    let call = limited(limit, at_rest::encryption(&session.client));
    let response = session.request(async { call.await.map(Response::new) }).await?;
    Ok(AtRest::of(&response))
}

/// A failure is only a warning: a backup is worth all the more when the quorum is lost.
async fn record(session: &Session, path: &Path, limit: Duration) {
    let system = rustix::system::uname();
    let location = format!("{}:{}", system.nodename().to_string_lossy(), path.display());
    let mut members = session.client.members();
    let why = match limited(limit, members.record_backup(RecordBackupRequest { location })).await {
        Ok(response) => {
            let error = response.get_ref().trust_error.as_str();
            if !error.is_empty() {
                log("warn", &[("msg", WITHOUT_TRUST), ("error", error)]);
            }
            return;
        }
        Err(status) if status.code() == Code::Unimplemented => {
            "this server does not support recording backups".to_owned()
        }
        Err(status) => describe(&status),
    };
    log(
        "warn",
        &[("msg", "the backup is saved, but not recorded in the cluster"), ("error", &why)],
    );
}

/// A directory of backups while one is added.
struct Backups {
    dir: Resolved,
    /// The kind of the new one.
    kind: Kind,
    /// Those that count, with their sizes, newest first.
    old: Vec<(PathBuf, u64)>,
    /// The additional ones, which the new one replaces.
    superseded: Vec<PathBuf>,
    additional: Additional,
    /// How many of them stay in the end.
    kept: usize,
    percent: u64,
    /// The size of the new file, once it is known.
    size: Option<u64>,
    /// The bytes that remained at the last check of the disk.
    checked_at: u64,
}

impl Backups {
    fn beside(new: &Path, kind: Kind, target: &Target<'_>) -> io::Result<Self> {
        let Target { keep, percent, .. } = *target;
        let dir = create(files::pinned(files::parent(new)))?;
        let additional = Additional::read(dir.path());
        let now = new.file_name().and_then(|name| timestamp(name.to_str()?));
        // With a date in the future either clock may be wrong, so the file is not counted or removed.
        let is_backup = |name: &str| timestamp(name).is_some_and(|time| Some(time) <= now);
        let mut old = Vec::new();
        for entry in fs::read_dir(dir.path())? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if is_backup(&name) && !new.ends_with(&name) {
                old.push((entry.path(), entry.metadata()?.len()));
            } else if percent > 0 && name.strip_suffix(".part").is_some_and(is_backup) {
                remove_abandoned(entry.path());
            }
        }
        old.sort_by(|one, other| other.cmp(one));
        let superseded = old.extract_if(.., |(path, _)| additional.has(path));
        let superseded = superseded.map(|(path, _)| path).collect();
        let kept = match kind {
            Kind::Counted => keep - 1,
            Kind::Additional => {
                additional.announce(new)?;
                old.len()
            }
        };
        Ok(Self {
            dir,
            kind,
            old,
            superseded,
            additional,
            kept,
            percent,
            size: None,
            checked_at: 0,
        })
    }

    /// Removes the backups that the `new` one has made unnecessary.
    fn finish(&mut self, new: &Path) -> io::Result<()> {
        self.superseded.iter().try_for_each(fs::remove_file)?;
        self.additional.keep_only((self.kind == Kind::Additional).then_some(new))?;
        self.remove_after(self.kept)
    }

    /// Makes room before the first chunk, and fails later if that room is gone.
    fn admit(&mut self, remaining: u64) -> Result<(), String> {
        if self.percent == 0
            || (self.size.is_some() && self.checked_at.abs_diff(remaining) < CHECK_BYTES)
        {
            return Ok(());
        }
        self.checked_at = remaining;
        let disk = statvfs(self.dir.path()).map_err(|error| format!("statvfs: {error}"))?;
        let disk = Disk::of_blocks(disk.f_bavail, disk.f_blocks, disk.f_frsize);
        if let Some(size) = self.size {
            let has_room = disk.free >= disk.reserve(size);
            return has_room
                .then_some(())
                .ok_or_else(|| "the disk filled up during the backup".to_owned());
        }
        let size = *self
            .size
            .insert(remaining.saturating_add(remaining / OVERHEAD_DIVISOR + HEADER_BYTES));
        if self.kind == Kind::Additional {
            // A revocation may follow an attack, so no earlier backup is removed to make room.
            return plan(&[], size, disk, self.percent).map(drop);
        }
        let sizes: Vec<u64> = self.old.iter().map(|(_, size)| *size).collect();
        let kept = if self.superseded.is_empty() {
            plan(&sizes, size, disk, self.percent)?
        } else {
            plan_after_additional(&sizes, size, disk, self.percent)?
        };
        if kept.after < self.kept.min(sizes.len()) {
            self.kept = kept.after;
            let count = (kept.after + 1).to_string();
            log(
                "warn",
                &[
                    ("msg", "fewer backups are kept than requested: low disk space"),
                    ("kept", &count),
                ],
            );
        }
        self.remove_after(kept.during)
            .map_err(|error| format!("cannot remove an old backup: {error}"))
    }

    fn remove_after(&mut self, count: usize) -> io::Result<()> {
        let surplus = self.old.drain(count.min(self.old.len())..);
        surplus.rev().try_for_each(|(path, _)| fs::remove_file(path))
    }
}

/// Opens a directory, and makes what is missing of its absolute path.
fn create(dir: &Path) -> io::Result<Resolved> {
    if let Some(parent) = dir.parent().filter(|_| !dir.exists()) {
        let parent = create(parent)?;
        match DirBuilder::new().mode(0o700).create(parent.entry(dir)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            // Some network file systems refuse this, and do not need it.
            _ => drop(files::sync_dir(parent.path())),
        }
    }
    Resolved::new(dir)
}
