//! Handles SIGHUP: reloads certificates, JWT keys, the log level and the audit policy, and
//! reopens the log files.

use super::Reread;
use super::auth_tokens::Authenticators;
use super::service_status::StatusReporter;
use super::start::Running;
use etcd_audit::AuditLog;
use etcd_base::telemetry::logging::LogHandle;
use etcd_net::transport::Credentials;

pub(super) struct Reloader<'a> {
    log: LogHandle,
    credentials: Vec<Credentials>,
    access: Authenticators,
    audit: Option<AuditLog>,
    reporter: StatusReporter,
    reread: &'a Reread<'a>,
}

impl<'a> Reloader<'a> {
    pub(super) fn new(log: LogHandle, running: &Running, reread: &'a Reread<'a>) -> Self {
        let credentials = running.credentials.clone();
        let reporter = running.reporter.clone();
        let access = running.access.clone();
        let audit = running.audit.clone();
        Self { log, credentials, access, audit, reporter, reread }
    }

    /// Reloads log and credentials; a part that fails to load is logged and keeps its old value.
    pub(super) fn reload(&self) {
        self.reporter.reloading();
        tracing::info!("received signal; reloading certificates, log level and log files");
        self.log.reopen();
        let renewed = [self.audit(), self.level(), self.certificates(), self.keys()];
        self.reporter.ready(if renewed.contains(&false) {
            "; the last reload failed, see the log"
        } else {
            ""
        });
    }

    /// Applies the log level of the current configuration; other settings need a restart.
    fn level(&self) -> bool {
        let loaded = match (self.reread)() {
            Ok(loaded) => loaded,
            Err(exit) => {
                let error = exit.stderr.trim();
                tracing::error!(
                    error,
                    "kept the log level: the reloaded configuration is invalid \
                     or unreadable"
                );
                return false;
            }
        };
        let level = loaded.config.log.level.as_str();
        match self.log.set_level(level) {
            Ok(()) => true,
            Err(error) => {
                tracing::error!(%error, "kept the log level");
                false
            }
        }
    }

    fn audit(&self) -> bool {
        let Some(Err(error)) = self.audit.as_ref().map(AuditLog::reload) else { return true };
        tracing::error!(%error, "kept the old audit policy");
        false
    }

    fn keys(&self) -> bool {
        let Some(keys) = self.access.keys() else { return true };
        // Reloading the JWT keys logs its own errors.
        keys.reload().is_ok()
    }

    fn certificates(&self) -> bool {
        let errors: Vec<_> =
            self.credentials.iter().filter_map(|credential| credential.reload().err()).collect();
        for error in &errors {
            tracing::error!(%error, "kept the old certificates: the new certificate files are \
                 invalid or unreadable");
        }
        errors.is_empty()
    }
}
