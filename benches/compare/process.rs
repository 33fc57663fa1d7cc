//! CPU time, memory and disk writes of a process, from `/proc`.

use std::collections::BTreeMap;
use std::iter::Sum;
use std::ops::Add;
use std::time::Duration;

use crate::Error;

/// Clock ticks per second in `/proc`; fixed by the kernel's interface on Linux.
const TICKS_PER_SECOND: f64 = 100.0;
/// Positions in `/proc/PID/stat`, counted after the command name (field 2): utime and stime are
/// fields 14 and 15, cutime and cstime 16 and 17. See proc(5).
const OWN: usize = 11;
const CHILDREN: usize = 13;

/// What a process, or several, have used up to a moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// User and system time, to 10 ms.
    pub(crate) cpu: Duration,
    /// Resident bytes now; pages of mapped files are among them.
    pub(crate) resident: u64,
    /// Resident bytes that belong to no file.
    pub(crate) anonymous: u64,
    /// Peak resident bytes (`VmHWM`).
    pub(crate) peak: u64,
    /// Bytes that it has caused to be written to a disk, in whole pages. The file system's own journal
    /// is not among them.
    pub(crate) written: u64,
}

impl Usage {
    /// Reads `/proc/<process>`; `process` is a PID or `self`.
    pub(crate) fn of(process: &str) -> Result<Self, Error> {
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
        let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
        let io = std::fs::read_to_string(format!("/proc/{process}/io"))?;
        Self::parse(&stat, &status, &io)
            .ok_or_else(|| format!("cannot read /proc/{process}").into())
    }

    /// User and system time of the processes that this one has waited for.
    pub(crate) fn of_children() -> Result<Duration, Error> {
        let stat = std::fs::read_to_string("/proc/self/stat")?;
        ticks(&stat, CHILDREN).ok_or_else(|| "cannot read /proc/self/stat".into())
    }

    fn parse(stat: &str, status: &str, io: &str) -> Option<Self> {
        let bytes = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name))?;
            Some(value.trim().trim_end_matches(" kB").parse::<u64>().ok()? * 1024)
        };
        Some(Self {
            cpu: ticks(stat, OWN)?,
            resident: bytes("VmRSS:")?,
            anonymous: bytes("RssAnon:")?,
            peak: bytes("VmHWM:")?,
            // This counts whole pages, and not the file system's journal. After a reboot or a heavy
            // load, Linux may count over 30 KB for a small append, although it writes less.
            written: io
                .lines()
                .find_map(|line| line.strip_prefix("write_bytes: "))?
                .parse()
                .ok()?,
        })
    }
}

pub(crate) struct Thread {
    pub(crate) name: String,
    pub(crate) cpu: Duration,
    /// How often it was given a core.
    pub(crate) runs: u64,
}

/// The living threads of a process, by their IDs.
pub(crate) fn threads(process: u32) -> Result<BTreeMap<u32, Thread>, Error> {
    let mut threads = BTreeMap::new();
    for entry in std::fs::read_dir(format!("/proc/{process}/task"))? {
        let entry = entry?;
        let read = |file| std::fs::read_to_string(entry.path().join(file));
        // A thread may have ended since the directory was listed.
        let (Ok(name), Ok(times)) = (read("comm"), read("schedstat")) else { continue };
        let cpu = Duration::from_nanos(times.split(' ').next().unwrap_or_default().parse()?);
        let runs = times.split_whitespace().nth(2).unwrap_or_default().parse()?;
        let id = entry.file_name().to_string_lossy().parse()?;
        threads.insert(id, Thread { name: name.trim().to_owned(), cpu, runs });
    }
    if threads.is_empty() {
        return Err(format!("/proc/{process}/task has no schedstat").into());
    }
    Ok(threads)
}

/// Time in user and kernel mode, which are two neighbouring fields.
fn ticks(stat: &str, first: usize) -> Option<Duration> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(first);
    let ticks = fields.next()?.parse::<f64>().ok()? + fields.next()?.parse::<f64>().ok()?;
    Some(Duration::from_secs_f64(ticks / TICKS_PER_SECOND))
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            resident: self.resident + other.resident,
            anonymous: self.anonymous + other.anonymous,
            peak: self.peak + other.peak,
            written: self.written + other.written,
        }
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}
