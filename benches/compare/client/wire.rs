//! A thin gRPC client directly on the h2 crate. The client shares the machine with the servers, so
//! any CPU time that it uses would distort their figures.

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
use crate::client::calls::Call;

pub(crate) const STREAM_WINDOW: u32 = 8 << 20;
pub(crate) const CONNECTION_WINDOW: u32 = 32 << 20;
/// Length of the gRPC message prefix: the compression flag and the message length.
const HEAD: usize = 5;

/// A server's address and the TLS configuration to reach it.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) scheme: Scheme,
    pub(crate) authority: Authority,
    tls: Option<Arc<ClientConfig>>,
}

impl Target {
    pub(crate) async fn dial(&self) -> Result<Connection, Error> {
        let url = Url::parse(&format!("{}://{}", self.scheme, self.authority))?;
        Ok(dial(&url, self.tls.as_ref()).await?)
    }

    pub(crate) async fn connect(self) -> Result<Wire, Error> {
        let (socket, outbox) = gather(self.dial().await?);
        let (sender, connection) = Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(socket)
            .await?;
        // The task ends when the last sender is dropped or the server closes; requests report the
        // error.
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
        Ok(Wire { sender, target: self })
    }
}

/// An HTTP/2 connection, shared by its clones.
#[derive(Clone)]
pub(crate) struct Wire {
    sender: SendRequest<Bytes>,
    pub(crate) target: Target,
}

impl Wire {
    pub(crate) async fn connect(
        scheme: &str,
        address: &str,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<Self, Error> {
        let target =
            Target { scheme: scheme.parse()?, authority: address.parse()?, tls: tls.cloned() };
        target.connect().await
    }

    /// Makes a unary call.
    pub(crate) async fn call<Q: Message, A: Message + Default>(
        &self,
        call: Call<Q, A>,
        request: &Q,
    ) -> Result<A, Error> {
        let (mut requests, response) = self.begin(call.path).await?;
        requests.send_data(framed(request)?, true)?;
        let mut responses = Responses::new(response);
        let response = responses.next().await?.ok_or("a response without a message")?;
        // Read on to the trailers, which carry the gRPC status.
        responses.next().await?;
        Ok(response)
    }

    /// Opens a bidirectional stream.
    pub(crate) async fn open<Q, A: Message + Default>(
        &self,
        call: Call<Q, A>,
    ) -> Result<Exchange<Q, A>, Error> {
        let (requests, response) = self.begin(call.path).await?;
        Ok(Exchange { requests, responses: Responses::new(response), request_type: PhantomData })
    }

    /// Makes a server-streaming call.
    pub(crate) async fn read<Q: Message, A: Message + Default>(
        &self,
        call: Call<Q, A>,
        request: &Q,
    ) -> Result<Exchange<Q, A>, Error> {
        let (mut requests, response) = self.begin(call.path).await?;
        requests.send_data(framed(request)?, true)?;
        Ok(Exchange { requests, responses: Responses::new(response), request_type: PhantomData })
    }

    /// Sends a plain HTTP request with a JSON body, and fails unless the status is 2xx.
    pub(crate) async fn json(&self, method: Method, path: &str, body: String) -> Result<(), Error> {
        let uri = format!("{}://{}{path}", self.target.scheme, self.target.authority);
        let request = Request::builder().method(method).uri(uri);
        let request = request.header(CONTENT_TYPE, "application/json").body(())?;
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut sending) = sender.send_request(request, body.is_empty())?;
        if !body.is_empty() {
            sending.send_data(body.into(), true)?;
        }
        let (head, mut body) = response.await?.into_parts();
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
        let (response, requests) = sender.send_request(request, false)?;
        Ok((requests, response))
    }
}

/// A gRPC stream, cancelled on drop.
pub(crate) struct Exchange<Q, A> {
    requests: SendStream<Bytes>,
    responses: Responses<A>,
    request_type: PhantomData<fn(Q)>,
}

impl<Q: Message, A: Message + Default> Exchange<Q, A> {
    pub(crate) fn send(&mut self, request: &Q) -> Result<(), Error> {
        Ok(self.requests.send_data(framed(request)?, false)?)
    }

    pub(crate) async fn next(&mut self) -> Result<A, Error> {
        Ok(self.responses.next().await?.ok_or("the server ended a stream")?)
    }
}

/// Encodes a message with its gRPC length prefix.
pub(crate) fn framed(message: &impl Message) -> Result<Bytes, Error> {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(HEAD + length);
    frame.put_u8(0);
    frame.put_u32(length.try_into()?);
    message.encode(&mut frame)?;
    Ok(frame.freeze())
}

/// Decodes the response messages of one call.
struct Responses<A> {
    /// `Some` until the response headers have arrived.
    beginning: Option<ResponseFuture>,
    body: Option<RecvStream>,
    /// Received bytes that do not form a whole message yet.
    bytes: BytesMut,
    response_type: PhantomData<fn() -> A>,
}

impl<A: Message + Default> Responses<A> {
    fn new(beginning: ResponseFuture) -> Self {
        Self {
            beginning: Some(beginning),
            body: None,
            bytes: BytesMut::new(),
            response_type: PhantomData,
        }
    }

    /// The next message; `None` once the stream has ended with status OK.
    async fn next(&mut self) -> Result<Option<A>, Error> {
        if let Some(beginning) = self.beginning.take() {
            let (head, body) = beginning.await?.into_parts();
            check(&head.headers)?;
            self.body = Some(body);
        }
        let Some(body) = &mut self.body else { return Ok(None) };
        loop {
            if let Some(message) = split_message(&mut self.bytes)? {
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

/// Splits off the first gRPC message if it is complete; otherwise reserves space for the rest.
pub(crate) fn split_message(bytes: &mut BytesMut) -> Result<Option<Bytes>, Error> {
    let Some([_, length @ ..]) = bytes.first_chunk::<HEAD>() else { return Ok(None) };
    let end = HEAD + usize::try_from(u32::from_be_bytes(*length))?;
    if bytes.len() < end {
        bytes.reserve(end - bytes.len());
        return Ok(None);
    }
    Ok(Some(bytes.split_to(end).freeze().split_off(HEAD)))
}

/// Fails if the headers carry a `grpc-status` other than OK.
fn check(headers: &HeaderMap) -> Result<(), Error> {
    match headers.get("grpc-status") {
        Some(status) if status != "0" => {
            let why = headers.get("grpc-message").map(HeaderValue::to_str).transpose()?;
            Err(format!("status {}: {}", status.to_str()?, why.unwrap_or_default()).into())
        }
        _ => Ok(()),
    }
}
