//! Exit codes and error messages of `etcdctl` and `etcdutl`.

use tonic::{Code, Status};

pub use etcd_net::client::go_status::as_go_prints;

/// The exit codes of etcd's tools (`pkg/cobrautl/error.go`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitKind {
    /// The general exit code, as for a request that failed.
    Error,
    /// The client could not be created or could not connect.
    BadConnection,
    /// Input read at run time, such as a transaction on standard input, is invalid.
    InvalidInput,
    /// The command does not support an option or output format.
    BadFeature,
    /// The server ended the operation, such as a watch.
    Interrupted,
    /// The command line is invalid.
    BadArgs,
    /// Standard output was closed by its reader. etcd's tools die of SIGPIPE, which shells report
    /// as 141.
    BrokenPipe,
    /// The exit code of a child process, as of `lock NAME COMMAND`, or of an `etcd cert` report.
    Child(u8),
}

impl ExitKind {
    pub fn code(self) -> u8 {
        match self {
            Self::Error => 1,
            Self::BadConnection => 2,
            Self::InvalidInput => 3,
            Self::BadFeature => 4,
            Self::Interrupted => 5,
            Self::BadArgs => 128,
            Self::BrokenPipe => 141,
            Self::Child(code) => code,
        }
    }
}

/// A command's non-zero exit code and error message.
#[derive(Debug)]
pub struct Failure {
    pub exit: ExitKind,
    /// The text to print on standard error after `Error: `; `None` if it was reported already.
    pub message: Option<String>,
}

impl Failure {
    pub fn new(exit: ExitKind, message: impl Into<String>) -> Self {
        Self { exit, message: Some(message.into()) }
    }

    pub fn bad_args(message: impl Into<String>) -> Self {
        Self::new(ExitKind::BadArgs, message)
    }

    pub fn silent(exit: ExitKind) -> Self {
        Self { exit, message: None }
    }

    pub fn unsupported(format: &str) -> Self {
        Self::new(ExitKind::BadFeature, format!("{format} not supported as output format"))
    }
}

/// Formats a gRPC error as etcd's Go client does: etcd's own messages alone, others with their
/// status code.
pub fn describe(status: &Status) -> String {
    let message = status.message();
    match status.code() {
        Code::DeadlineExceeded => "context deadline exceeded".to_owned(),
        Code::Cancelled => "context canceled".to_owned(),
        // The Go client has no error constant for an `Unimplemented` status, so it prints those in
        // full.
        code if message.starts_with("etcdserver: ") && code != Code::Unimplemented => {
            message.to_owned()
        }
        _ => as_go_prints(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_errors_print_alone_and_others_with_their_code() {
        let known = Status::not_found("etcdserver: requested lease not found");
        assert_eq!(describe(&known), "etcdserver: requested lease not found");
        let other = Status::unimplemented("unknown service x.Y");
        assert_eq!(describe(&other), "rpc error: code = Unimplemented desc = unknown service x.Y");
        assert_eq!(describe(&Status::deadline_exceeded("late")), "context deadline exceeded");
    }
}
