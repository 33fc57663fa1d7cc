//! Describes the benchmark machine's hardware, without anything that identifies its owner.

use std::fs::{File, read_to_string};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use crate::Error;

/// Number of synced writes whose median time is reported.
const WRITES: usize = 200;
const WRITE_BYTES: usize = 4 << 10;
/// A disk has settled once no sync has taken [`STALL`] for as long as discarding takes at so many
/// bytes a second, or for [`MAX_QUIET`].
const DISCARD_SPEED: f64 = 1e9;
const STALL: Duration = Duration::from_millis(50);
const MAX_QUIET: Duration = Duration::from_secs(3);
const MAX_SETTLE: Duration = Duration::from_secs(20);

/// One line about processor, memory, kernel and disk.
pub(crate) fn describe() -> Result<String, Error> {
    let cores = std::thread::available_parallelism()?;
    let processors = read_to_string("/proc/cpuinfo")?;
    let model = field(&processors, "model name").unwrap_or("unknown processor");
    let memory = read_to_string("/proc/meminfo")?;
    let kib: f64 = field(&memory, "MemTotal").unwrap_or("0").trim_end_matches(" kB").parse()?;
    let kernel = read_to_string("/proc/sys/kernel/osrelease")?;
    let release = kernel.split('-').next().unwrap_or_default().trim();
    Ok(format!(
        "{cores} cores ({model}), {:.0} GB memory, Linux {release}, syncs of {} µs",
        kib * 1024.0 / 1e9,
        sync_time()?.as_micros()
    ))
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim_start_matches([' ', '\t', ':']))
}

/// The median time to overwrite and sync a block, as in a preallocated WAL segment.
pub(crate) fn sync_time() -> Result<Duration, Error> {
    sync_time_of(WRITES)
}

pub(crate) fn sync_time_of(writes: usize) -> Result<Duration, Error> {
    let dir = tempfile::tempdir()?;
    let file = File::create(dir.path().join("synced"))?;
    let mut times = Vec::with_capacity(writes);
    for _ in 0..writes {
        let start = Instant::now();
        file.write_all_at(&[0x55; WRITE_BYTES], 0)?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(writes / 2).copied().unwrap_or_default())
}

/// Bytes per second at which a new file of random `bytes` is written and synced.
pub(crate) fn write_speed(bytes: u64) -> Result<f64, Error> {
    let mut block = vec![0; 1 << 20];
    fastrand::Rng::with_seed(0).fill(&mut block);
    let blocks = bytes.div_ceil(block.len() as u64);
    let mut file = tempfile::tempfile()?;
    let start = Instant::now();
    for _ in 0..blocks {
        file.write_all(&block)?;
    }
    file.sync_all()?;
    let speed = blocks as f64 * block.len() as f64 / start.elapsed().as_secs_f64();
    drop(file);
    settle_disk(bytes)?;
    Ok(speed)
}

/// Waits until syncs are quick again after `deleted` bytes were removed. A disk that discards freed
/// blocks does so a moment later, and would stall the puts of the next measurement.
pub(crate) fn settle_disk(deleted: u64) -> Result<(), Error> {
    let file = tempfile::tempfile()?;
    rustix::fs::syncfs(&file)?;
    let quiet = MAX_QUIET.min(Duration::from_secs_f64(deleted as f64 / DISCARD_SPEED));
    let start = Instant::now();
    let mut stalled = start;
    while stalled.elapsed() < quiet && start.elapsed() < MAX_SETTLE {
        let before = Instant::now();
        file.write_all_at(&[0x55; WRITE_BYTES], 0)?;
        file.sync_data()?;
        if before.elapsed() > STALL {
            stalled = Instant::now();
        }
    }
    Ok(())
}

/// Space left on the disk that holds the servers' directories.
pub(crate) fn free_bytes() -> Result<u64, Error> {
    let disk = rustix::fs::statvfs(std::env::temp_dir())?;
    Ok(disk.f_bavail * disk.f_frsize)
}
