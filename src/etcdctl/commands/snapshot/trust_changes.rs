//! Brings revocations and new CAs into a snapshot, after `etcd-backup-trust.path` has started the
//! backup service.
//!
//! systemd does not tell a service why it was started, and drops changes that happen while the service
//! runs. So the files decide both.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep};

use super::additional::{Additional, Kind};
use crate::session::Environment;
use crate::session::client_log::log;
use etcd_base::files::Stamp;
use etcd_base::tasks::Signals;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_command::failure::{ExitKind, Failure};
use etcd_installation::backup_timestamp;
use etcd_pki::certs::{Layout, Side};

/// Lets a burst of revocations share a snapshot, and keeps the service below systemd's limit of five
/// starts in ten seconds.
const MIN_PAUSE: Duration = Duration::from_secs(3);
/// A day, and the timer's random delay. After that, any snapshot is the daily one.
const MAX_DAILY_INTERVAL: Duration = Duration::from_hours(25);

/// The files that `etcd-backup-trust.path` watches.
pub(super) struct TrustFiles(Vec<PathBuf>);

impl TrustFiles {
    pub(super) fn of(environment: &Environment) -> Self {
        let dir = environment.get("ETCD_PKI_DIR").filter(|dir| !dir.is_empty());
        let layout = Layout::of(Path::new(dir.map_or(DEFAULT_DIR, String::as_str)));
        let of_ports =
            Side::ALL.into_iter().flat_map(|side| [layout.ca(side), layout.revocations(side)]);
        Self([layout.root()].into_iter().chain(of_ports).collect())
    }

    /// Calls `save` until the newest snapshot in `dir` has the present files.
    pub(super) async fn save_until_current(
        &self,
        dir: &Path,
        mut save: impl AsyncFnMut(Kind) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut signals = Signals::listen_to_stops().map_err(|error| {
            Failure::new(ExitKind::Error, format!("cannot listen for signals: {error}"))
        })?;
        let mut kind = self.first_kind(dir, SystemTime::now());
        let mut pause = MIN_PAUSE;
        loop {
            if kind == Kind::Additional {
                tokio::select! {
                    () = sleep(pause) => {}
                    _ = signals.next() => {
                        let text = "stopped; the newest revocations will be in the next backup";
                        log("warn", &[("msg", text)]);
                        return Ok(());
                    }
                }
            }
            let saved = Stamp::take(&self.0);
            let begun = Instant::now();
            tokio::select! {
                biased;
                outcome = save(kind) => outcome?,
                signal = signals.next() => {
                    return Err(Failure::new(ExitKind::Interrupted, signal.name()));
                }
            }
            if Stamp::take(&self.0) == saved {
                return Ok(());
            }
            kind = Kind::Additional;
            // A large store is being saved for at most half of the time.
            pause = MIN_PAUSE.max(begun.elapsed());
        }
    }

    fn first_kind(&self, dir: &Path, now: SystemTime) -> Kind {
        let additional = Additional::read(dir);
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let named = entries.filter(|entry| {
            entry.file_name().to_str().is_some_and(|name| backup_timestamp(name).is_some())
        });
        let snapshots: Vec<PathBuf> = named.map(|entry| entry.path()).collect();
        let newest_daily = last_modified(snapshots.iter().filter(|path| !additional.has(path)));
        let has_daily = newest_daily.is_some_and(|saved| now < saved + MAX_DAILY_INTERVAL);
        let has_changed = last_modified(&self.0) > last_modified(&snapshots);
        if has_daily && has_changed { Kind::Additional } else { Kind::Counted }
    }
}

fn last_modified<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> Option<SystemTime> {
    files.into_iter().filter_map(|file| fs::metadata(file).ok()?.modified().ok()).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAILY: &str = "etcd-20010101T000000Z.db";
    const LATER: &str = "etcd-20010101T010000Z.db.age";

    fn write(path: &Path, hours_ago: u64) {
        let time = SystemTime::now() - Duration::from_hours(hours_ago);
        fs::File::create(path).unwrap().set_modified(time).unwrap();
    }

    #[test]
    fn the_path_unit_watches_the_same_files() {
        let unit = include_str!("../../../../systemd/etcd-backup-trust.path");
        let watched = unit.lines().filter_map(|line| line.strip_prefix("PathChanged="));
        let watched: Vec<PathBuf> = watched.map(PathBuf::from).collect();
        assert_eq!(watched, TrustFiles::of(&Environment::default()).0);
    }

    #[test]
    fn only_a_change_between_two_daily_snapshots_makes_an_additional_one() {
        // The ages in hours of the daily snapshot, of an additional one, and of the CRL.
        for (daily, additional, crl, kind) in [
            (None, None, 0, Kind::Counted),
            (Some(5), None, 9, Kind::Counted),
            (Some(5), None, 0, Kind::Additional),
            (Some(5), Some(2), 0, Kind::Additional),
            (Some(24), Some(2), 3, Kind::Counted),
            (Some(26), Some(2), 0, Kind::Counted),
            (None, Some(2), 0, Kind::Counted),
        ] {
            let home = tempfile::tempdir().unwrap();
            let dir = home.path();
            let files = TrustFiles(vec![dir.join("client.crl")]);
            write(&files.0[0], crl);
            if let Some(age) = daily {
                write(&dir.join(DAILY), age);
            }
            if let Some(age) = additional {
                write(&dir.join(LATER), age);
                Additional::read(dir).announce(&dir.join(LATER)).unwrap();
            }
            let found = files.first_kind(dir, SystemTime::now());
            assert_eq!(found, kind, "{daily:?} {additional:?} {crl}");
        }
    }

    #[tokio::test]
    async fn a_revocation_during_a_snapshot_is_followed_by_another() {
        let home = tempfile::tempdir().unwrap();
        let files = TrustFiles(vec![home.path().join("client.crl")]);
        let mut kinds = Vec::new();
        let save = async |kind| {
            if kinds.is_empty() {
                write(&files.0[0], 0);
            }
            kinds.push(kind);
            Ok(())
        };
        files.save_until_current(home.path(), save).await.unwrap();
        assert_eq!(kinds, [Kind::Counted, Kind::Additional]);
    }
}
