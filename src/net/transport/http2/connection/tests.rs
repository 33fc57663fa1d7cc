use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::HeaderMap;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::Frame;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, yield_now};

use super::*;
use crate::transport::socket::forward::forward_ends;

/// The client's receive window per stream.
const WINDOW: usize = 10_000;

type TestResponse = Response<UnsyncBoxBody<Bytes, io::Error>>;
type Chunks = UnboundedSender<io::Result<Frame<Bytes>>>;

/// A stream that counts its `poll_write` calls.
struct Counted {
    inner: DuplexStream,
    writes: Arc<AtomicUsize>,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    forward_ends!();
}

/// A connected client and server; the test plays the service by reading `calls`.
struct Pair {
    client: SendRequest<Bytes>,
    calls: UnboundedReceiver<(RequestBody, oneshot::Sender<TestResponse>)>,
    writes: Arc<AtomicUsize>,
    revoke: Option<oneshot::Sender<()>>,
    server: JoinSet<()>,
    client_task: JoinSet<()>,
}

struct Call {
    sending: SendStream<Bytes>,
    response: ResponseFuture,
    received: RequestBody,
    respond: oneshot::Sender<TestResponse>,
}

impl Pair {
    async fn new(limits: Limits) -> Self {
        Self::with_share(limits, FairShare::fixed(false, false)).await
    }

    async fn with_share(limits: Limits, share: Arc<FairShare>) -> Self {
        let (inner, far) = tokio::io::duplex(1 << 20);
        let writes = Arc::default();
        let near: Stream = Box::new(Counted { inner, writes: Arc::clone(&writes) });
        let (begun, calls) = unbounded();
        let (revoke, revoked) = oneshot::channel();
        let mut service = tower::service_fn(move |request: Request<RequestBody>| {
            let (respond, responded) = oneshot::channel::<TestResponse>();
            begun.unbounded_send((request.into_body(), respond)).unwrap();
            responded
        });
        let mut server = JoinSet::new();
        let mut client_task = JoinSet::new();
        server.spawn(share.scope(async move {
            let near = Prefixed::sniff(near, 0, |_| true).await.unwrap();
            let account = crate::transport::Memory::default().account();
            let mut connection = Http2Connection::open(near, &limits, account, None).await.unwrap();
            let dead = connection.until_dead(&limits);
            tokio::select! {
                _ = connection.serve(&mut service) => return,
                () = dead => return,
                _ = revoked => connection.close_revoked(),
            }
            let _ended = connection.serve(&mut service).await;
        }));
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW as u32);
        let (client, connection) = builder.handshake(far).await.unwrap();
        client_task.spawn(connection.map(drop));
        Self { client, calls, writes, revoke: Some(revoke), server, client_task }
    }

    async fn usual() -> Self {
        Self::new(Limits::default()).await
    }

    async fn call(&mut self) -> Call {
        let request = Request::post("http://server/").body(()).unwrap();
        let (response, sending) = self.client.send_request(request, false).unwrap();
        let (received, respond) = self.calls.next().await.unwrap();
        Call { sending, response, received, respond }
    }

    /// Starts a streaming response; returns the sender of its frames and the client's body.
    async fn stream(&mut self) -> (Chunks, RecvStream) {
        let call = self.call().await;
        let (chunks, body) = unbounded();
        call.respond.send(Response::new(StreamBody::new(body).boxed_unsync())).unwrap();
        (chunks, call.response.await.unwrap().into_body())
    }

    fn writes(&self) -> usize {
        self.writes.load(Ordering::Relaxed)
    }
}

fn send(chunks: &Chunks, bytes: usize) {
    chunks.unbounded_send(Ok(Frame::data(vec![7; bytes].into()))).unwrap();
}

async fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        yield_now().await;
    }
}

#[tokio::test]
async fn a_response_with_its_trailers_is_one_write() {
    let mut pair = Pair::usual().await;
    let _settled = pair.stream().await;
    let call = pair.call().await;
    let before = pair.writes();
    let parts = [Frame::data(vec![7; 2000].into()), Frame::trailers(HeaderMap::new())];
    let body = StreamBody::new(futures::stream::iter(parts.map(Ok)));
    call.respond.send(Response::new(body.boxed_unsync())).unwrap();
    let mut body = call.response.await.unwrap().into_body();
    assert_eq!(body.data().await.unwrap().unwrap().len(), 2000);
    assert!(body.trailers().await.unwrap().is_some());
    assert_eq!(pair.writes() - before, 1);
}

#[tokio::test]
async fn data_of_many_streams_is_one_write() {
    let mut pair = Pair::usual().await;
    let mut streams = Vec::new();
    for _ in 0..50 {
        streams.push(pair.stream().await);
    }
    for round in 0..3 {
        let before = pair.writes();
        streams.iter().for_each(|(chunks, _)| send(chunks, 10));
        for (_, body) in &mut streams {
            assert_eq!(body.data().await.unwrap().unwrap().len(), 10);
        }
        assert_eq!(pair.writes() - before, 1, "round {round}");
    }
}

#[tokio::test]
async fn a_flooding_connection_sends_everything_in_short_turns() {
    let mut pair = Pair::with_share(Limits::default(), FairShare::fixed(true, true)).await;
    let mut streams = Vec::new();
    for _ in 0..50 {
        streams.push(pair.stream().await);
    }
    let before = pair.writes();
    for (chunks, _) in &streams {
        send(chunks, 10);
    }
    for (_, body) in &mut streams {
        assert_eq!(body.data().await.unwrap().unwrap().len(), 10);
    }
    assert!(pair.writes() - before > 1);
    for (chunks, _) in &streams {
        (0..10).for_each(|_| send(chunks, WINDOW));
    }
    let read = streams.iter_mut().map(|(_, body)| async move {
        let mut left = 10 * WINDOW;
        while left > 0 {
            let length = body.data().await.unwrap().unwrap().len();
            body.flow_control().release_capacity(length).unwrap();
            left -= length;
        }
    });
    futures::future::join_all(read).await;
}

#[tokio::test]
async fn a_body_is_taken_only_as_fast_as_its_client_reads() {
    const CHUNK: usize = WINDOW / 10;
    let mut pair = Pair::usual().await;
    let call = pair.call().await;
    let taken = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&taken);
    let chunks = futures::stream::iter(0..100).map(move |_| {
        counted.fetch_add(CHUNK, Ordering::Relaxed);
        Ok(Frame::data(vec![7; CHUNK].into()))
    });
    call.respond.send(Response::new(StreamBody::new(chunks).boxed_unsync())).unwrap();
    let mut body = call.response.await.unwrap().into_body();
    let (_others, _go_on) = pair.stream().await;
    let mut read = 0;
    while let Some(data) = body.data().await {
        assert!(taken.load(Ordering::Relaxed) <= read + WINDOW + CHUNK);
        let length = data.unwrap().len();
        body.flow_control().release_capacity(length).unwrap();
        read += length;
    }
    assert_eq!(read, 100 * CHUNK);
}

#[tokio::test]
async fn a_body_and_its_charge_live_until_the_window_admits_its_first_chunk() {
    let mut pair = Pair::usual().await;
    let mut unread = Vec::new();
    // Seven unread streams exhaust the connection window of 65,535 bytes.
    for _ in 0..7 {
        let (chunks, body) = pair.stream().await;
        send(&chunks, WINDOW);
        unread.push((chunks, body));
    }
    let (chunks, mut body) = pair.stream().await;
    send(&chunks, 10);
    chunks.unbounded_send(Ok(Frame::trailers(HeaderMap::new()))).unwrap();
    let _turn = pair.stream().await;
    assert!(
        !chunks.is_closed(),
        "the response waits in the connection, where nobody is charged for it"
    );
    drop(unread);
    assert_eq!(body.data().await.unwrap().unwrap().len(), 10);
    until(|| chunks.is_closed()).await;
}

#[tokio::test]
async fn a_cancelled_call_is_dropped_wherever_it_waits() {
    let mut pair = Pair::usual().await;
    let mut pending = pair.call().await;
    pending.sending.send_reset(Reason::CANCEL);
    pending.respond.closed().await;
    for backlog in [0, 3] {
        let (chunks, body) = pair.stream().await;
        (0..backlog).for_each(|_| send(&chunks, WINDOW));
        let _turn = pair.stream().await;
        drop(body);
        until(|| chunks.is_closed()).await;
    }
}

#[tokio::test]
async fn requests_end_with_their_connection() {
    let mut pair = Pair::usual().await;
    let mut call = pair.call().await;
    let (chunks, _body) = pair.stream().await;
    pair.client_task.abort_all();
    call.respond.closed().await;
    until(|| chunks.is_closed()).await;
}

#[tokio::test]
async fn a_request_beyond_the_window_comes_whole_and_one_that_is_reset_has_no_end() {
    let mut pair = Pair::usual().await;
    let mut whole = pair.call().await;
    whole.sending.send_data(vec![7; 3 << 20].into(), true).unwrap();
    assert_eq!(whole.received.collect().await.unwrap().to_bytes().len(), 3 << 20);
    for reason in [Reason::CANCEL, Reason::NO_ERROR] {
        let mut half = pair.call().await;
        half.sending.send_data("half".into(), false).unwrap();
        half.sending.send_reset(reason);
        assert!(half.received.collect().await.is_err(), "{reason}");
    }
}

#[tokio::test]
async fn headers_gain_content_length_and_lose_connection_fields() {
    let mut pair = Pair::usual().await;
    let never = |never| match never {};
    let call = pair.call().await;
    let builder = Response::builder().header("connection", "close").header("upgrade", "no");
    let body = Full::new(Bytes::from("four")).map_err(never).boxed_unsync();
    call.respond.send(builder.header("kept", "yes").body(body).unwrap()).unwrap();
    let (head, mut body) = call.response.await.unwrap().into_parts();
    let mut fields: Vec<_> = head.headers.iter().map(|field| format!("{field:?}")).collect();
    fields.sort();
    assert_eq!(fields, [r#"("content-length", "4")"#, r#"("kept", "yes")"#]);
    assert_eq!(body.data().await.unwrap().unwrap(), "four");
    assert!(body.is_end_stream());

    let call = pair.call().await;
    call.respond.send(Response::new(Empty::new().map_err(never).boxed_unsync())).unwrap();
    assert!(call.response.await.unwrap().body().is_end_stream());
}

#[tokio::test]
async fn a_failure_resets_its_stream_alone() {
    let mut pair = Pair::usual().await;
    let call = pair.call().await;
    drop(call.respond);
    assert_eq!(call.response.await.unwrap_err().reason(), Some(Reason::INTERNAL_ERROR));
    let (chunks, mut body) = pair.stream().await;
    chunks.unbounded_send(Err(io::Error::other("broken"))).unwrap();
    assert_eq!(body.data().await.unwrap().unwrap_err().reason(), Some(Reason::INTERNAL_ERROR));
    let _served = pair.stream().await;
}

#[tokio::test]
async fn revocation_ends_streams_with_a_status_and_completes_no_call() {
    let mut pair = Pair::usual().await;
    let call = pair.call().await;
    let (_chunks, mut body) = pair.stream().await;
    pair.revoke.take().unwrap().send(()).unwrap();
    assert!(body.data().await.is_none());
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "7");
    call.respond.send(Response::new(UnsyncBoxBody::default())).unwrap();
    yield_now().await;
    pair.server.abort_all();
    assert!(call.response.await.is_err());
}

#[tokio::test]
async fn an_idle_client_is_pinged_and_kept_while_it_acknowledges() {
    let limits = Limits { keepalive_interval: Duration::from_millis(1), ..Limits::default() };
    let mut pair = Pair::new(limits).await;
    let _settled = pair.stream().await;
    let before = pair.writes();
    until(|| pair.writes() > before + 5).await;
    let _served = pair.stream().await;
}
