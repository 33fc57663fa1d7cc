//! Error texts for child processes of `lock` and `watch`, worded as by Go's `os/exec`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use etcd_base::types::go_formats;
use etcd_base::types::go_formats::io_error;

/// The error text for a program that could not be started.
pub(crate) fn start_error(program: &OsStr, error: &std::io::Error) -> String {
    let name = program.to_string_lossy();
    if name.contains('/') {
        format!("fork/exec {name}: {}", io_error(error))
    } else {
        let name = go_formats::quote(program.as_bytes());
        format!("exec: {name}: executable file not found in $PATH")
    }
}

/// The error text for an exit status; `None` for success.
pub(crate) fn exit_error(status: ExitStatus) -> Option<String> {
    let Some(signal) = status.signal() else {
        return status.code().filter(|code| *code != 0).map(|code| format!("exit status {code}"));
    };
    let name = SIGNALS.iter().find(|(number, _)| *number == signal);
    let name = name.map_or_else(|| format!("signal {signal}"), |(_, name)| (*name).to_owned());
    let dumped = if status.core_dumped() { " (core dumped)" } else { "" };
    Some(format!("signal: {name}{dumped}"))
}

/// The exit code to pass on. Go reports death by a signal as -1, which becomes 255.
pub(crate) fn code(status: ExitStatus) -> u8 {
    status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

const SIGNALS: &[(i32, &str)] = &[
    (1, "hangup"),
    (2, "interrupt"),
    (3, "quit"),
    (4, "illegal instruction"),
    (5, "trace/breakpoint trap"),
    (6, "aborted"),
    (7, "bus error"),
    (8, "floating point exception"),
    (9, "killed"),
    (10, "user defined signal 1"),
    (11, "segmentation error"),
    (12, "user defined signal 2"),
    (13, "broken pipe"),
    (14, "alarm clock"),
    (15, "terminated"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_exits_are_described_as_by_go() {
        let ended = |raw| ExitStatus::from_raw(raw);
        assert_eq!(exit_error(ended(0)), None);
        assert_eq!(exit_error(ended(3 << 8)), Some("exit status 3".into()));
        assert_eq!(exit_error(ended(9)), Some("signal: killed".into()));
        assert_eq!(
            exit_error(ended(11 | 0x80)),
            Some("signal: segmentation error (core dumped)".into())
        );
        assert_eq!(exit_error(ended(40)), Some("signal: signal 40".into()));
        assert_eq!((code(ended(3 << 8)), code(ended(9))), (3, 255));
        let missing = std::io::Error::from(std::io::ErrorKind::NotFound);
        let error = start_error(OsStr::new("/no/x"), &missing);
        assert_eq!(error, "fork/exec /no/x: no such file or directory");
    }
}
