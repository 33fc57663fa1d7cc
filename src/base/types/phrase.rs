//! The words by which another process recognises one of our messages.
//!
//! A gRPC status, systemd's status line and a program's output carry only text. The writer of such a
//! message and its reader both take the words from [`Phrase`], and the rest of the message is free.

use std::fmt;

/// A part of a message that another process depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phrase {
    // Released clients and proxies look for these four in a status, so their words never change.
    RateLimit,
    AuditLog,
    PrefixQuota,
    /// Ends the refusal of a request that was not executed.
    TryAgain,
    /// grpc-go's words for a call of a service that the server lacks entirely.
    UnknownService,
    /// Its words for a method that is missing from a service.
    UnknownMethod,

    // `etcd join` and `etcd rejoin` look for these in the status line of the service.
    Serving,
    ServingAsLearner,
    /// Doctor looks for this there. The service is active, although the member does not serve.
    ReadyToConvert,

    // The packages' scripts look for these in the output of `config show` and `preflight`.
    AnotherProgram,
    RelativePaths,
    LoadedFile,
    NoGoData,
    OwnStore,
}

impl Phrase {
    const fn words(self) -> &'static str {
        match self {
            Self::RateLimit => "rate limit exceeded",
            Self::AuditLog => "the audit log cannot be written",
            Self::PrefixQuota => "prefix quota exceeded",
            Self::TryAgain => "try again",
            Self::UnknownService => "unknown service",
            Self::UnknownMethod => "unknown method",
            Self::Serving => "serving",
            Self::ServingAsLearner => "serving as learner",
            Self::ReadyToConvert => "ready to convert",
            Self::AnotherProgram => "ExecStart runs another program",
            Self::RelativePaths => "relative paths begin at",
            Self::LoadedFile => "loaded server configuration from",
            Self::NoGoData => "holds no data of the Go etcd",
            Self::OwnStore => "holds no data of the Go etcd, but a store of this program",
        }
    }

    /// Whether `message` has this phrase in its place. Elsewhere it may be part of a user's name or key.
    pub fn is_in(self, message: &str) -> bool {
        let words = self.words();
        match self {
            Self::RateLimit | Self::AuditLog | Self::PrefixQuota => {
                message.split_once(": ").is_some_and(|(_, reason)| reason.starts_with(words))
            }
            Self::TryAgain => message.ends_with(words),
            Self::UnknownService
            | Self::UnknownMethod
            | Self::Serving
            | Self::ServingAsLearner
            | Self::ReadyToConvert
            | Self::LoadedFile => message.starts_with(words),
            Self::AnotherProgram | Self::RelativePaths | Self::NoGoData | Self::OwnStore => {
                message.contains(words)
            }
        }
    }
}

impl fmt::Display for Phrase {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.words())
    }
}

#[cfg(test)]
mod tests {
    use super::Phrase;

    #[test]
    fn the_refusals_of_released_members_are_recognised() {
        let released = [
            (Phrase::RateLimit, "etcdserver: rate limit exceeded for user a"),
            (Phrase::AuditLog, "etcdserver: the audit log cannot be written; the request"),
            (Phrase::PrefixQuota, "etcdserver: prefix quota exceeded: the keys and values"),
            (Phrase::TryAgain, "etcdserver: too many logins; try again"),
        ];
        for (phrase, _) in released {
            for (written, message) in released {
                assert_eq!(phrase.is_in(message), phrase == written, "{phrase:?} in {message}");
            }
            assert!(!phrase.is_in(&format!("etcdserver: no user \"a: {phrase}\"")), "{phrase:?}");
        }
    }

    #[test]
    fn the_scripts_of_the_packages_match_the_words_that_the_programs_print() {
        let spec = include_str!("../../../packaging/rpm/etcd.spec");
        let replace = include_str!("../../../packaging/replace-go-etcd");
        let case = |phrase: Phrase| format!("*\"{phrase}\"*)");
        let directory = format!("s/^note: .*; {} //p", Phrase::RelativePaths);
        let file = format!("s/^note: {} //p", Phrase::LoadedFile);
        for pattern in [case(Phrase::AnotherProgram), directory] {
            assert!(spec.contains(&pattern) && replace.contains(&pattern), "{pattern}");
        }
        for pattern in [case(Phrase::NoGoData), case(Phrase::OwnStore), file] {
            assert!(spec.contains(&pattern), "{pattern}");
        }
    }
}
