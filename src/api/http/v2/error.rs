//! The error codes and messages of the v2 API.

use axum::http::StatusCode;
use serde::Serialize;

/// etcd's `errorCode` values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    KeyNotFound = 100,
    CompareFailed = 101,
    NotAFile = 102,
    NotADirectory = 104,
    KeyExists = 105,
    RootIsReadOnly = 107,
    DirectoryNotEmpty = 108,
    PrevValueRequired = 201,
    TtlNotANumber = 202,
    IndexNotANumber = 203,
    InvalidField = 209,
    InvalidForm = 210,
    ValueOnRefresh = 211,
    RefreshWithoutTtl = 212,
    RaftInternal = 300,
    DuringElection = 301,
    EventsCleared = 401,
}

impl Code {
    pub(super) fn status(self) -> StatusCode {
        match self {
            Self::KeyNotFound => StatusCode::NOT_FOUND,
            Self::NotAFile | Self::DirectoryNotEmpty => StatusCode::FORBIDDEN,
            Self::CompareFailed | Self::KeyExists => StatusCode::PRECONDITION_FAILED,
            Self::RaftInternal | Self::DuringElection => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    /// Whether the error is about a malformed request rather than the store.
    pub(super) fn is_of_form(self) -> bool {
        (200..300).contains(&(self as u16))
    }

    fn message(self) -> &'static str {
        match self {
            Self::KeyNotFound => "Key not found",
            Self::CompareFailed => "Compare failed",
            Self::NotAFile => "Not a file",
            Self::NotADirectory => "Not a directory",
            Self::KeyExists => "Key already exists",
            Self::RootIsReadOnly => "Root is read only",
            Self::DirectoryNotEmpty => "Directory not empty",
            Self::PrevValueRequired => "PrevValue is Required in POST form",
            Self::TtlNotANumber => "The given TTL in POST form is not a number",
            Self::IndexNotANumber => "The given index in POST form is not a number",
            Self::InvalidField => "Invalid field",
            Self::InvalidForm => "Invalid POST form",
            Self::ValueOnRefresh => "Value provided on refresh",
            Self::RefreshWithoutTtl => "A TTL must be provided on refresh",
            Self::RaftInternal => "Raft Internal Error",
            Self::DuringElection => "During Leader Election",
            Self::EventsCleared => "The event in requested index is outdated and cleared",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct V2Error {
    pub(super) code: Code,
    pub(super) cause: String,
    /// Whether a write may have been applied nevertheless.
    pub(super) may_be_applied: bool,
}

/// A v2 error as JSON, with etcd's field order.
#[derive(Serialize)]
pub(super) struct Refusal<'a> {
    #[serde(rename = "errorCode")]
    code: u16,
    message: &'static str,
    cause: &'a str,
    index: i64,
}

impl V2Error {
    #[expect(clippy::needless_pass_by_value, reason = "callers give texts, paths and errors alike")]
    pub(super) fn new(code: Code, cause: impl ToString) -> Self {
        let may_be_applied = matches!(code, Code::RaftInternal | Code::DuringElection);
        Self { code, cause: cause.to_string(), may_be_applied }
    }

    /// The JSON body of the error at the etcd index `index`.
    pub(super) fn body(&self, index: i64) -> Refusal<'_> {
        let Self { code, cause, .. } = self;
        Refusal { code: *code as u16, message: code.message(), cause, index }
    }
}
