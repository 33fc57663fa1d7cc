//! The output and exit codes of a run that starts no server, as etcd has them.

use serde_json::Value;
use time::OffsetDateTime;
use time::macros::format_description;

use super::check::Diagnostics;
use etcd_base::types::clock::unix_time;
use etcd_base::types::version::{self, Level};

/// The result of `--help`, `--version` or an invalid configuration: what to print before exiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// Exit code of the process.
    pub code: i32,
    /// What to print on standard output.
    pub stdout: String,
    /// What to print on standard error.
    pub stderr: String,
}

/// The exit code of Go's flag package for a syntax error, and of a Go panic.
const MISUSE: i32 = 2;

const USAGE: &str = "\
Usage:

  etcd [flags]
    Start an etcd server.

  etcd --version
    Show the version of etcd.

  etcd -h | --help
    Show the help information about etcd.

  etcd --config-file FILE
    Start a server with the configuration file FILE; variables and flags override it.

  etcd help [COMMAND]
    List all commands, such as init, join, leave, rejoin, recover, cert and config, or explain one.

  etcd gateway start [flags]
    Run the TCP proxy that forwards connections to the members; `etcd gateway` lists the flags.

  etcd grpc-proxy start [flags]
    Run the gRPC proxy, which coalesces watches and caches reads; `etcd grpc-proxy start --help` lists the flags.

";

impl Exit {
    pub(super) fn success(stdout: String) -> Self {
        Self { code: 0, stdout, stderr: String::new() }
    }

    /// As etcd does, prints the help on standard output and the usage on standard error.
    pub(super) fn help(text: String) -> Self {
        Self { code: 0, stdout: text, stderr: USAGE.into() }
    }

    /// A syntax error in the command line, followed by the usage.
    pub(super) fn misuse(error: &str) -> Self {
        Self { code: MISUSE, stdout: String::new(), stderr: format!("{error}\n{USAGE}") }
    }

    pub(super) fn refused(sentence: &str) -> Self {
        Self { code: 1, stdout: String::new(), stderr: format!("{sentence}\n") }
    }

    /// The reasons for a refused start, without the log format around them.
    #[doc(hidden)]
    pub fn reasons(&self) -> Vec<String> {
        let logged = self.stderr.lines().filter_map(|line| {
            Some(serde_json::from_str::<Value>(line).ok()?["error"].as_str()?.to_owned())
        });
        let mut reasons: Vec<String> = logged.collect();
        reasons.dedup();
        if reasons.is_empty() {
            reasons.extend(self.stderr.lines().next().map(str::to_owned));
        }
        reasons
    }

    /// One log line for each error. etcd panics on an unknown log level, hence its exit code.
    pub(super) fn invalid(found: &Diagnostics) -> Self {
        let mut stderr = String::new();
        for (position, error) in found.errors.iter().enumerate() {
            stderr.push_str(&line("failed to verify flags", error));
            if found.unadvertised == Some(position) {
                stderr.push_str(&line("advertise client URLs are not set", error));
            }
        }
        Self {
            code: if found.is_level_unknown { MISUSE } else { 1 },
            stdout: String::new(),
            stderr,
        }
    }
}

/// Formats a warning in etcd's log format, because the logger is not set up yet.
fn line(message: &str, error: &str) -> String {
    let nanoseconds = i128::try_from(unix_time().as_nanos()).unwrap_or_default();
    let layout =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(nanoseconds)
        .ok()
        .and_then(|time| time.format(layout).ok())
        .unwrap_or_default();
    format!(
        "{{\"level\":\"warn\",\"ts\":\"{time}\",\"caller\":\"config/exit.rs\",\
         \"msg\":{},\"error\":{}}}\n",
        Value::from(message),
        Value::from(error)
    )
}

/// The output of `etcd --version`: etcd's four lines, one that names this implementation, and the
/// version in the names of its packages, by which automation recognises what it has installed.
pub(super) fn version(level: Level) -> String {
    format!(
        "etcd Version: {}\nGit SHA: {}\nGo Version: none (Rust {} or later)\nGo OS/Arch: {}/{}\n\
         Implementation: {} {}\nRelease: {}+{}\n",
        level.release(),
        version::commit(),
        env!("CARGO_PKG_RUST_VERSION"),
        std::env::consts::OS,
        architecture(),
        version::IMPLEMENTATION,
        version::OURS,
        version::DEFAULT_RELEASE,
        version::OURS,
    )
}

/// The CPU architecture as Go's `GOARCH` spells it.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_has_the_four_lines_of_etcd_and_two_of_ours() {
        let text = version(Level::V3_5);
        let lines: Vec<&str> = text.lines().collect();
        let starts = [
            "etcd Version: 3.5.33",
            "Git SHA: ",
            "Go Version: none (Rust 1.",
            "Go OS/Arch: linux/",
        ];
        assert_eq!(lines.len(), 6);
        for (line, start) in lines.iter().zip(starts) {
            assert!(line.starts_with(start), "{line}");
        }
        assert!(lines[4].contains(version::OURS));
        assert_eq!(lines[5], format!("Release: 3.7.5+{}", version::OURS));
    }

    #[test]
    fn errors_are_log_lines_in_the_format_of_etcd() {
        let errors = vec!["a \"b\"".into(), "c".into()];
        let found = Diagnostics { errors, unadvertised: Some(1), ..Diagnostics::default() };
        let exit = Exit::invalid(&found);
        let parsed: Vec<Value> =
            exit.stderr.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!((exit.code, parsed.len()), (1, 3));
        assert_eq!(parsed[0]["error"], "a \"b\"");
        assert_eq!(parsed[0]["msg"], "failed to verify flags");
        assert_eq!(parsed[2]["msg"], "advertise client URLs are not set");
        assert_eq!(Exit::invalid(&Diagnostics { is_level_unknown: true, ..found }).code, 2);
    }
}
