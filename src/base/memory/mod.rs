//! The memory limit of the process, from which all caches and budgets take their [`Shares`].
//!
//! The limit is fixed at its first use, so that a budget never changes while it is held.

mod shares;
mod system;

use std::path::Path;
use std::sync::OnceLock;

use crate::telemetry::metrics::Registry;
use crate::types::byte_size::{exact_byte_size, parse_byte_size};
use shares::MIN_LIMIT;
pub use shares::{ClientShares, Role, Shares};

static SIZING: OnceLock<(Limit, Shares)> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub bytes: u64,
    pub source: Source,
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

fn sizing(setting: Option<u64>, role: Role) -> &'static (Limit, Shares) {
    SIZING.get_or_init(|| {
        let limit = match setting {
            Some(bytes) => Limit { bytes, source: Source::Setting },
            None => system::limit(Path::new("/")),
        };
        (limit, Shares::of_role(limit.bytes, role))
    })
}

pub fn limit() -> Limit {
    sizing(None, Role::Member).0
}

pub fn shares() -> &'static Shares {
    &sizing(None, Role::Member).1
}

/// The bytes that the process could allocate now. It takes milliseconds to find out.
pub fn free_bytes() -> u64 {
    // The allocator would otherwise keep what the last large response has freed for a second.
    mimalloc::collect(true);
    system::free_bytes(Path::new("/"), limit().bytes)
}

/// Fixes the limit and logs it. A server calls this before anything uses [`shares()`].
pub fn configure(setting: Option<u64>, role: Role) {
    let (limit, shares) = sizing(setting, role);
    let mebibytes = |(name, bytes): (&str, u64)| format!("{name}={}MiB", bytes >> 20);
    let listed: Vec<String> = shares.list().into_iter().map(mebibytes).collect();
    tracing::info!(
        "memory-limit" = limit.bytes,
        source = limit.source.name(),
        shares = listed.join(" "),
        "derived the cache and buffer sizes from the memory limit"
    );
    if let Some(warning) = warning(setting, *limit, system::limit(Path::new("/"))) {
        tracing::warn!("{warning}");
    }
}

/// The warning that [`configure`] would log here for this value of `--memory-limit`.
pub fn setting_warning(bytes: u64) -> Option<String> {
    warning(Some(bytes), Limit { bytes, source: Source::Setting }, system::limit(Path::new("/")))
}

fn warning(setting: Option<u64>, used: Limit, available: Limit) -> Option<String> {
    let size = exact_byte_size(used.bytes);
    if setting.is_some_and(|bytes| bytes != used.bytes) {
        Some(format!(
            "--memory-limit changes nothing: all members in this process share one limit, which \
             is already {size}; set the limit on the first member that the process starts"
        ))
    } else if used.bytes < MIN_LIMIT {
        Some(format!(
            "the memory limit is {size}, but caches and buffers are sized for at least {}, so \
             load can exceed the limit; raise the limit",
            exact_byte_size(MIN_LIMIT)
        ))
    } else if used.source == Source::Setting && used.bytes > available.bytes {
        Some(format!(
            "--memory-limit is {size}, but the {} has only {}, so the kernel may kill this process \
             under load; lower or remove the setting",
            available.source.name(),
            exact_byte_size(available.bytes)
        ))
    } else {
        None
    }
}

pub fn register_metrics(registry: &Registry) {
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let help = "The memory limit from which the sizes of caches and buffers are derived.";
    let gauge = registry.gauge_vec("etcd_rs_memory_limit_bytes", help, &["source"]);
    gauge.with_label_values(&[limit().source.name()]).set(signed(limit().bytes));
    let help = "The maximum memory of each cache and buffer pool.";
    let gauge = registry.gauge_vec("etcd_rs_memory_share_bytes", help, &["share"]);
    for (name, bytes) in shares().list() {
        gauge.with_label_values(&[name]).set(signed(bytes));
    }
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
    fn a_limit_that_cannot_hold_gets_a_warning() {
        let cgroup = Limit { bytes: 1 << 30, source: Source::Cgroup };
        let given = |bytes| warning(Some(bytes), Limit { bytes, source: Source::Setting }, cgroup);
        assert_eq!([warning(None, cgroup, cgroup), given(1 << 30)], [None, None]);
        assert!(given(2 << 30).unwrap().contains("the cgroup has only 1 GiB"));
        assert!(given(512).unwrap().contains("at least 128 MiB"));
        assert!(warning(Some(512 << 20), cgroup, cgroup).unwrap().contains("changes nothing"));
    }
}
