//! gRPC over one HTTP/2 connection, with nothing between a message and its frames but the library that
//! makes them: what the client costs it takes from the servers' machine, and it would be measured as theirs.

use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use etcd::transport::{Connection, dial, gather};
use etcd::types::url::Url;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Uri};
use prost::Message;
use rustls::ClientConfig;

use crate::Error;
use crate::calls::Call;

pub(crate) const STREAM_WINDOW: u32 = 8 << 20;
pub(crate) const CONNECTION_WINDOW: u32 = 32 << 20;
/// Bytes before a message: whether it is compressed, and its length.
const HEAD: usize = 5;

/// Where a server is, and how to shake hands with it.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) scheme: Scheme,
    pub(crate) authority: Authority,
    tls: Option<Arc<ClientConfig>>,
}

impl Target {
    /// Opens a socket.
    ///
    /// # Errors
    /// If nobody listens there or the handshake fails.
    pub(crate) async fn dial(&self) -> Result<Connection, Error> {
        let url = Url::parse(&format!("{}://{}", self.scheme, self.authority))?;
        Ok(dial(&url, self.tls.as_ref()).await?)
    }
}

/// A connection; clones share it.
#[derive(Clone)]
pub(crate) struct Wire {
    sender: SendRequest<Bytes>,
    pub(crate) target: Target,
}

impl Wire {
    /// Connects and shakes hands.
    ///
    /// # Errors
    /// If nobody listens there or the handshake fails.
    pub(crate) async fn connect(
        scheme: &str,
        address: &str,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<Self, Error> {
        let target =
            Target { scheme: scheme.parse()?, authority: address.parse()?, tls: tls.cloned() };
        let (socket, outbox) = gather(target.dial().await?);
        let (sender, connection) = Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(socket)
            .await?;
        // It ends with the last clone of the sender, or with the server; requests tell which.
        #[expect(clippy::disallowed_methods, reason = "a benchmark has no supervisor")]
        drop(tokio::task::spawn(async move {
            let mut connection = pin!(connection);
            let drive = poll_fn(|context| {
                let end = connection.as_mut().poll(context);
                outbox.send(context);
                end
            });
            let _end = drive.await;
        }));
        Ok(Self { sender, target })
    }

    /// Asks once and waits for the whole answer.
    ///
    /// # Errors
    /// If the server refuses, or the connection ends.
    pub(crate) async fn ask<Q: Message, A: Message + Default>(
        &self,
        call: Call<Q, A>,
        request: &Q,
    ) -> Result<A, Error> {
        let (mut requests, answer) = self.begin(call.path).await?;
        requests.send_data(framed(request)?, true)?;
        let mut answers = Answers::new(answer);
        let answer = answers.next().await?.ok_or("an answer without a message")?;
        // The status comes behind it.
        answers.next().await?;
        Ok(answer)
    }

    /// Opens a stream of requests and answers.
    ///
    /// # Errors
    /// If the connection has ended.
    pub(crate) async fn open<Q, A: Message + Default>(
        &self,
        call: Call<Q, A>,
    ) -> Result<Exchange<Q, A>, Error> {
        let (requests, answer) = self.begin(call.path).await?;
        Ok(Exchange { requests, answers: Answers::new(answer), asks: PhantomData })
    }

    /// Asks once and leaves the answers to be read one by one.
    ///
    /// # Errors
    /// If the connection has ended.
    pub(crate) async fn read<Q: Message, A: Message + Default>(
        &self,
        call: Call<Q, A>,
        request: &Q,
    ) -> Result<Exchange<Q, A>, Error> {
        let (mut requests, answer) = self.begin(call.path).await?;
        requests.send_data(framed(request)?, true)?;
        Ok(Exchange { requests, answers: Answers::new(answer), asks: PhantomData })
    }

    /// Sends JSON to a server that speaks no gRPC, and reads its answer to the end.
    ///
    /// # Errors
    /// If the status is not one of success, or the connection ends.
    pub(crate) async fn json(&self, method: Method, path: &str, body: String) -> Result<(), Error> {
        let uri = format!("{}://{}{path}", self.target.scheme, self.target.authority);
        let request = Request::builder().method(method).uri(uri);
        let request = request.header(CONTENT_TYPE, "application/json").body(())?;
        let mut sender = self.sender.clone().ready().await?;
        let (answer, mut sending) = sender.send_request(request, body.is_empty())?;
        if !body.is_empty() {
            sending.send_data(body.into(), true)?;
        }
        let (head, mut body) = answer.await?.into_parts();
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
        }
        if head.status.is_success() {
            Ok(())
        } else {
            Err(format!("{path}: {}", head.status).into())
        }
    }

    async fn begin(
        &self,
        path: &'static str,
    ) -> Result<(SendStream<Bytes>, ResponseFuture), Error> {
        let uri = Uri::builder()
            .scheme(self.target.scheme.clone())
            .authority(self.target.authority.clone())
            .path_and_query(PathAndQuery::from_static(path))
            .build()?;
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri;
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        let mut sender = self.sender.clone().ready().await?;
        let (answer, requests) = sender.send_request(request, false)?;
        Ok((requests, answer))
    }
}

/// A stream of requests and answers; dropping it ends it.
pub(crate) struct Exchange<Q, A> {
    requests: SendStream<Bytes>,
    answers: Answers<A>,
    asks: PhantomData<fn(Q)>,
}

impl<Q: Message, A: Message + Default> Exchange<Q, A> {
    /// Sends a request.
    ///
    /// # Errors
    /// If the stream has ended.
    pub(crate) fn say(&mut self, request: &Q) -> Result<(), Error> {
        Ok(self.requests.send_data(framed(request)?, false)?)
    }

    /// The next answer.
    ///
    /// # Errors
    /// If there is none any more.
    pub(crate) async fn next(&mut self) -> Result<A, Error> {
        Ok(self.answers.next().await?.ok_or("the server ended a stream")?)
    }
}

/// A message as it goes over the wire.
///
/// # Errors
/// If it is larger than gRPC can say.
pub(crate) fn framed(message: &impl Message) -> Result<Bytes, Error> {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(HEAD + length);
    frame.put_u8(0);
    frame.put_u32(length.try_into()?);
    message.encode(&mut frame)?;
    Ok(frame.freeze())
}

/// The messages that answer a call.
struct Answers<A> {
    /// Until it has begun.
    beginning: Option<ResponseFuture>,
    body: Option<RecvStream>,
    /// What has arrived of the next ones.
    bytes: BytesMut,
    gives: PhantomData<fn() -> A>,
}

impl<A: Message + Default> Answers<A> {
    fn new(beginning: ResponseFuture) -> Self {
        Self { beginning: Some(beginning), body: None, bytes: BytesMut::new(), gives: PhantomData }
    }

    /// The next message; `None` at a good end.
    async fn next(&mut self) -> Result<Option<A>, Error> {
        if let Some(beginning) = self.beginning.take() {
            let (head, body) = beginning.await?.into_parts();
            check(&head.headers)?;
            self.body = Some(body);
        }
        let Some(body) = &mut self.body else { return Ok(None) };
        loop {
            if let Some(message) = whole(&mut self.bytes)? {
                return Ok(Some(A::decode(message)?));
            }
            let Some(data) = body.data().await.transpose()? else { break };
            body.flow_control().release_capacity(data.len())?;
            self.bytes.extend_from_slice(&data);
        }
        if let Some(trailers) = body.trailers().await? {
            check(&trailers)?;
        }
        Ok(None)
    }
}

/// Takes the first message if all of it is there; makes room for the rest of it if not.
pub(crate) fn whole(bytes: &mut BytesMut) -> Result<Option<Bytes>, Error> {
    let Some([_, length @ ..]) = bytes.first_chunk::<HEAD>() else { return Ok(None) };
    let end = HEAD + usize::try_from(u32::from_be_bytes(*length))?;
    if bytes.len() < end {
        bytes.reserve(end - bytes.len());
        return Ok(None);
    }
    Ok(Some(bytes.split_to(end).freeze().split_off(HEAD)))
}

/// Whether a status, if there is one, says that all went well.
fn check(headers: &HeaderMap) -> Result<(), Error> {
    match headers.get("grpc-status") {
        Some(status) if status != "0" => {
            let why = headers.get("grpc-message").map(HeaderValue::to_str).transpose()?;
            Err(format!("status {}: {}", status.to_str()?, why.unwrap_or_default()).into())
        }
        _ => Ok(()),
    }
}
