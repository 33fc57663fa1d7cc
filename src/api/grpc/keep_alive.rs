//! Keep-alive streams. The renewals that arrive while one batch is confirmed form the next, so a stream costs one
//! round trip to a quorum for thousands of leases. Responses leave in the order of their requests.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use hyper::body::Body;
use prost::Message;
use tonic::Status;

use super::Shared;
use super::call::{Call, Reply};
use super::frame::Frames;
use super::identity::CallCredentials;
use super::lease::at_leader;
use crate::api::backend::Backend;
use crate::api::{header, status};
use crate::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, ResponseHeader};
use crate::state::Demand;
use crate::transport::{Account, Charge};
use crate::types::ids::LeaseId;
use crate::types::method::Method;

/// Renewals in one batch. Further requests stay in the connection, under its flow control.
const MAX_BATCH: usize = 8192;
/// A batch grows by so many renewals at a time. The first step is covered by the charge for the call.
const STEP: usize = 16;
/// The ID and the TTL of a renewal, and their copies in the messages to and from the leader.
const RENEWAL_BYTES: usize = 64;

pub(super) fn keep_alive<B>(call: Call<B>) -> Reply
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let Call { frames, ticket } = call;
    let renewals = Renewals {
        shared: Arc::clone(&ticket.shared),
        credentials: ticket.credentials.clone(),
        account: ticket.account.clone(),
        frames,
        next: Batch::default(),
        end: None,
        in_flight: None,
        renewed: Renewed::default(),
    };
    Box::pin(std::future::ready(ticket.stream(renewals)))
}

/// The responses of one stream.
struct Renewals<B> {
    shared: Arc<Shared>,
    credentials: CallCredentials,
    account: Account,
    frames: Frames<B>,
    next: Batch,
    /// How the requests ended, behind those in `next`.
    end: Option<Result<(), Status>>,
    in_flight: Option<BoxFuture<'static, Renewed>>,
    renewed: Renewed,
}

#[derive(Default)]
struct Batch {
    ids: Vec<LeaseId>,
    charge: Option<Charge>,
}

impl Batch {
    /// Whether one more renewal fits. A connection that is short of memory gets smaller batches, not an error.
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

/// The result of a batch.
#[derive(Default)]
struct Renewed {
    header: Option<ResponseHeader>,
    ids: std::vec::IntoIter<LeaseId>,
    ttls: std::vec::IntoIter<i64>,
    /// Ends the stream after the responses.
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
            // An idle stream holds no memory of its last batch.
            None => std::mem::take(self).error.map(Err),
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Renewals<B> {
    /// Moves the requests that have arrived into the next batch.
    fn read_requests(&mut self, context: &mut Context<'_>) {
        while self.end.is_none() && self.next.reserve(&self.account) {
            let Poll::Ready(message) = self.frames.poll_next(context) else { return };
            match message.map(|message| self.decode(message?)) {
                Some(Ok(id)) => self.next.ids.push(id),
                Some(Err(status)) => self.end = Some(Err(status)),
                None => self.end = Some(Ok(())),
            }
        }
    }

    fn decode(&self, message: Bytes) -> Result<LeaseId, Status> {
        self.shared.metrics.received(Method::LeaseKeepAlive, message.len());
        let request = LeaseKeepAliveRequest::decode(message);
        request.map(|request| LeaseId(request.id)).map_err(|error| status::undecodable(&error))
    }
}

impl<B: Body<Data = Bytes> + Unpin> Stream for Renewals<B> {
    type Item = Result<LeaseKeepAliveResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if let Some(response) = this.renewed.next() {
                return Poll::Ready(Some(response));
            }
            // Also while a batch is in flight: a websocket hands over one request at a time.
            this.read_requests(context);
            if let Some(in_flight) = &mut this.in_flight {
                this.renewed = ready!(in_flight.as_mut().poll(context));
                this.in_flight = None;
            } else if this.next.ids.is_empty() {
                let Some(end) = &this.end else { return Poll::Pending };
                return Poll::Ready(end.clone().err().map(Err));
            } else {
                let (shared, credentials) = (Arc::clone(&this.shared), this.credentials.clone());
                let batch = std::mem::take(&mut this.next);
                this.in_flight = Some(Box::pin(renew(shared, credentials, batch)));
            }
        }
    }
}

/// Renews the leases of a batch up to the first that the caller may not renew.
async fn renew(shared: Arc<Shared>, credentials: CallCredentials, batch: Batch) -> Renewed {
    let Batch { mut ids, charge } = batch;
    let backend = &shared.backend;
    // Taken before the renewal, as in etcd: the client may rely on nothing newer.
    let header = header::now(backend);
    let mut error = None;
    if let Some((index, status)) = first_denied(backend, &credentials, &ids).await {
        ids.truncate(index);
        error = Some(status);
    }
    let mut ttls = Vec::new();
    if !ids.is_empty() {
        match at_leader(backend, || backend.lessor.renew(&ids)).await {
            Ok(renewed) => ttls = renewed,
            Err(failure) => error = Some(status::of_renewal(failure)),
        }
    }
    Renewed { header, ids: ids.into_iter(), ttls: ttls.into_iter(), error, _charge: charge }
}

/// The token is verified once for the batch; each lease is checked against the local users and roles.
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
        Some((index, status::of_apply(denied)))
    })
}
