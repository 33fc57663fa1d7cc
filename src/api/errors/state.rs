//! Errors of request validation and of the state machine: missing keys, compacted revisions, the
//! space quota.

use tonic::Status;

use super::{
    Refusal, auth_failed, auth_not_enabled, auth_old_revision, internal, no_password_user, refused,
    response_too_large, role_not_found, user_not_found,
};
use crate::check::CheckError;
use etcd_base::types::go_formats::quote;
use etcd_base::types::phrase::Phrase;
use etcd_state::limits::{Exceeded, LimitError};
use etcd_state::{ApplyError, ReadError};

impl From<CheckError> for Status {
    fn from(error: CheckError) -> Self {
        let text = match error {
            CheckError::EmptyKey => "etcdserver: key is not provided",
            CheckError::EmptyOperation => "etcdserver: key not found",
            CheckError::ValueProvided => "etcdserver: value is provided",
            CheckError::LeaseProvided => "etcdserver: lease is provided",
            CheckError::TooManyOps => "etcdserver: too many operations in txn request",
            CheckError::DuplicateKey => "etcdserver: duplicate key given in txn request",
            CheckError::InvalidSortOption => "etcdserver: invalid sort option",
        };
        if error == CheckError::TooManyOps {
            Refusal::TxnOps.report(&text);
        }
        Self::invalid_argument(text)
    }
}

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";

pub(crate) fn of_apply(error: ApplyError) -> Status {
    match error {
        ApplyError::KeyNotFound => Status::invalid_argument("etcdserver: key not found"),
        ApplyError::LeaseNotFound => Status::not_found("etcdserver: requested lease not found"),
        ApplyError::LeaseExists => Status::failed_precondition("etcdserver: lease already exists"),
        ApplyError::TtlTooLarge => Status::out_of_range("etcdserver: too large lease TTL"),
        ApplyError::Compacted => Status::out_of_range(COMPACTED),
        ApplyError::FutureRevision => Status::out_of_range(FUTURE),
        ApplyError::NoSpace => no_space(),
        ApplyError::Corrupt => corrupt(),
        ApplyError::InvalidSortOption => CheckError::InvalidSortOption.into(),
        ApplyError::EmptyKey => CheckError::EmptyKey.into(),
        ApplyError::UserEmpty => Status::invalid_argument("etcdserver: user name is empty"),
        ApplyError::PermissionDenied => Status::permission_denied("etcdserver: permission denied"),
        ApplyError::AuthOldRevision => auth_old_revision(),
        ApplyError::AuthNotEnabled => auth_not_enabled(),
        ApplyError::AuthFailed => auth_failed(),
        ApplyError::NoPasswordUser => no_password_user(),
        ApplyError::RootUserNotExist => {
            Status::failed_precondition("etcdserver: root user does not exist")
        }
        ApplyError::RootRoleNotExist => {
            Status::failed_precondition("etcdserver: root user does not have root role")
        }
        ApplyError::UserExists => {
            Status::failed_precondition("etcdserver: user name already exists")
        }
        ApplyError::UserNotFound => user_not_found(),
        ApplyError::RoleExists => {
            Status::failed_precondition("etcdserver: role name already exists")
        }
        ApplyError::RoleNotFound => role_not_found(),
        ApplyError::RoleEmpty => Status::invalid_argument("etcdserver: role name is empty"),
        ApplyError::RoleNotGranted => {
            Status::failed_precondition("etcdserver: role is not granted to the user")
        }
        ApplyError::PermissionNotGiven => {
            Status::invalid_argument("etcdserver: permission not given")
        }
        ApplyError::PermissionNotGranted => {
            Status::failed_precondition("etcdserver: permission is not granted to the role")
        }
        ApplyError::InvalidAuthMgmt => {
            Status::invalid_argument("etcdserver: invalid auth management")
        }
        ApplyError::NameTooLong => Status::invalid_argument("etcdserver: name is too long"),
        ApplyError::TooManyUsers => {
            let text = "etcdserver: users and roles take all the memory they may";
            refused(Refusal::Users, Status::resource_exhausted(text))
        }
        ApplyError::PrefixQuota => {
            Status::resource_exhausted(format!("etcdserver: {}", Phrase::PrefixQuota))
        }
        ApplyError::Limit(error) => of_limit(error),
        ApplyError::UnknownOperation => Status::unknown("etcdserver: unknown method"),
    }
}

pub(crate) fn of_read(error: &ReadError) -> Status {
    match error {
        ReadError::Compacted => Status::out_of_range(COMPACTED),
        ReadError::FutureRevision => Status::out_of_range(FUTURE),
        ReadError::InvalidSortOption => CheckError::InvalidSortOption.into(),
        ReadError::TooLarge(limit) => response_too_large(*limit),
        ReadError::NotReadOnly | ReadError::State(_) => internal(error),
    }
}

pub(crate) fn of_limit(error: LimitError) -> Status {
    let text = format!("etcdserver: {error}");
    if error == LimitError::TooMany {
        Status::failed_precondition(text)
    } else {
        Status::invalid_argument(text)
    }
}

/// Says nothing of what the prefix holds, which the caller may have no right to read.
pub fn prefix_quota(exceeded: &Exceeded) -> Status {
    let status = Status::resource_exhausted(format!(
        "etcdserver: {}: the keys and values below {} may take {} bytes; delete some, or raise the \
         quota with `etcdctl limit set prefix`",
        Phrase::PrefixQuota,
        quote(&exceeded.prefix),
        exceeded.quota_bytes
    ));
    refused(Refusal::PrefixQuota, status)
}

pub fn no_space() -> Status {
    let status = Status::resource_exhausted("etcdserver: mvcc: database space exceeded");
    refused(Refusal::Space, status)
}

pub fn corrupt() -> Status {
    Status::data_loss("etcdserver: corrupt cluster")
}
