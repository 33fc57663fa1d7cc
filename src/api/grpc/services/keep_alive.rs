//! Keep-alive streams. The renewals that arrive while one batch is confirmed form the next, so a stream costs one
//! round trip to a quorum for thousands of leases. Responses leave in the order of their requests.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use prost::Message;
use tonic::Status;

use super::lease::at_leader;
use crate::backend::Backend;
use crate::grpc::audit::Auditor;
use crate::grpc::call::{Call, Reply};
use crate::grpc::framing::frame::Frames;
use crate::grpc::identity::CallCredentials;
use crate::grpc::{CallBody, Shared};
use crate::{errors, header};
use etcd_base::types::ids::LeaseId;
use etcd_base::types::method::Method;
use etcd_net::transport::{Account, Charge};
use etcd_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, ResponseHeader};
use etcd_state::Demand;

/// The most renewals in one batch. Further requests wait under HTTP/2 flow control.
const MAX_BATCH: usize = 8192;
/// Memory is reserved for this many lease renewals at a time; the gRPC call prepays the first step.
const STEP: usize = 16;
/// The memory per renewal: its ID and TTL, and their copies in the messages to and from the leader.
const RENEWAL_BYTES: usize = 64;
/// A stream that renews after such a pause does so on a timer, and its client is in no hurry.
const PERIODIC_PAUSE: Duration = Duration::from_millis(400);

pub(crate) fn keep_alive(call: Call) -> Reply {
    let Call { frames, context: call_context } = call;
    let renewals = Renewals {
        shared: Arc::clone(&call_context.shared),
        credentials: call_context.credentials.clone(),
        auditor: call_context.meter.auditor.clone().map(Arc::from),
        account: call_context.account.clone(),
        frames,
        next: Batch::default(),
        end: None,
        in_flight: None,
        renewed: Renewed::default(),
        last_batch: None,
    };
    Box::pin(std::future::ready(call_context.stream(renewals)))
}

struct Renewals {
    shared: Arc<Shared>,
    credentials: CallCredentials,
    auditor: Option<Arc<Auditor>>,
    account: Account,
    frames: Frames<CallBody>,
    next: Batch,
    /// How the keep-alive request stream ended; reported after the renewals queued in `next`.
    end: Option<Result<(), Status>>,
    in_flight: Option<BoxFuture<'static, Renewed>>,
    renewed: Renewed,
    /// When the last batch was renewed.
    last_batch: Option<Instant>,
}

#[derive(Default)]
struct Batch {
    ids: Vec<LeaseId>,
    charge: Option<Charge>,
    /// Whether the batch may wait for the renewals of other streams.
    is_periodic: bool,
}

impl Batch {
    /// Reserves memory for one more lease renewal. Failing only makes the batch smaller.
    fn reserve(&mut self, account: &Account) -> bool {
        let bytes = self.ids.len() / STEP * STEP * RENEWAL_BYTES;
        match &mut self.charge {
            _ if self.ids.len() >= MAX_BATCH => false,
            None if bytes == 0 => true,
            None => account.charge(bytes).map(|charge| self.charge = Some(charge)).is_ok(),
            Some(charge) => charge.bytes() == bytes || charge.resize(bytes).is_ok(),
        }
    }
}

#[derive(Default)]
struct Renewed {
    header: Option<ResponseHeader>,
    ids: std::vec::IntoIter<LeaseId>,
    ttls: std::vec::IntoIter<i64>,
    /// An error that ends the keep-alive stream after the batch's successful renewals are sent.
    error: Option<Status>,
    _charge: Option<Charge>,
}

impl Iterator for Renewed {
    type Item = Result<LeaseKeepAliveResponse, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.ids.next().zip(self.ttls.next()) {
            Some((id, ttl)) => {
                Some(Ok(LeaseKeepAliveResponse { header: self.header, id: id.0, ttl }))
            }
            // An idle keep-alive stream holds no memory of its last batch of renewals.
            None => std::mem::take(self).error.map(Err),
        }
    }
}

impl Renewals {
    /// Moves the requests that have arrived into the next batch.
    fn read_requests(&mut self, context: &mut Context<'_>) {
        let mut requests = 0;
        let mut bytes = 0;
        while self.end.is_none() && self.next.reserve(&self.account) {
            let Poll::Ready(message) = self.frames.poll_next(context) else { break };
            if let Some(Ok(message)) = &message {
                requests += 1;
                bytes += message.len();
            }
            match message.map(|message| self.decode(message?)) {
                Some(Ok(id)) => self.next.ids.push(id),
                Some(Err(status)) => self.end = Some(Err(status)),
                None => self.end = Some(Ok(())),
            }
        }
        self.credentials.count_received(&self.shared.backend, requests, bytes, None);
    }

    fn decode(&self, message: Bytes) -> Result<LeaseId, Status> {
        self.shared.metrics.received(Method::LeaseKeepAlive, message.len());
        let request = LeaseKeepAliveRequest::decode(message);
        request.map(|request| LeaseId(request.id)).map_err(|error| errors::undecodable(&error))
    }
}

impl Stream for Renewals {
    type Item = Result<LeaseKeepAliveResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if let Some(response) = this.renewed.next() {
                return Poll::Ready(Some(response));
            }
            // Read even while a batch is in flight: a WebSocket hands over one request at a time.
            this.read_requests(context);
            if let Some(in_flight) = &mut this.in_flight {
                this.renewed = ready!(in_flight.as_mut().poll(context));
                this.in_flight = None;
                this.last_batch = Some(Instant::now());
            } else if this.next.ids.is_empty() {
                let Some(end) = &this.end else { return Poll::Pending };
                return Poll::Ready(end.clone().err().map(Err));
            } else {
                let shared = Arc::clone(&this.shared);
                let credentials = this.credentials.clone();
                let is_periodic =
                    this.last_batch.is_some_and(|last| Instant::now() - last >= PERIODIC_PAUSE);
                let batch = Batch { is_periodic, ..std::mem::take(&mut this.next) };
                let auditor = this.auditor.clone();
                this.in_flight = Some(match credentials.trace() {
                    None => Box::pin(renew(shared, credentials, auditor, batch)),
                    Some(_) => Box::pin(renew_traced(shared, credentials, auditor, batch)),
                });
            }
        }
    }
}

/// [`renew`] with a span for each renewed lease.
async fn renew_traced(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    auditor: Option<Arc<Auditor>>,
    batch: Batch,
) -> Renewed {
    let began = SystemTime::now();
    let renewed = renew(shared, credentials.clone(), auditor, batch).await;
    if let Some(trace) = credentials.trace() {
        renewed.ids.as_slice().iter().for_each(|id| trace.lease_renewed(id.0, began));
    }
    renewed
}

/// Renews the leases of a batch up to the first that the caller may not renew.
async fn renew(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    auditor: Option<Arc<Auditor>>,
    batch: Batch,
) -> Renewed {
    let Batch { mut ids, charge, is_periodic } = batch;
    let backend = &shared.backend;
    // As in etcd, the header is taken before the renewal, so that its revision is not newer than
    // the renewal.
    let header = header::now(backend);
    let mut error = None;
    if let Some((index, status)) = first_denied(backend, &credentials, &ids).await {
        if let Some((auditor, id)) = auditor.as_ref().zip(ids.get(index)) {
            auditor.denied_renewal(*id, &status);
        }
        ids.truncate(index);
        error = Some(status);
    }
    if let Some(auditor) = auditor
        && let Err(status) = Box::pin(auditor.renewals(&ids)).await
    {
        ids.clear();
        error = Some(status);
    }
    let mut ttls = Vec::new();
    if !ids.is_empty() {
        let lessor = &backend.lessor;
        let renew = || async {
            if is_periodic {
                lessor.renew_with_others(&ids).await
            } else {
                lessor.renew(&ids).await
            }
        };
        match at_leader(backend, renew).await {
            Ok(renewed) => ttls = renewed,
            Err(failure) => error = Some(errors::of_renewal(failure)),
        }
    }
    Renewed { header, ids: ids.into_iter(), ttls: ttls.into_iter(), error, _charge: charge }
}

/// Finds the first lease that the caller may not renew. The token is verified once per batch.
async fn first_denied(
    backend: &Backend,
    credentials: &CallCredentials,
    ids: &[LeaseId],
) -> Option<(usize, Status)> {
    if !backend.reader.is_auth_enabled() {
        return None;
    }
    let caller = match credentials.resolve(backend).await {
        Ok(caller) => caller,
        Err(status) => return Some((0, status)),
    };
    ids.iter().enumerate().find_map(|(index, id)| {
        let denied = backend.reader.authorize(&caller, Demand::RenewLease(*id)).err()?;
        Some((index, errors::of_apply(denied)))
    })
}
