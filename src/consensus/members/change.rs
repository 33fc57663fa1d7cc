//! Membership changes and their errors, and how both are encoded for forwarding to the leader.

use etcd_audit::{Entry, Kind};
use etcd_base::types::ids::MemberId;
use etcd_net::transport::Identity;
use etcd_proto::peer::{self, change_request};

/// A membership change that concerns one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Add {
        peer_urls: Vec<String>,
        /// Whether the new member starts as a non-voting learner.
        is_learner: bool,
    },
    Remove(MemberId),
    Update {
        id: MemberId,
        peer_urls: Vec<String>,
    },
    Promote(MemberId),
    /// Has the leader promote a learner once it has caught up.
    PromoteLater(MemberId),
    /// Keeps a learner from being promoted, until [`Self::PromoteLater`].
    Standby(MemberId),
    /// Adds a learner that replaces the voter `id` once it has caught up.
    Replace {
        id: MemberId,
        peer_urls: Vec<String>,
    },
}

/// Why a membership change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// There is no such member, or it was removed.
    #[error("member not found")]
    NotFound,
    #[error("member ID already exists")]
    IdExists,
    #[error("peer URLs already exist")]
    UrlExists,
    /// Too few voters of the new configuration have ever started.
    #[error("not enough started members")]
    NotEnoughStarted,
    /// Too few voters respond, or have been connected long enough, for a membership change.
    #[error("unhealthy cluster")]
    Unhealthy,
    #[error("can only promote a learner member")]
    NotLearner,
    /// The learner's log lags too far behind the leader's.
    #[error("can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    #[error("the member is a standby")]
    IsStandby,
    #[error("too many learners")]
    TooManyLearners,
    /// Only a voter can be replaced.
    #[error("the member has no vote")]
    NotVoter,
    #[error("this member is not the leader")]
    NotLeader,
    /// The membership change was not committed in time; it may still take effect.
    #[error("the membership change timed out")]
    Timeout,
    #[error("the member is stopping")]
    Stopped,
}

/// Errors in the order of their wire codes, starting at 1; code 0 means success. Append only.
const ERROR_CODES: [ChangeError; 13] = [
    ChangeError::NotFound,
    ChangeError::IdExists,
    ChangeError::UrlExists,
    ChangeError::NotEnoughStarted,
    ChangeError::Unhealthy,
    ChangeError::NotLearner,
    ChangeError::LearnerNotReady,
    ChangeError::TooManyLearners,
    ChangeError::NotLeader,
    ChangeError::Timeout,
    ChangeError::Stopped,
    ChangeError::NotVoter,
    ChangeError::IsStandby,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Changed {
    /// The member that was added, removed or changed.
    pub id: MemberId,
    /// The 1-based index of the membership entry, or 0 if nobody is to wait for the entry, because
    /// it cannot be committed before a further member starts.
    pub index: u64,
}

impl Change {
    /// Describes a change that arrived by the peer port.
    pub fn audit_entry(&self, method: &'static str, caller: Option<Identity>) -> Entry {
        let (action, id, peer_urls) = match self {
            Self::Add { peer_urls, is_learner: true } => ("add_learner", None, Some(peer_urls)),
            Self::Add { peer_urls, is_learner: false } => ("add", None, Some(peer_urls)),
            Self::Remove(id) => ("remove", Some(id), None),
            Self::Update { id, peer_urls } => ("update", Some(id), Some(peer_urls)),
            Self::Promote(id) => ("promote", Some(id), None),
            Self::PromoteLater(id) => ("promote_later", Some(id), None),
            Self::Standby(id) => ("standby", Some(id), None),
            Self::Replace { id, peer_urls } => ("replace", Some(id), Some(peer_urls)),
        };
        let mut entry = Entry::new(Kind::Admin, "peer", method, caller);
        entry.text("action", action);
        if let Some(id) = id {
            entry.text("target_member", &id.to_string());
        }
        if let Some(peer_urls) = peer_urls {
            entry.text("peer_urls", &peer_urls.join(","));
        }
        entry
    }

    pub(super) fn message(&self) -> peer::ChangeRequest {
        use change_request::Change::{
            Add, Promote, PromoteLater, Remove, Replace, Standby, Update,
        };
        let change = match self.clone() {
            Self::Add { peer_urls, is_learner } => Add(peer::NewMember { peer_urls, is_learner }),
            Self::Remove(id) => Remove(id.0),
            Self::Update { id, peer_urls } => Update(peer::NewAddresses { id: id.0, peer_urls }),
            Self::Promote(id) => Promote(id.0),
            Self::PromoteLater(id) => PromoteLater(id.0),
            Self::Standby(id) => Standby(id.0),
            Self::Replace { id, peer_urls } => Replace(peer::NewAddresses { id: id.0, peer_urls }),
        };
        peer::ChangeRequest { change: Some(change) }
    }

    pub(crate) fn read(message: peer::ChangeRequest) -> Option<Self> {
        use change_request::Change::{
            Add, Promote, PromoteLater, Remove, Replace, Standby, Update,
        };
        Some(match message.change? {
            Add(new) => Self::Add { peer_urls: new.peer_urls, is_learner: new.is_learner },
            Remove(id) => Self::Remove(MemberId(id)),
            Update(new) => Self::Update { id: MemberId(new.id), peer_urls: new.peer_urls },
            Promote(id) => Self::Promote(MemberId(id)),
            PromoteLater(id) => Self::PromoteLater(MemberId(id)),
            Standby(id) => Self::Standby(MemberId(id)),
            Replace(new) => Self::Replace { id: MemberId(new.id), peer_urls: new.peer_urls },
        })
    }
}

pub(crate) fn encode_result(decided: Result<Changed, ChangeError>) -> peer::ChangeAnswer {
    match decided {
        Ok(changed) => peer::ChangeAnswer { refusal: 0, id: changed.id.0, index: changed.index },
        Err(error) => {
            let number = ERROR_CODES.iter().zip(1..).find(|(known, _)| **known == error);
            let refusal = number.map_or(u32::MAX, |(_, number)| number);
            peer::ChangeAnswer { refusal, ..Default::default() }
        }
    }
}

/// Decodes [`encode_result`]. An unknown code from a newer release becomes a timeout, which is not
/// retried.
pub(super) fn decode_result(response: peer::ChangeAnswer) -> Result<Changed, ChangeError> {
    match response.refusal {
        0 => Ok(Changed { id: MemberId(response.id), index: response.index }),
        number => {
            let known = ERROR_CODES.get(number as usize - 1).copied();
            Err(known.unwrap_or(ChangeError::Timeout))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_and_results_round_trip() {
        let peer_urls = vec!["http://a:1".to_owned()];
        for change in [
            Change::Add { peer_urls: peer_urls.clone(), is_learner: true },
            Change::Remove(MemberId(1)),
            Change::Update { id: MemberId(2), peer_urls: peer_urls.clone() },
            Change::Promote(MemberId(3)),
            Change::PromoteLater(MemberId(3)),
            Change::Standby(MemberId(3)),
            Change::Replace { id: MemberId(4), peer_urls },
        ] {
            assert_eq!(Change::read(change.message()), Some(change));
        }
        assert_eq!(Change::read(peer::ChangeRequest::default()), None);
        let already_applied = Ok(Changed { id: MemberId(7), index: 9 });
        assert_eq!(decode_result(encode_result(already_applied)), already_applied);
        for error in ERROR_CODES {
            assert_eq!(decode_result(encode_result(Err(error))), Err(error));
        }
    }
}
