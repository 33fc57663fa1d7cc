//! The memory limit of the process: the [`Shares`] of its caches, and the [`Room`] for its clients.
//!
//! The shares are fixed at their first use. The room follows a cgroup's limit when that changes.

mod shares;
mod system;

use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::telemetry::metrics::Registry;
use crate::types::byte_size::{exact_byte_size, parse_byte_size};
use shares::MIN_LIMIT;
pub use shares::{Role, Shares};

/// The time after which the limit of a cgroup is read again.
const LIMIT_AGE: Duration = Duration::from_secs(1);
/// The most that clients can count on while other programs fill the machine.
const MAX_SHARED_FLOOR: u64 = 256 << 20;

static SIZING: OnceLock<Sizing> = OnceLock::new();

struct Sizing {
    setting: Option<u64>,
    first: Limit,
    shares: Shares,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub bytes: u64,
    pub source: Source,
}

impl Limit {
    /// The kernel enforces a cgroup's limit, so a setting can only lower it.
    fn of(setting: Option<u64>, system: Self) -> Self {
        match setting {
            Some(bytes) if system.source != Source::Cgroup || bytes <= system.bytes => {
                Self { bytes, source: Source::Setting }
            }
            _ => system,
        }
    }

    fn read(setting: Option<u64>) -> Self {
        Self::of(setting, system::limit(Path::new("/")))
    }

    /// The limit of a member on this machine whose cgroup has `cgroup` bytes.
    pub fn of_member(setting: Option<u64>, cgroup: Option<u64>) -> Self {
        Self::of(setting, system::within_machine(Path::new("/"), cgroup))
    }

    /// Says which limit is in the way, for an error that advises more memory.
    pub fn how_to_raise(self) -> String {
        let size = exact_byte_size(self.bytes);
        match self.source {
            Source::Setting => format!("raise --memory-limit, which is {size}"),
            Source::Cgroup => format!(
                "raise the memory limit of the server's container or service, which is {size} (and \
                 --memory-limit, if that is set)"
            ),
            Source::Machine => "add memory to the server's machine (see --memory-limit)".to_owned(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Setting,
    Cgroup,
    Machine,
}

impl Source {
    const fn name(self) -> &'static str {
        match self {
            Self::Setting => "setting",
            Self::Cgroup => "cgroup",
            Self::Machine => "machine",
        }
    }
}

/// Parses the value of `--memory-limit`. Nothing and zero leave the limit to the system.
pub fn parse_setting(text: &str) -> Result<Option<u64>, String> {
    match parse_byte_size(text) {
        Some(bytes) => Ok((bytes > 0).then_some(bytes)),
        None if text.is_empty() => Ok(None),
        None => Err(format!("--memory-limit: {text:?} is not a size; write it like 512MiB or 2GB")),
    }
}

fn sizing(setting: Option<u64>, role: Role) -> &'static Sizing {
    SIZING.get_or_init(|| {
        let first = Limit::read(setting);
        Sizing { setting, first, shares: Shares::of_role(first.bytes, role) }
    })
}

/// The present limit, which is read again once in a while.
fn limit() -> Limit {
    static LATEST: Mutex<Option<(Instant, Limit)>> = Mutex::new(None);
    let Sizing { setting, first, .. } = *sizing(None, Role::Member);
    let mut latest = LATEST.lock();
    let (read, limit) = latest.get_or_insert_with(|| (Instant::now(), first));
    if read.elapsed() >= LIMIT_AGE {
        *read = Instant::now();
        let before = std::mem::replace(limit, Limit::read(setting));
        if before != *limit {
            let source = limit.source.name();
            tracing::info!("memory-limit" = limit.bytes, source, "the memory limit has changed");
        }
    }
    *limit
}

pub fn shares() -> &'static Shares {
    &sizing(None, Role::Member).shares
}

/// [`Limit::how_to_raise`] for this process.
pub fn how_to_raise() -> String {
    limit().how_to_raise()
}

/// The lowest limit of the cgroups of a process, by default of this one.
pub fn cgroup_limit(process: Option<u32>) -> Option<u64> {
    let process = process.map_or_else(|| "self".to_owned(), |id| id.to_string());
    system::cgroup_bytes(Path::new("/"), &process)
}

pub fn peak_usage() -> Option<u64> {
    system::peak_bytes(Path::new("/"))
}

/// What the process leaves of its limit at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    /// The bounds of the pool. The lower one lets a member serve whose index is too large.
    min: u64,
    max: u64,
    /// Negative if the process has grown into the margin.
    free: i64,
}

impl Room {
    /// A machine's memory is shared with other programs, whose use may be hidden from this process.
    fn new(limit: Limit, free: i64, sees_machine: bool) -> Self {
        let bytes = limit.bytes.max(MIN_LIMIT);
        let is_shared = limit.source == Source::Machine;
        let min = if is_shared { (bytes / 8).min(MAX_SHARED_FLOOR) } else { bytes / 8 };
        let max = if is_shared && !sees_machine { bytes / 3 } else { usable(bytes) };
        Self { min, max, free }
    }

    /// The size of the pool for clients, if `held` bytes of the process's memory are theirs.
    pub fn pool(self, held: usize) -> usize {
        let bytes = (held as u64).saturating_add_signed(self.free);
        bytes.clamp(self.min, self.max) as usize
    }

    pub fn is_exceeded(self) -> bool {
        self.free < 0
    }
}

/// The limit less a margin for the program's code, the kernel, and what the storage and the caches
/// may add while clients hold the rest.
fn usable(limit: u64) -> u64 {
    let limit = limit.max(MIN_LIMIT);
    limit - limit / 8 - (16 << 20)
}

/// Measures the room, with a few system calls. `None` if the memory of the process is unknown, or
/// is not what the limit is about.
pub fn room() -> Option<Room> {
    let limit = limit();
    if shares().role == Role::Embedded && sizing(None, Role::Member).setting.is_some() {
        return None;
    }
    let available = system::available_bytes(Path::new("/"));
    let free = system::free_bytes(Path::new("/"), usable(limit.bytes), available)?;
    Some(Room::new(limit, free, available.is_some()))
}

/// mimalloc skips a purge while another thread purges. The caller would then measure free memory as used.
static PURGING: Mutex<()> = Mutex::new(());

/// Returns to the kernel what the allocator would keep for a second. That takes milliseconds.
pub fn purge() {
    let _alone = PURGING.lock();
    mimalloc::collect(true);
}

/// Like [`purge`], for only the memory that the allocator has kept for long enough.
pub fn purge_expired() {
    let _alone = PURGING.lock();
    mimalloc::collect(false);
}

/// Fixes the limit and logs it. A server calls this before anything uses [`shares()`].
pub fn configure(setting: Option<u64>, role: Role) {
    let Sizing { setting: first_setting, first: limit, shares } = sizing(setting, role);
    let mebibytes = |(name, bytes): (&str, u64)| format!("{name}={}MiB", bytes >> 20);
    let listed: Vec<String> = shares.list().into_iter().map(mebibytes).collect();
    tracing::info!(
        "memory-limit" = limit.bytes,
        source = limit.source.name(),
        shares = listed.join(" "),
        "derived the cache and buffer sizes from the memory limit"
    );
    let of_limit = || warning(*first_setting, system::limit(Path::new("/")));
    if let Some(warning) = ignored_warning(setting, *first_setting, *limit).or_else(of_limit) {
        tracing::warn!("{warning}");
    }
}

/// The warning for a `setting` that comes after the `first` one of the process.
fn ignored_warning(setting: Option<u64>, first: Option<u64>, used: Limit) -> Option<String> {
    (setting.is_some() && setting != first).then(|| {
        format!(
            "--memory-limit changes nothing: all members in this process share one limit, which \
             is already {}; set the limit on the first member that the process starts",
            exact_byte_size(used.bytes)
        )
    })
}

/// The warning that [`configure`] would log here for this value of `--memory-limit`.
pub fn setting_warning(bytes: u64) -> Option<String> {
    warning(Some(bytes), system::limit(Path::new("/")))
}

fn warning(setting: Option<u64>, system: Limit) -> Option<String> {
    let wanted = setting.unwrap_or(system.bytes);
    let size = exact_byte_size(wanted);
    let available = exact_byte_size(system.bytes);
    if wanted < MIN_LIMIT {
        let unit = if wanted < 1 << 20 { ", and write it with a unit, as in 2GiB" } else { "" };
        Some(format!(
            "the memory limit is {size}, but caches and buffers are sized for at least {}, so \
             load can exceed the limit; raise the limit{unit}",
            exact_byte_size(MIN_LIMIT)
        ))
    } else if wanted <= system.bytes {
        None
    } else if system.source == Source::Cgroup {
        Some(format!(
            "--memory-limit is {size}, but the cgroup has only {available}, which applies instead; \
             raise the cgroup's limit, or remove the setting"
        ))
    } else {
        Some(format!(
            "--memory-limit is {size}, but the machine has only {available}, so the kernel may \
             kill this process under load; lower or remove the setting"
        ))
    }
}

pub fn register_metrics(registry: &Registry) {
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let help = "The memory limit from which the sizes of caches and buffers are derived.";
    registry.refreshed_gauge_vec("etcd_rs_memory_limit_bytes", help, &["source"], move |gauge| {
        let Limit { bytes, source } = limit();
        gauge.with_label_values(&[source.name()]).set(signed(bytes));
    });
    let help = "The maximum memory of each cache and buffer pool.";
    registry.refreshed_gauge_vec("etcd_rs_memory_share_bytes", help, &["share"], move |gauge| {
        // These four have the pool for clients in common.
        let pool = usable(limit().bytes);
        let of_clients = ["requests", "responses", "streams", "accounts"].map(|name| (name, pool));
        // A member's block cache has only some kilobytes, but dashboards may ask for its size.
        let unused = (shares().role != Role::Proxy).then_some(("block_cache", 0));
        for (name, bytes) in of_clients.into_iter().chain(shares().list()).chain(unused) {
            gauge.with_label_values(&[name]).set(signed(bytes));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_is_a_size_or_nothing() {
        assert_eq!(parse_setting("512Mi"), Ok(Some(512 << 20)));
        assert_eq!([parse_setting(""), parse_setting("0")], [Ok(None), Ok(None)]);
        assert!(parse_setting("50%").unwrap_err().contains("is not a size"));
    }

    #[test]
    fn the_pool_is_what_clients_hold_and_what_is_free_within_bounds() {
        let pool = |free: i64, held: usize| {
            let limit = Limit { bytes: 512 << 20, source: Source::Cgroup };
            Room::new(limit, free << 20, false).pool(held << 20) >> 20
        };
        assert_eq!([pool(300, 100), pool(-20, 100)], [400, 80]);
        assert_eq!([pool(-20, 0), pool(400, 400)], [64, 432]);
    }

    #[test]
    fn the_pool_leaves_room_for_the_other_programs_of_a_machine() {
        let machine = Limit { bytes: 48 << 30, source: Source::Machine };
        let pool = |free: i64, is_seen| Room::new(machine, free << 20, is_seen).pool(0) >> 20;
        assert_eq!([pool(10, true), pool(30_000, true)], [256, 30_000]);
        assert_eq!(pool(30_000, false), 16 << 10);
    }

    #[test]
    fn a_limit_that_cannot_hold_gets_a_warning() {
        let cgroup = Limit { bytes: 1 << 30, source: Source::Cgroup };
        let given = |bytes| warning(Some(bytes), cgroup);
        assert_eq!([warning(None, cgroup), given(1 << 30)], [None, None]);
        assert!(given(2 << 30).unwrap().contains("the cgroup has only 1 GiB"));
        assert!(given(64 << 20).unwrap().contains("at least 128 MiB"));
        assert!(given(512).unwrap().contains("at least 128 MiB"));
        assert!(given(2048).unwrap().contains("with a unit"));
        let later = |first| ignored_warning(Some(512 << 20), first, cgroup);
        assert!(later(None).unwrap().contains("changes nothing"));
        assert_eq!(later(Some(512 << 20)), None);
    }

    #[test]
    fn a_setting_cannot_exceed_the_limit_of_a_cgroup() {
        let cgroup = Limit { bytes: 1 << 30, source: Source::Cgroup };
        let lower = Limit { bytes: 1 << 29, source: Source::Setting };
        assert_eq!([1 << 29, 1 << 31].map(|it| Limit::of(Some(it), cgroup)), [lower, cgroup]);
    }
}
