//! Settings of the audit log.

use std::path::{Path, PathBuf};

use super::log_outputs;
use crate::config::schema::settings;
use crate::config::value::Text;

const JOURNAL: &str = "/run/systemd/journal/socket";
const SYSLOG: &str = "/dev/log";

/// Where the audit log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditOutput {
    /// A file that is rotated.
    File(PathBuf),
    /// The journal, by the socket of its native protocol.
    Journal(PathBuf),
    /// A syslog daemon, by its datagram socket.
    Syslog(PathBuf),
}

impl AuditOutput {
    /// Parses the value of `--audit-log-output`; `None` if it is empty.
    ///
    /// # Errors
    /// The text names an output that the audit log does not have.
    pub fn parse(text: &str) -> Result<Option<Self>, String> {
        let is_socket = |path: &str| !path.is_empty() && !path.starts_with("//");
        let unsupported = || {
            format!(
                "--audit-log-output {text:?} is not supported; write the path of a file, \
                 systemd/journal, syslog, or one of these two with :SOCKET"
            )
        };
        Ok(Some(match (text, text.split_once(':')) {
            ("", _) => return Ok(None),
            ("systemd/journal", _) => Self::Journal(JOURNAL.into()),
            ("syslog", _) => Self::Syslog(SYSLOG.into()),
            (_, Some(("systemd/journal", path))) if is_socket(path) => Self::Journal(path.into()),
            (_, Some(("syslog", path))) if is_socket(path) => Self::Syslog(path.into()),
            ("default" | "stdout" | "stderr" | "-" | "journal", _)
            | (_, Some(("systemd/journal" | "syslog", _))) => return Err(unsupported()),
            _ => Self::File(log_outputs::output(text).map_err(|_| unsupported())?.into()),
        }))
    }

    /// The path of the file or socket.
    pub fn path(&self) -> &Path {
        let (Self::File(path) | Self::Journal(path) | Self::Syslog(path)) = self;
        path
    }
}

/// What happens while the output of the audit log fails or lags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditMode {
    /// Requests go on; lines that do not fit into the queue are dropped and counted.
    #[default]
    Drop,
    /// Requests wait for their lines, and fail if these cannot be stored.
    Refuse,
}

impl AuditMode {
    /// Parses the value of `--audit-log-mode`.
    ///
    /// # Errors
    /// The text names no mode.
    pub fn parse(text: &str) -> Result<Self, String> {
        let found = [Self::Drop, Self::Refuse].into_iter().find(|mode| mode.as_str() == text);
        found.ok_or_else(|| format!("unknown --audit-log-mode {text:?}; use drop or refuse"))
    }

    /// The mode as `--audit-log-mode` spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Drop => "drop",
            Self::Refuse => "refuse",
        }
    }
}

settings! {
    /// The output, mode and policy of the audit log.
    pub struct Audit in Logging {
        /// Write an audit log, one JSON line for each request: the path of a file, systemd/journal,
        /// or syslog. The last two may be followed by :SOCKET.
        pub output: Option<AuditOutput> = Text("audit-log-output", "") as OUTPUT
            => |text| AuditOutput::parse(&text);
        /// While the audit log cannot be written: drop lines and count them, or refuse requests.
        pub mode: AuditMode = Text("audit-log-mode", "drop") => |text| AuditMode::parse(&text);
        /// YAML file with rules that choose what the audit log records, read again at SIGHUP.
        /// Without one, everything is recorded.
        pub policy_file: Option<PathBuf> = Text("audit-log-policy-file", "");
        /// Rotation of the audit log's file, with the keys of --log-rotation-config-json.
        pub rotation_config_json: String = Text(
            "audit-log-rotation-config-json",
            r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#
        );
    }
}

impl Audit {
    /// The path of the audit log, if it is a file.
    pub fn file(&self) -> Option<&Path> {
        match &self.output {
            Some(AuditOutput::File(path)) => Some(path),
            _ => None,
        }
    }
}
