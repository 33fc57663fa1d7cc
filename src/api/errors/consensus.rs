//! Errors of proposals, linearizable reads, membership changes and downgrades.

use tonic::Status;

use super::{Refusal, deadline_exceeded, no_leader, refused, stopped};
use crate::downgrade::DowngradeError;
use etcd_consensus::lessor::LessorError;
use etcd_consensus::{ChangeError, MoveError, ProposeError, ReadError as LinearError};

const TIMED_OUT: &str = "etcdserver: request timed out";

pub(crate) fn of_propose(error: ProposeError) -> Status {
    match error {
        ProposeError::TooLarge { .. } => refused(
            Refusal::RequestSize,
            Status::invalid_argument("etcdserver: request is too large"),
        ),
        // etcd sends this error with the gRPC code `Unknown`.
        ProposeError::TooManyRequests => {
            refused(Refusal::Overload, Status::unknown("etcdserver: too many requests"))
        }
        ProposeError::Deadline => deadline_exceeded(),
        ProposeError::Timeout => Status::unavailable(TIMED_OUT),
        ProposeError::TimeoutLeaderFail => Status::unavailable(
            "etcdserver: request timed out, possibly due to previous leader failure",
        ),
        // A proposal's outcome is unknown if its entry arrived inside a Raft snapshot. etcd lets
        // such requests time out.
        ProposeError::TimeoutConnectionLost | ProposeError::OutcomeUnknown => {
            Status::unavailable("etcdserver: request timed out, possibly due to connection lost")
        }
        ProposeError::LeaderChanged => leader_changed(),
        ProposeError::Stopped => stopped(),
    }
}

pub(crate) fn of_linear(error: LinearError) -> Status {
    match error {
        LinearError::Timeout => Status::unavailable(TIMED_OUT),
        LinearError::LeaderChanged => leader_changed(),
        LinearError::Stopped => stopped(),
    }
}

pub(crate) fn of_change(error: ChangeError) -> Status {
    match error {
        ChangeError::NotFound => Status::not_found("etcdserver: member not found"),
        ChangeError::IdExists => Status::failed_precondition("etcdserver: member ID already exist"),
        ChangeError::UrlExists => {
            Status::failed_precondition("etcdserver: Peer URLs already exists")
        }
        // etcd sends this error with the gRPC code `Unknown`.
        ChangeError::NotEnoughStarted => {
            Status::unknown("etcdserver: re-configuration failed due to not enough started members")
        }
        ChangeError::Unhealthy => Status::unavailable("etcdserver: unhealthy cluster"),
        ChangeError::NotLearner => {
            Status::failed_precondition("etcdserver: can only promote a learner member")
        }
        ChangeError::LearnerNotReady => Status::failed_precondition(
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        ChangeError::IsStandby => Status::failed_precondition(
            "etcdserver: the member is a standby; to let it vote, remove the setting `standby` on its \
             machine, and run `etcd rejoin` there",
        ),
        ChangeError::TooManyLearners => {
            Status::failed_precondition("etcdserver: too many learner members in cluster")
        }
        ChangeError::NotVoter => {
            Status::failed_precondition("etcdserver: can only replace a voting member")
        }
        ChangeError::NotLeader => no_leader(),
        ChangeError::Timeout => Status::unavailable(TIMED_OUT),
        ChangeError::Stopped => stopped(),
    }
}

pub(crate) fn bad_member_urls() -> Status {
    Status::invalid_argument("etcdserver: given member URLs are invalid")
}

pub(crate) fn of_move(error: MoveError) -> Status {
    match error {
        MoveError::NotLeader => Status::failed_precondition("etcdserver: not leader"),
        MoveError::BadTarget => Status::failed_precondition("etcdserver: bad leader transferee"),
        // etcd sends this error with the gRPC code `Unknown`.
        MoveError::Timeout => {
            Status::unknown("etcdserver: request timed out, leader transfer took too long")
        }
        MoveError::Stopped => stopped(),
    }
}

pub(crate) fn of_lessor(error: LessorError) -> Status {
    match error {
        LessorError::NotLeader => no_leader(),
        LessorError::Unconfirmed(error) => of_linear(error),
    }
}

/// A failed lease renewal. For an unconfirmed leader etcd sends its internal error text.
pub(crate) fn of_renewal(error: LessorError) -> Status {
    match error {
        LessorError::NotLeader => no_leader(),
        LessorError::Unconfirmed(LinearError::Stopped) => stopped(),
        LessorError::Unconfirmed(LinearError::Timeout | LinearError::LeaderChanged) => {
            Status::unknown("not a primary lessor")
        }
    }
}

fn leader_changed() -> Status {
    Status::unavailable("etcdserver: leader changed")
}

pub(crate) fn not_for_learners() -> Status {
    Status::unavailable("etcdserver: rpc not supported for learner")
}

pub(crate) fn of_downgrade(error: DowngradeError) -> Status {
    match error {
        DowngradeError::Undecided => {
            Status::failed_precondition("etcdserver: cluster version not found during downgrade")
        }
        DowngradeError::Format => {
            Status::invalid_argument("etcdserver: wrong downgrade target version format")
        }
        DowngradeError::Target => {
            Status::invalid_argument("etcdserver: invalid downgrade target version")
        }
        DowngradeError::UnderWay => {
            Status::failed_precondition("etcdserver: cluster has a downgrade job in progress")
        }
        DowngradeError::Action => Status::unknown("etcdserver: unknown method"),
    }
}
