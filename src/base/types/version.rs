//! The version of this implementation, and the etcd versions that it reports.

use std::fmt;
use std::sync::OnceLock;

/// The etcd release that the server reports by default. The packages take their version from this
/// line.
pub const DEFAULT_RELEASE: &str = "3.7.5";
/// The cluster version that is stored, sent on the peer port and written into snapshots, at every
/// [`Level`]. Raising it would make existing clusters appear to be downgrading, keep released
/// members from joining, and keep etcd 3.5 from restoring snapshots.
pub const CLUSTER: &str = "3.5.0";
/// The lowest version of a cluster that a member joins.
pub const MIN_CLUSTER: &str = "3.0.0";
/// The name of this implementation, printed by `--version`.
pub const IMPLEMENTATION: &str = "etcd in Rust";
/// This implementation's own version.
pub const OURS: &str = env!("CARGO_PKG_VERSION");
/// The oldest release of this implementation whose programs this one works with.
pub const OLDEST: &str = "1.0.2";

/// The refusal of a `program`, such as "the issuer", that is older than [`OLDEST`].
pub fn too_old(program: &str) -> String {
    format!("{program} is older than release {OLDEST}; upgrade it to {OLDEST} first")
}

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit that the program was built from. `main` passes it in, so that a new commit
/// does not recompile the other crates.
pub fn set_commit(commit: Option<&'static str>) {
    if let Some(commit) = commit {
        COMMIT.get_or_init(|| commit);
    }
}

/// The commit that the program was built from, or etcd's words for an unknown one.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("Not provided")
}

/// The etcd release line that the programs present themselves as (`--emulated-version`).
///
/// The level changes only what is reported to clients. The stored cluster version, the peer protocol
/// and snapshot files are those of [`CLUSTER`] at every level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    V3_5,
    #[default]
    V3_7,
}

impl Level {
    /// Parses the etcd release line to emulate: `3.5` or `3.7`.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::V3_5, Self::V3_7].into_iter().find(|level| level.minor() == text)
    }

    /// The release that is reported, such as `3.7.5`. Clients such as Patroni parse it as three
    /// integers, so it never has a suffix.
    pub const fn release(self) -> &'static str {
        match self {
            Self::V3_5 => "3.5.33",
            Self::V3_7 => DEFAULT_RELEASE,
        }
    }

    /// The cluster and storage version that is reported, such as `3.7.0`.
    pub const fn cluster(self) -> &'static str {
        match self {
            Self::V3_5 => "3.5.0",
            Self::V3_7 => "3.7.0",
        }
    }

    /// The major and minor version of the emulated etcd release, such as `3.7`.
    pub const fn minor(self) -> &'static str {
        match self {
            Self::V3_5 => "3.5",
            Self::V3_7 => "3.7",
        }
    }

    /// The cluster version that clients see while no downgrade is under way.
    pub const fn current(self) -> Minor {
        match self {
            Self::V3_5 => Minor { major: 3, minor: 5 },
            Self::V3_7 => Minor { major: 3, minor: 7 },
        }
    }

    /// The previous minor version of etcd, which is the only valid target of a cluster downgrade.
    pub const fn previous(self) -> Minor {
        let Minor { major, minor } = self.current();
        Minor { major, minor: minor - 1 }
    }

    /// Translates the stored cluster version into the one that clients see: [`Self::previous`]
    /// during a downgrade, at whichever level it was enabled. `None` before the cluster has a
    /// version.
    pub fn reported(self, stored: Option<&str>) -> Option<Minor> {
        stored.map(|_| if is_downgrading(stored) { self.previous() } else { self.current() })
    }
}

impl fmt::Display for Level {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.minor())
    }
}

/// A major and a minor version, which is what members of a cluster agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Minor {
    major: u64,
    minor: u64,
}

impl Minor {
    /// Parses `3.5`, `3.5.1` or `3.5.1-rc.0`, as etcd does.
    pub fn read(text: &str) -> Option<Self> {
        let numbers = text.split(['-', '+']).next()?;
        let mut parts = numbers.splitn(3, '.').map(str::parse);
        let major = parts.next()?.ok()?;
        let minor = parts.next()?.ok()?;
        let patch: Option<Result<u64, _>> = parts.next();
        patch.is_none_or(|patch| patch.is_ok()).then_some(Self { major, minor })
    }

    pub fn before(self) -> Option<Self> {
        Some(Self { minor: self.minor.checked_sub(1)?, ..self })
    }

    /// Formats major and minor version as a cluster version, such as `3.5.0`.
    pub fn whole(self) -> String {
        format!("{self}.0")
    }
}

impl fmt::Display for Minor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

/// Whether a downgrade is under way, which is stored as a cluster version below [`CLUSTER`].
pub fn is_downgrading(stored: Option<&str>) -> bool {
    stored.and_then(Minor::read).is_some_and(|stored| stored < Level::V3_5.current())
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
    }

    #[test]
    fn each_level_translates_the_stored_cluster_version() {
        assert_eq!(Level::default().release(), DEFAULT_RELEASE);
        assert_eq!(Level::V3_5.cluster(), CLUSTER);
        for (level, downgraded) in [(Level::V3_5, "3.4.0"), (Level::V3_7, "3.6.0")] {
            let reported = |stored| level.reported(stored).map(Minor::whole);
            assert_eq!(reported(None), None);
            assert_eq!(reported(Some(CLUSTER)).as_deref(), Some(level.cluster()));
            assert_eq!(reported(Some("3.4.0")).as_deref(), Some(downgraded));
            assert_eq!(Minor::read(level.release()), Some(level.current()));
            assert_eq!(Level::parse(level.minor()), Some(level));
        }
    }
}
