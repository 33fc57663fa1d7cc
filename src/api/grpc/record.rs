//! What is recorded about a call besides metrics: its user, its trace, and the log line of an
//! administrative call.

use std::sync::{Arc, OnceLock};

use http::request::Parts;
use tonic::Code;

use super::spans::CallTrace;
use crate::api::{Backend, errors};
use crate::transport::Identity;
use crate::types::method::{Audit, Method};

/// The record of a call that is audited or traced. Other calls have none, and pay only for an empty `Option`.
pub(super) struct CallRecord {
    method: Method,
    caller: Option<Identity>,
    /// The user who made the call, once identified.
    pub(super) user: OnceLock<Arc<str>>,
    pub(super) trace: Option<CallTrace>,
}

impl CallRecord {
    /// `is_audited` says that the audit log wants to know the user.
    pub(super) fn start(
        backend: &Backend,
        method: Method,
        head: &Parts,
        is_audited: bool,
    ) -> Option<Arc<Self>> {
        let trace =
            backend.tracer.as_ref().and_then(|tracer| CallTrace::start(tracer, method, head));
        let is_logged = method.audit() == Audit::Logged;
        (trace.is_some() || is_logged || is_audited).then(|| {
            let caller = is_logged.then(|| head.extensions.get().cloned()).flatten();
            Arc::new(Self { method, caller, user: OnceLock::new(), trace })
        })
    }

    /// Ends the trace and logs an administrative call, whether the call succeeded or not.
    pub(super) fn finish(&self, code: Code) {
        if let Some(trace) = &self.trace {
            trace.finish(code);
        }
        if self.method.audit() == Audit::Logged {
            self.audit(code);
        }
    }

    fn audit(&self, code: Code) {
        let certificate = self.caller.as_ref().and_then(|caller| caller.certificate.as_deref());
        tracing::info!(
            logger = "audit",
            method = self.method.name(),
            code = errors::code_label(code),
            user = self.user.get().map_or("", |name| name),
            "common-name" = certificate.map_or("", |certificate| &certificate.common_name),
            uris = certificate.map(|certificate| certificate.uris.join(",")).unwrap_or_default(),
            serial = certificate
                .map(|certificate| crate::types::hex::hex(&certificate.serial))
                .unwrap_or_default(),
            "remote-addr" = self.caller.as_ref().map_or("", |caller| &caller.remote),
            "administrative call"
        );
    }
}
