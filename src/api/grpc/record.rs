//! What is recorded about a call besides metrics: its user, its trace, its traffic for
//! `Load.Activity`, and the log line of an administrative call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::request::Parts;
use tonic::Code;

use super::identity::CallCredentials;
use super::request_keys::KeyLayout;
use super::spans::CallTrace;
use crate::activity::{ClientNames, Operation};
use crate::{Backend, errors};
use etcd_base::types::method::{Audit, Kind, Method};
use etcd_net::transport::Identity;
use etcd_proto::load::Traffic;

/// The record of a call that is audited, traced or counted. Other calls have none, and pay only for
/// an empty `Option`.
pub(super) struct CallRecord {
    method: Method,
    caller: Option<Identity>,
    /// The user who made the call, once identified.
    pub(super) user: OnceLock<Arc<str>>,
    pub(super) trace: Option<CallTrace>,
    /// The keys that the revocation of a lease has deleted, for the audit log.
    pub(super) revoked_keys: OnceLock<Vec<Bytes>>,
    /// Whom the traffic counts for; `None` if it is not counted.
    client: Option<CallCredentials>,
    /// Whether a limit has held up a unary call, which is counted when it ends.
    is_limited: AtomicBool,
    has_counted_request: AtomicBool,
}

impl CallRecord {
    /// `is_audited` says that the audit log wants to know the user.
    pub(super) fn start(
        backend: &Backend,
        method: Method,
        head: &Parts,
        credentials: &CallCredentials,
        is_audited: bool,
    ) -> Option<Arc<Self>> {
        let trace =
            backend.tracer.as_ref().and_then(|tracer| CallTrace::start(tracer, method, head));
        let is_logged = method.audit() == Audit::Logged;
        // A stream may last until somebody views the activity.
        let is_counted = (method.kind() != Kind::Unary || backend.activity.is_viewed())
            && method != Method::Activity;
        (trace.is_some() || is_logged || is_audited || is_counted).then(|| {
            let caller = is_logged.then(|| head.extensions.get().cloned()).flatten();
            let client = is_counted.then(|| credentials.clone());
            let (user, revoked_keys, is_limited, has_counted_request) = Default::default();
            Arc::new(Self {
                method,
                caller,
                user,
                trace,
                revoked_keys,
                client,
                is_limited,
                has_counted_request,
            })
        })
    }

    /// Counts traffic of the call for its client and method, and for the keys in `request`.
    pub(super) fn count(&self, backend: &Backend, mut traffic: Traffic, request: Option<&[u8]>) {
        let Some(client) = &self.client else { return };
        if traffic.requests > 0 {
            self.has_counted_request.store(true, Ordering::Relaxed);
        }
        if !backend.activity.is_viewed() {
            return;
        }
        // Usually a permission check has found the user, which spares a second token check.
        if traffic.requests > 0
            && self.user.get().is_none()
            && let Some(user) = client.user(backend)
        {
            let _ = self.user.set(user);
        }
        traffic.limited += u64::from(self.is_limited.load(Ordering::Relaxed));
        let names = ClientNames::new(self.user.get().map(|user| &**user), client.connection());
        let keys = KeyLayout::of(self.method).zip(request);
        let keys = keys.map(|(layout, request)| move || layout.keys(request));
        backend.activity.count(names, Operation::grpc(self.method), traffic, keys);
    }

    pub(super) fn has_counted_request(&self) -> bool {
        self.has_counted_request.load(Ordering::Relaxed)
    }

    pub(super) fn count_limited(&self, backend: &Backend) {
        if self.method.kind() == Kind::Unary {
            self.is_limited.store(true, Ordering::Relaxed);
        } else {
            self.count(backend, Traffic { limited: 1, ..Traffic::default() }, None);
        }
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
                .map(|certificate| etcd_base::types::hex::hex(&certificate.serial))
                .unwrap_or_default(),
            "remote-addr" = self.caller.as_ref().map_or("", |caller| &caller.remote),
            "administrative call"
        );
    }
}
