//! One call: its terms, its counters, and the ways it may run.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, TryStreamExt};
use http::Response;
use prost::Message;
use tokio::sync::watch as channel;
use tonic::{Code, Status};

use super::Shared;
use super::body::{Answer, Body, Encoded, refuse, respond};
use super::frame::Frames;
use super::identity::CallCredentials;
use super::metadata::Terms;
use super::meter::Meter;
use super::stream::{Messages, Room, Yield};
use crate::api::status;
use crate::state::Demand;
use crate::transport::{Account, Charge};
use crate::types::method::{Guard, Kind, Method, Source};

/// A call that was admitted: what the client sends, and what is needed to answer.
pub(super) struct Call<B> {
    pub(super) frames: Frames<B>,
    pub(super) ticket: Ticket,
}

/// What is needed to answer a call.
pub(super) struct Ticket {
    pub(super) shared: Arc<Shared>,
    pub(super) meter: Meter,
    pub(super) terms: Terms,
    pub(super) credentials: CallCredentials,
    pub(super) account: Account,
    /// What the call itself takes.
    pub(super) charge: Charge,
}

/// What a handler is given that waits for other clients.
pub(super) struct Patient {
    pub(super) shared: Arc<Shared>,
    pub(super) credentials: CallCredentials,
    /// For what it holds while it waits.
    pub(super) account: Account,
}

/// What a call becomes.
pub(crate) type Reply = BoxFuture<'static, Response<Body>>;

impl<B> Call<B>
where
    B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
{
    /// One message in, one out.
    pub(super) fn unary<Q, A, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        A: Answer,
        F: Future<Output = Result<A, Status>> + Send + 'static,
        H: FnOnce(Arc<Shared>, CallCredentials, Q) -> F + Send + 'static,
    {
        self.answer(|ticket, request| {
            handler(Arc::clone(&ticket.shared), ticket.credentials(), request)
        })
    }

    /// As [`Self::unary`], for handlers that wait long and charge what they hold meanwhile.
    pub(super) fn patient<Q, A, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        A: Answer,
        F: Future<Output = Result<A, Status>> + Send + 'static,
        H: FnOnce(Patient, Q) -> F + Send + 'static,
    {
        self.answer(|ticket, request| handler(ticket.patient(), request))
    }

    fn answer<Q, A, F, H>(mut self, handler: H) -> Reply
    where
        Q: Message + Default,
        A: Answer,
        F: Future<Output = Result<A, Status>> + Send + 'static,
        H: FnOnce(&mut Ticket, Q) -> F + Send + 'static,
    {
        Box::pin(async move {
            let deadline = self.ticket.terms.deadline;
            let result = deadline
                .limit(pin!(async {
                    let request = self.only().await?;
                    self.ticket.guard().await?;
                    deadline.check()?;
                    handler(&mut self.ticket, request).await?.encode()
                }))
                .await;
            // The request makes room for the answer.
            drop(self.frames);
            self.ticket.answer(result)
        })
    }

    /// One message in, many out.
    pub(super) fn server_stream<Q, Y, S, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'static,
        H: FnOnce(Arc<Shared>, CallCredentials, Q) -> F + Send + 'static,
    {
        self.stream(|ticket, request| {
            handler(Arc::clone(&ticket.shared), ticket.credentials(), request)
        })
    }

    /// As [`Self::server_stream`], for handlers that charge what they hold.
    pub(super) fn patient_stream<Q, Y, S, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'static,
        H: FnOnce(Patient, Q) -> F + Send + 'static,
    {
        self.stream(|ticket, request| handler(ticket.patient(), request))
    }

    fn stream<Q, Y, S, F, H>(mut self, handler: H) -> Reply
    where
        Q: Message + Default,
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'static,
        H: FnOnce(&mut Ticket, Q) -> F + Send + 'static,
    {
        Box::pin(async move {
            let deadline = self.ticket.terms.deadline;
            let started = deadline
                .limit(pin!(async {
                    let request = self.only().await?;
                    self.ticket.guard().await?;
                    handler(&mut self.ticket, request).await
                }))
                .await;
            match started {
                Ok(source) => self.ticket.stream(source),
                Err(status) => self.ticket.answer(Err(status)),
            }
        })
    }

    async fn only<Q: Message + Default>(&mut self) -> Result<Q, Status> {
        let message = self.frames.only().await?;
        let Ticket { meter, shared, .. } = &mut self.ticket;
        meter.received(message.len());
        meter.request = message.len();
        self.frames.charge_decoded(meter.method, &message, shared.backend.limits.max_txn_ops)?;
        // Only now: the log decodes it, too.
        meter.message = (meter.method.kind() == Kind::Unary).then(|| message.clone());
        Q::decode(message).map_err(|error| status::undecodable(&error))
    }
}

impl Ticket {
    fn credentials(&mut self) -> CallCredentials {
        std::mem::take(&mut self.credentials)
    }

    fn patient(&mut self) -> Patient {
        let (shared, account) = (Arc::clone(&self.shared), self.account.clone());
        Patient { shared, credentials: self.credentials(), account }
    }

    /// Refuses callers without a login, and users without the role root, where the method asks for either.
    async fn guard(&self) -> Result<(), Status> {
        let method = self.meter.method;
        let demand = match method.guard() {
            Guard::Open | Guard::Within => return Ok(()),
            Guard::User => Demand::Authenticated,
            Guard::Root | Guard::Inner => method.role().map_or(Demand::Administer, Demand::Role),
        };
        if !self.shared.backend.reader.is_auth_enabled() {
            return Ok(());
        }
        let inner = method.guard() == Guard::Inner;
        let invalid = |own| if inner { status::invalid_maintenance_token() } else { own };
        let refused = if inner { status::of_maintenance } else { status::of_apply };
        let backend = &self.shared.backend;
        let caller = self.credentials.resolve(backend).await.map_err(invalid)?;
        backend.reader.authorize(&caller, demand).map_err(refused)
    }

    fn answer(mut self, result: Result<Encoded, Status>) -> Response<Body> {
        let charge = self.charge;
        let body = result.and_then(|encoded| {
            let length = encoded.len();
            encoded.into_body(charge).map(|body| (body, length))
        });
        match body {
            Ok((body, length)) => {
                self.meter.sent(length);
                self.meter.finish(Code::Ok);
                respond(body)
            }
            Err(status) => {
                self.meter.finish(status.code());
                refuse(&status)
            }
        }
    }

    /// Answers with a stream that also ends by its terms or when the server stops.
    pub(super) fn stream<Y, S>(self, source: S) -> Response<Body>
    where
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
    {
        let source = source.map_ok(Y::into_parts);
        let ending = ending(Arc::clone(&self.shared), self.meter.method, self.terms);
        let room = Room::new(self.account, self.charge, self.shared.budget.clone());
        respond(Body::Stream(Box::pin(Messages::new(source, self.meter, room, ending))))
    }
}

/// Resolves when a stream must end for a reason of its own: its time is up, its leader is lost, this
/// member's data is corrupt, the server stops.
fn ending(shared: Arc<Shared>, method: Method, terms: Terms) -> BoxFuture<'static, Status> {
    Box::pin(async move {
        let leader_lost = comes_true(terms.needs_leader, shared.leaderless.clone());
        let corrupt = comes_true(method.source() == Source::Data, shared.corrupt.clone());
        tokio::select! {
            status = terms.deadline.passed() => status,
            () = leader_lost => status::no_leader(),
            () = corrupt => status::corrupt(),
            () = shared.serving.stopped() => status::stopped(),
        }
    })
}

/// Resolves once a fact is there; never if it does not matter, or if its watcher has ended.
async fn comes_true(matters: bool, mut fact: channel::Receiver<bool>) {
    if !matters || fact.wait_for(|there| *there).await.is_err() {
        std::future::pending::<()>().await;
    }
}
