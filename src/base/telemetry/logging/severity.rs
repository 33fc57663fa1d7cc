//! etcd's log levels, and how those of `tracing` and `log` map to them.

use tracing::Level;

/// zap's log levels, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Severity {
    Debug,
    Info,
    Warn,
    Error,
    /// The log level for a bug after which the member continues.
    Dpanic,
    /// The log level for a bug that ends the process.
    Panic,
    Fatal,
}

impl Severity {
    const ALL: [Self; 7] =
        [Self::Debug, Self::Info, Self::Warn, Self::Error, Self::Dpanic, Self::Panic, Self::Fatal];

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|severity| severity.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Dpanic => "dpanic",
            Self::Panic => "panic",
            Self::Fatal => "fatal",
        }
    }

    /// The syslog priority, for the journal.
    pub(super) fn priority(self) -> u8 {
        match self {
            Self::Debug => 7,
            Self::Info => 6,
            Self::Warn => 4,
            Self::Error => 3,
            Self::Dpanic | Self::Panic | Self::Fatal => 2,
        }
    }

    /// The inverse of `as u8`; an unknown number gives `Fatal`.
    pub(super) fn from_u8(number: u8) -> Self {
        Self::ALL.get(usize::from(number)).copied().unwrap_or(Self::Fatal)
    }

    /// Maps a level of `tracing`; `TRACE` counts as debug.
    pub(super) fn of(level: Level) -> Self {
        match level {
            Level::ERROR => Self::Error,
            Level::WARN => Self::Warn,
            Level::INFO => Self::Info,
            _ => Self::Debug,
        }
    }

    /// The log level for dependencies when this is the server's level. It is stricter, because
    /// crates such as h2 log a line per frame that operators cannot act on.
    pub(super) fn for_libraries(self) -> Self {
        if self == Self::Debug { Self::Info } else { self.max(Self::Warn) }
    }
}
