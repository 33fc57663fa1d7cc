//! Records gRPC calls in the audit log, also those that come through the JSON gateway.

pub(super) mod request;

use std::sync::Arc;

use bytes::Bytes;
use http::Extensions;
use prost::Message;
use prost::encoding::decode_varint;
use tonic::{Code, Status};

use super::framing::body::Encoded;
use super::identity::CallCredentials;
use crate::{Backend, errors};
use etcd_audit::{AuditLog, Entry, Key, Kind, OK, Pending, Receipt};
use etcd_base::types::ids::LeaseId;
use etcd_base::types::method::{self, Method};
use etcd_base::types::range::KeyRange;
use etcd_net::transport::Identity;
use etcd_proto::etcdserverpb::ResponseHeader;

/// The extension by which the JSON gateway names the API that a call came through.
#[derive(Clone, Copy)]
pub(crate) struct Via(pub(crate) &'static str);

/// Who calls which method; makes the entries of a call's requests.
#[derive(Clone)]
pub(super) struct Auditor {
    log: AuditLog,
    backend: Arc<Backend>,
    /// `None` if the path names no method.
    method: Option<Method>,
    api: &'static str,
    caller: Option<Identity>,
    credentials: CallCredentials,
}

/// Whether the audit log is on and may record a call of `method`.
pub(super) fn is_wanted(backend: &Backend, method: Method) -> bool {
    let Some((log, kind)) = backend.audit.as_ref().zip(request::kind(method)) else { return false };
    // Two methods have requests of several kinds, and a stream may outlive the policy.
    matches!(method, Method::Txn | Method::Alarm)
        || method.kind() == method::Kind::BidiStream
        || log.may_record(kind)
}

/// Whether `etcdctl endpoint health` makes such a request: it lists members and alarms, and reads
/// the key `health`.
fn is_health_check(method: Method, entry: &Entry) -> bool {
    match (method, &entry.keys[..]) {
        (Method::Range, [Key { range: KeyRange::Single(key), .. }]) => key == "health",
        (Method::Alarm | Method::MemberList, _) => entry.kind == Kind::Read,
        _ => false,
    }
}

impl Auditor {
    /// `None` if the audit log is off or never records the method.
    pub(super) fn new(
        backend: &Arc<Backend>,
        method: Option<Method>,
        extensions: &Extensions,
        credentials: CallCredentials,
    ) -> Option<Self> {
        let is_exempt = method.is_some_and(|method| request::kind(method).is_none());
        let log = backend.audit.clone().filter(|_| !is_exempt)?;
        let api = extensions.get().map_or("grpc", |Via(api)| *api);
        let caller = extensions.get().cloned();
        Some(Self { log, backend: Arc::clone(backend), method, api, caller, credentials })
    }

    /// Starts the entry of a request that is not decoded yet.
    pub(super) fn into_call(self) -> AuditedCall {
        let Self { log, backend, method, api, caller, credentials } = self;
        let kind = method.and_then(request::kind).unwrap_or(Kind::Read);
        let mut entry = Entry::new(kind, api, method.map_or("Unknown", Method::name), caller);
        entry.may_touch_any_key();
        AuditedCall { pending: Pending::new(log, entry), method, backend, credentials }
    }

    /// Starts the entry of one request in a stream, unless the policy records no reads.
    pub(super) fn stream_request(&self) -> Option<AuditedCall> {
        let mut call = self.log.may_record(Kind::Read).then(|| self.clone().into_call())?;
        call.entry().scope = None;
        Some(call)
    }

    /// Records renewals that are about to be made.
    pub(super) async fn renewals(&self, ids: &[LeaseId]) -> Result<(), Status> {
        let mut receipts = Vec::new();
        for id in ids {
            let Some(mut call) = self.stream_request() else { break };
            call.entry().lease(id.0);
            call.begin().await?;
            receipts.extend(call.end(None));
        }
        for receipt in receipts {
            receipt.stored().await.map_err(errors::unrecorded)?;
        }
        Ok(())
    }

    pub(super) fn denied_renewal(&self, id: LeaseId, status: &Status) {
        if let Some(mut call) = self.stream_request() {
            call.entry().lease(id.0);
            call.refuse(status);
        }
    }

    /// Records the end of a stream, if an error has ended it.
    pub(super) fn end_stream(self, status: &Status) {
        if !matches!(status.code(), Code::Ok | Code::Cancelled) {
            let mut call = self.into_call();
            call.entry().flag("stream_ended", true);
            call.refuse(status);
        }
    }
}

/// A request whose result is not recorded yet. Dropped, it is recorded as cancelled.
pub(crate) struct AuditedCall {
    pending: Pending,
    method: Option<Method>,
    backend: Arc<Backend>,
    credentials: CallCredentials,
}

impl AuditedCall {
    pub(super) fn entry(&mut self) -> &mut Entry {
        &mut self.pending.entry
    }

    /// Adds what the encoded request names.
    pub(super) fn describe(&mut self, message: &Bytes) {
        if let Some(method) = self.method {
            let max_txn_ops = self.backend.settings.max_txn_ops;
            // The handler reports a request that cannot be decoded.
            let _ =
                request::describe(&mut self.pending.entry, method, message.clone(), max_txn_ops);
            self.pending.is_health_check = is_health_check(method, &self.pending.entry);
        }
    }

    pub(super) fn refuses(&self) -> bool {
        self.pending.refuses()
    }

    /// Call before the request is executed; see [`Pending::begin`].
    pub(super) async fn begin(&mut self) -> Result<(), Status> {
        if !self.refuses() {
            return Ok(());
        }
        if self.credentials.identified().is_none() {
            // The policy needs the user. The handler reports an invalid token.
            let _ = self.credentials.resolve(&self.backend).await;
        }
        self.identify();
        let begun = self.pending.begin().await.map_err(errors::unrecorded);
        begun.inspect_err(|status| self.refuse(status))
    }

    /// Records the result of a unary call.
    pub(super) fn respond(&mut self, result: &Result<Encoded, Status>) -> Option<Receipt> {
        if let Ok(encoded) = result {
            let header_bytes = encoded.with_head(|head| self.describe_response(head));
            if self.method == Some(Method::Range) && header_bytes != Some(encoded.len()) {
                // The key exists, and its value must not be read unrecorded.
                self.pending.is_health_check = false;
            }
        }
        self.end(result.as_ref().err())
    }

    /// Records that a stream or watcher is opened or refused, and waits until the client may know.
    pub(super) async fn open(&mut self, error: Option<&Status>) -> Result<(), Status> {
        if error.is_none() {
            let revision = self.backend.reader.revision();
            self.entry().number("revision", revision);
        }
        match self.end(error) {
            Some(receipt) => receipt.stored().await.map_err(errors::unrecorded),
            None => Ok(()),
        }
    }

    /// Records an error that reveals nothing stored, so its response need not wait for the line.
    pub(crate) fn refuse(&mut self, status: &Status) {
        let _unheeded = self.end(Some(status));
    }

    /// Records nothing: the request has another entry from here on.
    pub(crate) fn discard(mut self) {
        self.pending.discard();
    }

    fn end(&mut self, error: Option<&Status>) -> Option<Receipt> {
        self.identify();
        if let Some(reason) = error.and_then(errors::recordable_text) {
            self.entry().text("error", reason);
        }
        self.pending.end(error.map_or(OK, |status| errors::code_label(status.code())))
    }

    fn identify(&mut self) {
        if self.pending.entry.user.is_none() && !self.pending.has_ended() {
            self.pending.entry.user = self.credentials.user(&self.backend);
        }
    }

    /// Reads the header, which is the first field of every response, and the number after it. Returns
    /// where the header ends.
    fn describe_response(&mut self, framed: &[u8]) -> Option<usize> {
        const HEADER: &[u8] = &[1 << 3 | 2];
        const NUMBER: &[u8] = &[2 << 3];
        let mut rest = framed.get(5..)?.strip_prefix(HEADER)?;
        let header = ResponseHeader::decode_length_delimited(&mut rest).ok()?;
        let header_bytes = framed.len() - rest.len();
        let number = rest.strip_prefix(NUMBER).and_then(|mut rest| decode_varint(&mut rest).ok());
        let number = number.unwrap_or_default().cast_signed();
        let entry = &mut self.pending.entry;
        if header.revision != 0 {
            entry.number("revision", header.revision);
        }
        match self.method? {
            Method::Txn => entry.flag("succeeded", number != 0),
            Method::DeleteRange => entry.number("deleted", number),
            Method::LeaseGrant => entry.lease(number),
            Method::LeaseRevoke => {
                entry.deleted_with_lease(self.credentials.record.as_ref()?.revoked_keys.get()?);
            }
            _ => {}
        }
        Some(header_bytes)
    }
}

impl Drop for AuditedCall {
    fn drop(&mut self) {
        self.identify();
    }
}
