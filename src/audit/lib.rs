//! The audit log: one JSON line for each request, chained by hash.
//!
//! A handler describes its request in an [`Entry`] and holds it in a [`Pending`] until the result
//! is known. If the policy selects the entry, its line joins a bounded queue. One thread numbers,
//! hashes and writes all that is queued. docs/reference/audit.md has the format and the guarantees.

mod chain;
mod entry;
mod file;
mod json;
mod pending;
mod policy;
mod queue;
mod rotated;
mod socket;
mod stdout;
mod syslog;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;

pub use entry::{Access, Entry, Key, Kind, OK};
pub use pending::{Pending, Receipt, Unrecorded};
pub use rotated::{Siblings, in_order, open_log, siblings};
pub use verify::{Report, Verifier};

use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::{IntCounter, Registry};
use etcd_base::types::hex::hex;
use etcd_config::{Audit, AuditMode, AuditOutput};
use etcd_net::transport::CertificateEvent;
use policy::Policy;
use queue::{Priority, Queue};
use writer::Writer;

/// Why the audit log cannot be opened, or its policy not loaded.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error("cannot open the audit log {output:?}: {source}")]
    Open { output: PathBuf, source: io::Error },
    #[error("cannot use the audit policy {path:?}: {reason}")]
    Policy { path: PathBuf, reason: String },
    #[error("cannot start the thread of the audit log: {0}")]
    Thread(io::Error),
}

/// A handle to the audit log; clones share it.
#[derive(Clone)]
pub struct AuditLog {
    inner: Arc<Inner>,
}

struct Inner {
    queue: Arc<Queue>,
    mode: AuditMode,
    policy: ArcSwap<Policy>,
    policy_file: Option<PathBuf>,
    refused: IntCounter,
}

impl AuditLog {
    /// Opens the output and starts its thread, which ends in the last stage of a shutdown. Returns
    /// `None` if the settings name no output. `member` is written into every line.
    pub fn start(
        settings: &Audit,
        member: &str,
        registry: &Registry,
        supervisor: &Supervisor,
    ) -> Result<Option<Self>, AuditError> {
        let Some(output) = &settings.output else { return Ok(None) };
        let policy = Policy::load(settings.policy_file.as_deref())?;
        let queue = Arc::new(Queue::new(registry));
        let mut writer = open(output, settings, member, &queue, registry)?;
        let mut first = Entry::of_log(entry::START);
        first.text("mode", settings.mode.as_str());
        if let Some(name) = output.stream_name() {
            first.text("output", name);
        }
        policy.describe(&mut first);
        writer.begin(first);
        let write = move |_| writer.run();
        supervisor.thread("audit", Stage::Storage, write).map_err(AuditError::Thread)?;
        let stop = supervisor.stop_token(Stage::Storage);
        let closed = Arc::clone(&queue);
        supervisor.spawn("audit-stop", Stage::Storage, async move {
            stop.stopped().await;
            closed.close();
        });
        let inner = Inner {
            queue,
            mode: settings.mode,
            policy: ArcSwap::from_pointee(policy),
            policy_file: settings.policy_file.clone(),
            refused: registry.counter(
                "etcd_rs_audit_refused_requests_total",
                "The total number of requests that failed because they could not be recorded in \
                 the audit log.",
            ),
        };
        Ok(Some(Self { inner: Arc::new(inner) }))
    }

    /// Whether the policy selects any request of this kind.
    pub fn may_record(&self, kind: Kind) -> bool {
        self.inner.policy.load().may_select(kind)
    }

    /// Whether requests wait for their lines, and fail without them.
    pub fn refuses(&self) -> bool {
        self.inner.mode == AuditMode::Refuse
    }

    /// Records what has happened already, if the policy selects it. Never waits.
    pub fn record(&self, entry: &Entry, result: &str) {
        if self.selects(entry) {
            self.inner.queue.push(&entry.render(result), Priority::Droppable, None);
        }
    }

    pub fn record_certificate_event(&self, event: &CertificateEvent<'_>) {
        let mut entry = Entry::new(Kind::Admin, "tls", event.name, None);
        if let Some(certificate) = event.certificate {
            entry.text("subject", &certificate.subject);
            entry.text("serial", &hex(&certificate.serial));
            if !certificate.user().is_empty() {
                entry.text("certificate", certificate.user());
            }
        }
        event.fields.iter().for_each(|(name, value)| entry.text(name, value));
        self.record(&entry, if event.is_refusal { "Refused" } else { OK });
    }

    /// Reopens the output and rereads the policy. A policy with errors leaves the old one in force.
    pub fn reload(&self) -> Result<(), AuditError> {
        let inner = &*self.inner;
        inner.queue.reopen();
        let loaded = Policy::load(inner.policy_file.as_deref());
        let loaded = loaded.map(|policy| inner.policy.store(Arc::new(policy)));
        let mut entry = Entry::of_log("Reload");
        inner.policy.load().describe(&mut entry);
        if let Err(error) = &loaded {
            entry.text("error", &error.to_string());
        }
        let result = if loaded.is_ok() { OK } else { "Refused" };
        inner.queue.push(&entry.render(result), Priority::Kept, None);
        loaded
    }

    fn selects(&self, entry: &Entry) -> bool {
        self.inner.policy.load().selects(entry)
    }
}

fn open(
    output: &AuditOutput,
    settings: &Audit,
    member: &str,
    queue: &Arc<Queue>,
    registry: &Registry,
) -> Result<Writer, AuditError> {
    let opened = match output {
        AuditOutput::File(path) => file::open(path, &settings.rotation_config_json),
        AuditOutput::Journal(path) => socket::open(path, socket::Protocol::Journal),
        AuditOutput::Syslog(path) => socket::open(path, socket::Protocol::Syslog),
        AuditOutput::Rfc5424(path) => socket::open(path, socket::Protocol::Rfc5424),
        AuditOutput::Stdout => stdout::open(),
    };
    let failed = |source| AuditError::Open { output: output.path().to_path_buf(), source };
    let (output, tail) = opened.map_err(failed)?;
    Ok(Writer::new(output, tail, member, settings.mode, Arc::clone(queue), registry))
}
