//! Settings of compaction and of the corruption checks.

use std::time::Duration;

use crate::schema::settings;
use crate::value::{AlphaGate, Bool, Int, Text, Time, duration};
use etcd_base::types::go_formats::syntax as go_syntax;

/// How much history automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Automatic compaction keeps the revisions of this period; zero disables it.
    Periodic(Duration),
    /// Automatic compaction keeps this many revisions; zero or less disables it.
    Revision(i64),
}

impl Default for Retention {
    fn default() -> Self {
        Self::Periodic(Duration::ZERO)
    }
}

impl Retention {
    /// Whether automatic compaction is enabled.
    pub const fn is_on(self) -> bool {
        match self {
            Self::Periodic(time) => !time.is_zero(),
            Self::Revision(count) => count > 0,
        }
    }
}

settings! {
    pub(crate) struct RetentionFlags in Other {
        /// How --auto-compaction-retention is measured: periodic (by time) or revision (by number
        /// of revisions).
        mode: String = Text("auto-compaction-mode", "periodic");
        /// How much history automatic compaction keeps: a duration such as 30m or a number of hours
        /// in periodic mode, or a number of revisions in revision mode. 0 keeps all history, so the
        /// data grows with every write.
        retention: String = Text("auto-compaction-retention", "0");
    }
}

impl RetentionFlags {
    /// An integer counts hours or revisions, anything else is a duration. As in etcd, a duration
    /// in revision mode counts its nanoseconds.
    pub(super) fn parse(&self) -> Result<Retention, String> {
        let text = if self.retention.is_empty() { "0" } else { &self.retention };
        let number = text.parse::<i64>().ok().filter(|number| *number >= 0);
        let nanoseconds = || {
            go_syntax::duration(text)
                .and_then(|time| match time {
                    ..0 => Err(format!("{text:?} is below zero")),
                    _ => Ok(time),
                })
                .map_err(|reason| format!("error parsing CompactionRetention: {reason}"))
        };
        match (self.mode.as_str(), number) {
            // etcd accepts a retention without a compaction mode, and compacts nothing.
            ("", Some(_)) => Ok(Retention::default()),
            ("", None) => Err("undefined auto-compaction-mode".into()),
            ("periodic", Some(hours)) => {
                let seconds = hours.cast_unsigned().saturating_mul(3600);
                Ok(Retention::Periodic(Duration::from_secs(seconds)))
            }
            ("periodic", None) => Ok(Retention::Periodic(duration(nanoseconds()?))),
            ("revision", _) => Ok(Retention::Revision(number.map_or_else(nanoseconds, Ok)?)),
            (other, _) => Err(format!("unknown auto-compaction-mode {other:?}")),
        }
    }
}

settings! {
    /// Automatic compaction, and the pace of all compactions.
    pub struct AutoCompaction in Other {
        /// Compact the oldest history when the space quota is nearly full, so that old revisions
        /// never block writes, and disarm the NOSPACE alarm once space is free. A file named
        /// compact-near-quota in --pki-dir also enables this.
        pub near_quota: bool = Bool("compact-near-quota", "false") as NEAR_QUOTA;
        /// Enable --compact-near-quota by default if the store records that the cluster was
        /// bootstrapped or restored.
        pub near_quota_if_new: bool = Bool("compact-near-quota-if-new", "false").hidden();
        /// Maximum number of revisions deleted in one compaction batch. 0 means 1000; a negative
        /// value means no limit.
        pub batch_limit: usize = Int("compaction-batch-limit", "0")
            .aliases(&["experimental-compaction-batch-limit"])
            => |limit| Ok(usize::try_from(limit).unwrap_or(usize::MAX));
        /// Pause between compaction batches. Client writes take priority over compaction even
        /// without a pause.
        pub sleep_interval: Duration = Time("compaction-sleep-interval", "0s")
            .aliases(&["experimental-compaction-sleep-interval"]);
    }
    derived {
        /// `--auto-compaction-mode` and `--auto-compaction-retention` combined.
        pub retention: Retention,
    }
}

settings! {
    /// When members compare hashes of their data.
    #[derive(Copy)]
    pub struct CorruptionChecks in Other {
        /// Check for data corruption before serving clients and peers.
        pub initial: bool = AlphaGate("InitialCorruptCheck", "false")
            .aliases(&["experimental-initial-corrupt-check"]);
        /// Interval between corruption checks that read all data of all members; 0 disables the
        /// checks.
        pub everything: Duration = Time("corrupt-check-time", "0s")
            .aliases(&["experimental-corrupt-check-time"]);
        /// Detect corruption by comparing hashes between members: a hash of the applied Raft
        /// entries, and, after each compaction, a hash of the stored data.
        pub kept: bool = AlphaGate("CompactHashCheck", "false")
            .aliases(&["experimental-compact-hash-check-enabled"]);
        /// Interval between the corruption checks that the feature gate CompactHashCheck enables.
        pub kept_pause: Duration = Time("compact-hash-check-time", "1m0s")
            .aliases(&["experimental-compact-hash-check-time"]) as COMPACT_HASH_INTERVAL;
    }
}

impl CorruptionChecks {
    /// Whether a check runs while the member serves.
    pub fn is_periodic(&self) -> bool {
        self.kept || !self.everything.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_hours_revisions_or_a_duration() {
        let periodic = |seconds| Ok(Retention::Periodic(Duration::from_secs(seconds)));
        for (mode, keep, expected) in [
            ("periodic", "0", periodic(0)),
            ("periodic", "", periodic(0)),
            ("periodic", "2", periodic(7200)),
            ("periodic", "30m", periodic(1800)),
            ("revision", "1000", Ok(Retention::Revision(1000))),
            ("revision", "1us", Ok(Retention::Revision(1000))),
            ("x", "0", Err("unknown auto-compaction-mode \"x\"".into())),
            ("", "2", periodic(0)),
            ("", "2h", Err("undefined auto-compaction-mode".into())),
            // etcd panics with a nil pointer on a negative retention.
            (
                "periodic",
                "-1h",
                Err("error parsing CompactionRetention: \"-1h\" is below zero".into()),
            ),
            (
                "periodic",
                "x",
                Err("error parsing CompactionRetention: time: invalid duration \"x\"".into()),
            ),
            (
                "periodic",
                "-1",
                Err("error parsing CompactionRetention: time: missing unit in duration \"-1\""
                    .into()),
            ),
        ] {
            let flags = RetentionFlags { mode: mode.into(), retention: keep.into() };
            assert_eq!(flags.parse(), expected, "{mode} {keep}");
        }
        assert!(!Retention::Revision(0).is_on());
        assert!(Retention::Periodic(Duration::from_secs(1)).is_on());
    }
}
