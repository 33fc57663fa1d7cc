//! Lines of the tables for which our `etcdctl` differs from etcd's on purpose. Differences that the
//! tables cannot show, because etcd's crashes, leaves something behind or never exits, are in
//! `traps/`.
//!
//! In addition, any command may print `hint: ` lines on standard error, and our help has its own
//! wording and examples.

use etcd::types::version::Level;

use super::script::Outcome;
use crate::support::reference;

pub(super) struct Difference {
    /// The release that differs.
    level: Level,
    pub(super) arguments: &'static str,
    /// Text that only etcd's `etcdctl` prints.
    pub(super) original: &'static str,
    /// Text that only our `etcdctl` prints.
    pub(super) ours: &'static str,
    pub(super) reason: &'static str,
}

/// All intended differences. The comparison fails if one of them no longer occurs.
const INTENDED: &[Difference] = &[
    Difference {
        level: Level::V3_5,
        arguments: "--user u1:pw1 endpoint status -w table --cluster --command-timeout=300ms",
        original: "user name is empty",
        ours: "Failed to get the status of endpoint",
        reason: "etcd 3.5.16 lists the members without logging in",
    },
    Difference {
        level: Level::V3_7,
        arguments: "--user u1:pw1 endpoint status -w table --cluster --command-timeout=300ms",
        original: "Error: context deadline exceeded",
        ours: "Failed to get the status of endpoint",
        reason: "etcd 3.7 gives up at the first endpoint where it cannot log in; we report each one",
    },
    dropped("snapshot restore --help", "Usage: snapshot restore"),
    dropped("snapshot status --help", "Usage: snapshot status"),
];

const fn dropped(arguments: &'static str, ours: &'static str) -> Difference {
    let reason = "etcd 3.6 moved the command to etcdutl; we keep it so that no script breaks";
    Difference { level: Level::V3_7, arguments, original: "Available Commands:", ours, reason }
}

/// The intended differences from the release that is being compared with.
pub(super) fn intended() -> impl Iterator<Item = &'static Difference> {
    INTENDED.iter().filter(|one| one.level == reference::level())
}

impl Difference {
    /// The intended difference that explains these two outputs, if there is one.
    pub(super) fn of(original: &Outcome, ours: &Outcome) -> Option<&'static Self> {
        let has = |outcome: &Outcome, text: &str| {
            outcome.out.contains(text) || outcome.err.contains(text)
        };
        intended().find(|one| {
            let only = |outcome, other, text: &str| {
                text.is_empty() || has(outcome, text) && !has(other, text)
            };
            one.arguments == original.line.arguments
                && only(original, ours, one.original)
                && only(ours, original, one.ours)
        })
    }
}
