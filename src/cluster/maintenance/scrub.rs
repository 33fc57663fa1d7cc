//! Reads the whole store slowly, so that damage is found before the good copies are needed. Damage
//! that is no longer found is forgotten, as after a disk that has returned wrong data for a while.
//! The storage engine's journals are left out: they are verified only at startup.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

use etcd_base::tasks::{Stage, Stop, Supervisor};
use etcd_base::telemetry::metrics::{IntCounter, Registry};
use etcd_state::Reader;
use etcd_storage::damage::DamageRecord;
use etcd_storage::wal::{Wal, WalError};
use etcd_storage::{StorageError, datadir};

const BYTES_PER_SECOND: f64 = (8 << 20) as f64;
const LOG_BYTES_PER_READ: u64 = 1 << 20;
/// The first scrub is no later than this, so that a member that restarts daily has one too.
const FIRST_SCRUB: Duration = Duration::from_secs(3600);
/// The pause between the scrubs of a store that is damaged.
const RECHECK: Duration = Duration::from_secs(10);
/// A manifest is damaged if it fails alike this often, with this pause.
const MANIFEST_ATTEMPTS: usize = 3;
const MANIFEST_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct Scrubber {
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
    pub reader: Reader,
    pub wal: Wal,
    /// Zero for no scrubs of a store that is not known to be damaged.
    pub interval: Duration,
}

#[derive(Debug, thiserror::Error)]
enum ScrubError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error("the member is stopping")]
    Stopped,
}

impl ScrubError {
    fn is_damage(&self) -> bool {
        match self {
            Self::Storage(error) => error.is_damage(),
            Self::Wal(error) => error.is_damage(),
            Self::Stopped => false,
        }
    }
}

impl Scrubber {
    /// If an earlier process has found damage, returns only once that is confirmed or gone.
    pub async fn start(self, supervisor: &Supervisor, registry: &Registry) {
        let help = "Full background checks of the store that found no damage.";
        let passed = registry.counter("etcd_rs_scrubs_total", help);
        let stop = supervisor.stop_token(Stage::Maintenance);
        if self.reader.damage().is_recorded() {
            tracing::warn!("damage was found in this store earlier; checking the whole store now");
            self.scrub(false, &stop, &passed).await;
        }
        supervisor.spawn("scrub", Stage::Maintenance, async move {
            let mut due = self.interval.min(FIRST_SCRUB);
            let mut last = Instant::now();
            let damage = self.reader.damage();
            let poll = if self.interval.is_zero() { RECHECK } else { self.interval.min(RECHECK) };
            while !stop.sleep(poll).await {
                if !due.is_zero() && last.elapsed() >= due || damage.is_recorded() {
                    last = Instant::now();
                    due = self.interval;
                    self.scrub(true, &stop, &passed).await;
                }
            }
        });
    }

    async fn scrub(&self, is_slow: bool, stop: &Stop, passed: &IntCounter) {
        let own = self.clone();
        let stop = stop.clone();
        let scrub = move || {
            let damage = own.reader.damage();
            let was_damaged = damage.is_recorded();
            let result = own.verify(&mut |bytes| {
                if is_slow {
                    thread::park_timeout(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
                }
                !stop.is_stopped()
            });
            !stop.is_stopped() && conclude(&result, &damage, was_damaged)
        };
        if tokio::task::spawn_blocking(scrub).await.unwrap_or(false) {
            passed.inc();
        }
    }

    fn verify(&self, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<(), ScrubError> {
        datadir::verify_small_files(&self.data_dir, self.wal_dir.as_deref())?;
        self.verify_manifests()?;
        for table in self.reader.engine().tables()? {
            let verified = table.verify(goes_on);
            if !goes_on(0) {
                return Err(ScrubError::Stopped);
            }
            if verified.is_err() && self.reader.engine().tables()?.contains(&table) {
                verified?;
            }
        }
        self.verify_log(goes_on)
    }

    fn verify_manifests(&self) -> Result<(), StorageError> {
        let Err(first) = self.reader.engine().verify_manifests() else { return Ok(()) };
        let fails_alike = |_| {
            thread::park_timeout(MANIFEST_PAUSE);
            let again = self.reader.engine().verify_manifests();
            again.is_err_and(|error| error.to_string() == first.to_string())
        };
        if (1..MANIFEST_ATTEMPTS).all(fails_alike) { Err(first) } else { Ok(()) }
    }

    fn verify_log(&self, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<(), ScrubError> {
        let end = self.wal.positions().last.map_or(0, |last| last.index + 1);
        let mut next = 0;
        loop {
            next = next.max(self.wal.positions().first);
            if next >= end {
                return Ok(());
            }
            let frames = match self.wal.read_some(next..end, LOG_BYTES_PER_READ) {
                // Those entries were purged meanwhile.
                Err(_) if self.wal.positions().first > next => continue,
                read => read?,
            };
            let Some(last) = frames.last() else { return Ok(()) };
            next = last.index + 1;
            if !goes_on(frames.iter().map(|frame| frame.payload.len() as u64).sum()) {
                return Err(ScrubError::Stopped);
            }
        }
    }
}

/// Returns whether the store is sound. Damage that a read has met during the scrub stays, because
/// the scrub may have passed that file before.
fn conclude(result: &Result<(), ScrubError>, damage: &DamageRecord, was_damaged: bool) -> bool {
    match result {
        Ok(()) if was_damaged => {
            damage.clear();
            tracing::info!("checked the whole store, and the damage is gone");
        }
        Ok(()) => tracing::debug!("checked the whole store, and no damage was found"),
        Err(error) if error.is_damage() => damage.report(error),
        Err(error) => tracing::warn!(%error, "failed to check the whole store"),
    }
    result.is_ok()
}
