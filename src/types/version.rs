//! Versions: ours, and the etcd API level we answer with.

use std::fmt;

/// The etcd release whose API, errors and text formats this server speaks.
pub const ETCD_API: &str = "3.5.21";
/// The cluster version a cluster of such servers decides on.
pub const CLUSTER: &str = "3.5.0";
/// The storage version: that of the snapshot files such a server writes. No downgrade changes it.
pub const STORAGE: &str = "3.5.0";
/// The lowest cluster version such a server joins.
pub const MIN_CLUSTER: &str = "3.0.0";
/// This implementation's name, as printed beside the API level.
pub const IMPLEMENTATION: &str = "etcd in Rust";
/// This implementation's own version.
pub const OURS: &str = env!("CARGO_PKG_VERSION");

/// A major and a minor version, which is what members of a cluster agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Minor {
    major: u64,
    minor: u64,
}

impl Minor {
    /// Reads `3.5`, `3.5.1` or `3.5.1-rc.0`, as etcd does.
    pub fn read(text: &str) -> Option<Self> {
        let numbers = text.split(['-', '+']).next()?;
        let mut parts = numbers.splitn(3, '.').map(str::parse);
        let (major, minor) = (parts.next()?.ok()?, parts.next()?.ok()?);
        let patch: Option<Result<u64, _>> = parts.next();
        patch.is_none_or(|patch| patch.is_ok()).then_some(Self { major, minor })
    }

    /// The one a cluster may go back to.
    pub fn before(self) -> Option<Self> {
        Some(Self { minor: self.minor.checked_sub(1)?, ..self })
    }

    /// The form of cluster versions, such as `3.5.0`.
    pub fn whole(self) -> String {
        format!("{self}.0")
    }
}

impl fmt::Display for Minor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

/// The version that a cluster of this version is to go back to; `None` if no downgrade is under way. A cluster
/// whose version is lower than that of its members is being downgraded.
pub fn downgrade_target(cluster: Option<&str>) -> Option<Minor> {
    let (cluster, own) = (Minor::read(cluster?)?, Minor::read(CLUSTER)?);
    (cluster < own).then_some(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_etcd_reads_them() {
        for text in ["3.4", "3.4.0", "3.4.9", "3.4.0-rc.1", "03.4"] {
            assert_eq!(Minor::read(text).map(Minor::whole).as_deref(), Some("3.4.0"), "{text}");
        }
        for text in ["", "a", "3", "3.", "3.4.", "3.4.0.1", "v3.4.0", "3.-4"] {
            assert_eq!(Minor::read(text), None, "{text}");
        }
        assert_eq!(downgrade_target(Some(CLUSTER)), None);
        let target = Minor::read(CLUSTER).and_then(Minor::before).unwrap();
        assert_eq!(downgrade_target(Some(&target.whole())), Some(target));
    }
}
