//! Settings of the audit log.

use std::path::{Path, PathBuf};

use super::log_outputs;
use crate::schema::settings;
use crate::value::Text;

const JOURNAL: &str = "/run/systemd/journal/socket";
const SYSLOG: &str = "/dev/log";
/// Words that are meant as something else than the name of a file, alone or before a colon.
const NO_FILES: &str = "stdout stderr default console /dev/stderr journal journald systemd \
                        systemd/journal systemd/journald systemd-journal systemd-journald syslog \
                        syslog-rfc5424 rsyslog tcp udp unix none null off on false true";

/// Where the audit log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditOutput {
    /// A file that is rotated.
    File(PathBuf),
    /// The journal, by the socket of its native protocol.
    Journal(PathBuf),
    /// A syslog daemon, by its datagram socket.
    Syslog(PathBuf),
    /// The same, with the header of RFC 5424.
    Rfc5424(PathBuf),
    /// Standard output.
    Stdout,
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
                "--audit-log-output {text:?} is not supported; write one of stdout, \
                 systemd/journal, syslog, syslog-rfc5424, or a file path such as ./audit.log; \
                 the journal and syslog outputs accept a :SOCKET suffix"
            )
        };
        if text.contains(',') {
            return Err(format!(
                "--audit-log-output {text:?} is a list, but the audit log has one output; for a \
                 comma in a path, write file:///PATH with %2C"
            ));
        }
        let word = text.split(':').next().unwrap_or_default().trim();
        let is_no_file = NO_FILES.split(' ').any(|other| word.eq_ignore_ascii_case(other));
        Ok(Some(match (text, text.split_once(':')) {
            ("", _) => return Ok(None),
            ("stdout" | "-" | "/dev/stdout", _) => Self::Stdout,
            ("systemd/journal", _) => Self::Journal(JOURNAL.into()),
            ("syslog", _) => Self::Syslog(SYSLOG.into()),
            ("syslog-rfc5424", _) => Self::Rfc5424(SYSLOG.into()),
            (_, Some(("systemd/journal", path))) if is_socket(path) => Self::Journal(path.into()),
            (_, Some(("syslog", path))) if is_socket(path) => Self::Syslog(path.into()),
            (_, Some(("syslog-rfc5424", path))) if is_socket(path) => Self::Rfc5424(path.into()),
            _ if is_no_file || text.starts_with("~/") => return Err(unsupported()),
            _ => Self::File(log_outputs::output(text).map_err(|_| unsupported())?.into()),
        }))
    }

    /// The path of the file or socket.
    pub fn path(&self) -> &Path {
        match self {
            Self::File(path) | Self::Journal(path) | Self::Syslog(path) | Self::Rfc5424(path) => {
                path
            }
            Self::Stdout => Path::new("/dev/stdout"),
        }
    }

    /// The name of an output that cannot be read back; `None` for a file.
    #[doc(hidden)]
    pub const fn stream_name(&self) -> Option<&'static str> {
        match self {
            Self::File(_) => None,
            Self::Journal(_) => Some("systemd/journal"),
            Self::Syslog(_) | Self::Rfc5424(_) => Some("syslog"),
            Self::Stdout => Some("stdout"),
        }
    }
}

/// What happens while the output of the audit log fails or lags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditMode {
    /// Requests continue; lines that do not fit into the queue are dropped and counted.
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
        /// Write an audit log, one JSON line for each request: the path of a file, stdout,
        /// systemd/journal, syslog or syslog-rfc5424. The last three may be followed by :SOCKET.
        pub output: Option<AuditOutput> = Text("audit-log-output", "") as OUTPUT
            => |text| AuditOutput::parse(&text);
        /// What etcd does while the audit log cannot be written: drop keeps serving requests and
        /// counts the lost lines; refuse rejects the requests.
        pub mode: AuditMode = Text("audit-log-mode", "drop") => |text| AuditMode::parse(&text);
        /// YAML file with rules that select which requests the audit log records; reloaded on
        /// SIGHUP. By default, all requests are recorded.
        pub policy_file: Option<PathBuf> = Text("audit-log-policy-file", "");
        /// Rotation of the audit log file, in the same format as --log-rotation-config-json.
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
