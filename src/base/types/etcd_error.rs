//! The errors of etcd's API that our clients act on.
//!
//! Only the text identifies them: many share a gRPC code, and cancelled watches, locks and
//! maintenance calls lose theirs. The start of a text varies with the call and the proxies in between.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdError {
    Compacted,
    FutureRevision,
    LeaseExists,
    LeaseNotFound,
    TooManyOperations,
    RequestTooLarge,
    /// gRPC has refused the message before etcd saw it.
    MessageTooLarge,

    AuthDisabled,
    /// The password is wrong, or the user has none.
    LoginFailed,
    WrongPassword,
    UserHasNoPassword,
    InvalidToken,
    UserEmpty,
    PermissionDenied,
    /// A [`Self::PermissionDenied`] because of the role in a certificate. Its text has the cure.
    RoleDenied,
    OldAuthRevision,

    NoLeader,
    LeaderChanged,
    Stopped,
    TimedOut,
    Cancelled,
    OldRevisionInHeader,
    TooManyRequests,
    NotForLearner,
    TooManyLearners,
    /// A member is disconnected, or has only just connected.
    Unhealthy,
    TooFewStarted,
}

/// The words of an error, and where its text has them.
enum Words {
    AtEnd(&'static str),
    Anywhere(&'static str),
    Either(&'static str, &'static str),
}

impl EtcdError {
    const fn words(self) -> Words {
        use Words::{Anywhere, AtEnd, Either};
        match self {
            Self::Compacted => AtEnd("has been compacted"),
            Self::FutureRevision => AtEnd("is a future revision"),
            Self::LeaseExists => AtEnd("lease already exists"),
            Self::LeaseNotFound => Anywhere("lease not found"),
            Self::TooManyOperations => Anywhere("too many operations"),
            Self::RequestTooLarge => Anywhere("request is too large"),
            Self::MessageTooLarge => Anywhere("message larger than max"),
            Self::AuthDisabled => AtEnd("authentication is not enabled"),
            Self::LoginFailed => Anywhere("authentication failed"),
            Self::WrongPassword => AtEnd("invalid user ID or password"),
            Self::UserHasNoPassword => AtEnd("password was given for no password user"),
            Self::InvalidToken => AtEnd("invalid auth token"),
            Self::UserEmpty => AtEnd("user name is empty"),
            Self::PermissionDenied => AtEnd("permission denied"),
            Self::RoleDenied => Anywhere("permission denied: the certificate "),
            Self::OldAuthRevision => AtEnd("revision of auth store is old"),
            Self::NoLeader => Anywhere("no leader"),
            Self::LeaderChanged => Anywhere("leader changed"),
            Self::Stopped => Anywhere("server stopped"),
            Self::TimedOut => Anywhere("request timed out"),
            Self::Cancelled => Either("request canceled", "request cancelled"),
            Self::OldRevisionInHeader => Anywhere("revision in header is old"),
            Self::TooManyRequests => AtEnd("too many requests"),
            Self::NotForLearner => AtEnd("rpc not supported for learner"),
            Self::TooManyLearners => Anywhere("too many learner"),
            Self::Unhealthy => Anywhere("unhealthy cluster"),
            Self::TooFewStarted => Anywhere("enough started members"),
        }
    }

    /// Whether `message` reports this error, or quotes it.
    pub fn is_in(self, message: &str) -> bool {
        let is_denial_by_role =
            matches!(self, Self::PermissionDenied) && Self::RoleDenied.is_in(message);
        match self.words() {
            Words::AtEnd(words) => message.ends_with(words) || is_denial_by_role,
            Words::Anywhere(words) => message.contains(words),
            Words::Either(one, other) => message.contains(one) || message.contains(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::EtcdError::{Cancelled, NoLeader, PermissionDenied, TimedOut};

    #[test]
    fn an_error_is_recognised_also_where_it_is_quoted() {
        for (error, text) in [
            (NoLeader, "etcdserver: no leader"),
            (PermissionDenied, "etcdserver: permission denied"),
            (Cancelled, "etcdserver: request canceled"),
            (Cancelled, "etcdserver: request cancelled"),
        ] {
            let quoted = format!("rpc error: code = Unknown desc = {text}");
            assert!(error.is_in(text) && error.is_in(&quoted), "{text}");
            assert!(!TimedOut.is_in(text), "{text}");
        }
    }

    #[test]
    fn only_some_errors_may_continue_after_their_words() {
        assert!(TimedOut.is_in("etcdserver: request timed out, possibly due to connection lost"));
        assert!(PermissionDenied.is_in("etcdserver: permission denied: the certificate \"a\" has"));
        assert!(!PermissionDenied.is_in("open /a: permission denied; fix its owner"));
    }
}
