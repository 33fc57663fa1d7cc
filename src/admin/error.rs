//! Why a command failed, and the message and the exit code that follow from it.

use std::path::Path;

use serde_json::{Value, json};

use etcd_command::go_flags::{Output, USAGE_EXIT_CODE};
use etcd_command::guard::GuardError;
use etcd_config::Exit;
use etcd_installation::{CertTask, RotationStep};
use etcd_pki::certs::CertError;

#[derive(Debug)]
pub(crate) enum CommandError {
    /// The command line is invalid.
    Usage(String),
    Failed(String),
    /// A failure that a new token from a member repairs.
    NeedsToken(String),
    /// A failure, and what repairs it in the command's certificate directory.
    Repairable(String, CertTask<'static>),
    /// The configuration loader ended the command with its own output, such as an error or help.
    Ended(Exit),
}

impl From<CertError> for CommandError {
    fn from(error: CertError) -> Self {
        let task = match error {
            CertError::Ended { .. } => CertTask::RotateCas(RotationStep::Start),
            CertError::ShutOut { .. } => CertTask::RenewNow { name: "NAME" },
            _ => return Self::Failed(error.to_string()),
        };
        Self::Repairable(error.to_string(), task)
    }
}

impl From<etcd_pki::certs::InvalidCertificate> for CommandError {
    fn from(error: etcd_pki::certs::InvalidCertificate) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<etcd_pki::issuer::IssuerError> for CommandError {
    fn from(error: etcd_pki::issuer::IssuerError) -> Self {
        match error {
            etcd_pki::issuer::IssuerError::Certs(error) => error.into(),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<etcd_storage::StorageError> for CommandError {
    fn from(error: etcd_storage::StorageError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<etcd_snapshot::SnapshotError> for CommandError {
    fn from(error: etcd_snapshot::SnapshotError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<etcd_cluster::startup::RejoinError> for CommandError {
    fn from(error: etcd_cluster::startup::RejoinError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<etcd_installation::EditError> for CommandError {
    fn from(error: etcd_installation::EditError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<GuardError> for CommandError {
    fn from(error: GuardError) -> Self {
        match error {
            GuardError::UnknownHarm(_) => Self::Usage(error.to_string()),
            GuardError::Refused(_) | GuardError::Declined => Self::Failed(error.to_string()),
        }
    }
}

impl CommandError {
    /// The `outcome` of a command, followed by why the server refuses the settings.
    pub(crate) fn of_settings(outcome: &str, exit: &Exit) -> Self {
        Self::Failed(format!("{outcome}: {}", config_errors(&exit.stderr)))
    }

    /// What the error says, without the usage text or the log format of the configuration loader.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Ended(exit) => config_errors(&exit.stderr),
            Self::Usage(message)
            | Self::Failed(message)
            | Self::NeedsToken(message)
            | Self::Repairable(message, _) => message.clone(),
        }
    }

    /// Puts `preface` before the message. A command that repairs the error is still added later.
    pub(crate) fn after(self, preface: &str) -> Self {
        let message = format!("{preface} {}", self.message());
        match self {
            Self::Repairable(_, task) => Self::Repairable(message, task),
            _ => Self::Failed(message),
        }
    }

    pub(crate) fn with_advice(self, pki_dir: &Path) -> Self {
        match self {
            Self::Repairable(message, task) => {
                Self::Failed(format!("{message}: {}", task.command(pki_dir)))
            }
            other => other,
        }
    }

    pub(crate) fn finish(self, program: &str, output: Output) -> Exit {
        let needs_token = matches!(self, Self::NeedsToken(_));
        let (code, message) = match self {
            // The server's usage text does not mention the command's own flags.
            Self::Ended(exit) if output == Output::Text && exit.code == USAGE_EXIT_CODE => {
                let stderr = format!("{}hint: `{program} --help` lists the flags\n", exit.stderr);
                return Exit { stderr, ..exit };
            }
            Self::Ended(exit) if output == Output::Text || exit.code == 0 => return exit,
            Self::Ended(exit) => (exit.code, config_errors(&exit.stderr)),
            Self::Usage(message) => (USAGE_EXIT_CODE, message),
            Self::Failed(message) | Self::NeedsToken(message) | Self::Repairable(message, _) => {
                (1, message)
            }
        };
        let mut exit = output.error(program, code, &message);
        if needs_token && output == Output::Json {
            exit.stdout = format!("{:#}\n", json!({ "error": message, "needs_token": true }));
        }
        exit
    }
}

/// Extracts the `error` fields from the configuration loader's JSON log lines. For other output
/// returns the first line, since the rest is the usage text.
fn config_errors(lines: &str) -> String {
    let error_of = |line: &str| {
        let line: Value = serde_json::from_str(line).ok()?;
        Some(line.get("error")?.as_str()?.to_owned())
    };
    let config_errors: Vec<String> = lines.lines().filter_map(error_of).collect();
    if config_errors.is_empty() {
        return lines.lines().next().unwrap_or_default().to_owned();
    }
    config_errors.join("; ")
}
