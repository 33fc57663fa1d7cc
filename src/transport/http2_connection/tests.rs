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
use crate::transport::forward::forward_ends;

/// What the client lets the server send ahead on a stream.
const WINDOW: usize = 10_000;

type Answer = Response<UnsyncBoxBody<Bytes, io::Error>>;
type Pieces = UnboundedSender<io::Result<Frame<Bytes>>>;

/// A stream that counts what is written to it.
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

/// Both ends of a connection; the test is its service, too.
struct Pair {
    client: SendRequest<Bytes>,
    calls: UnboundedReceiver<(RequestBody, oneshot::Sender<Answer>)>,
    writes: Arc<AtomicUsize>,
    revoke: Option<oneshot::Sender<()>>,
    server: JoinSet<()>,
    client_task: JoinSet<()>,
}

/// Both ends of a call.
struct Call {
    sending: SendStream<Bytes>,
    response: ResponseFuture,
    received: RequestBody,
    answer: oneshot::Sender<Answer>,
}

impl Pair {
    async fn new(limits: Limits) -> Self {
        let ((inner, far), writes) = (tokio::io::duplex(1 << 20), Arc::default());
        let near: Stream = Box::new(Counted { inner, writes: Arc::clone(&writes) });
        let ((begun, calls), (revoke, revoked)) = (unbounded(), oneshot::channel());
        let mut service = tower::service_fn(move |request: Request<RequestBody>| {
            let (answer, answered) = oneshot::channel::<Answer>();
            begun.unbounded_send((request.into_body(), answer)).unwrap();
            answered
        });
        let (mut server, mut client_task) = (JoinSet::new(), JoinSet::new());
        server.spawn(async move {
            let near = Prefixed::sniff(near, 0, |_| true).await.unwrap();
            let mut connection = Http2Connection::open(near, &limits, 1 << 20, None).await.unwrap();
            let dead = connection.until_dead(&limits);
            tokio::select! {
                _ = connection.serve(&mut service) => return,
                () = dead => return,
                _ = revoked => connection.cut(),
            }
            let _ended = connection.serve(&mut service).await;
        });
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
        let (received, answer) = self.calls.next().await.unwrap();
        Call { sending, response, received, answer }
    }

    /// A call whose answer has begun, and goes on with what is sent into the channel.
    async fn stream(&mut self) -> (Pieces, RecvStream) {
        let (call, (pieces, body)) = (self.call().await, unbounded());
        call.answer.send(Response::new(StreamBody::new(body).boxed_unsync())).unwrap();
        (pieces, call.response.await.unwrap().into_body())
    }

    fn writes(&self) -> usize {
        self.writes.load(Ordering::Relaxed)
    }
}

fn send(pieces: &Pieces, bytes: usize) {
    pieces.unbounded_send(Ok(Frame::data(vec![7; bytes].into()))).unwrap();
}

async fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        yield_now().await;
    }
}

#[tokio::test]
async fn an_answer_with_its_end_is_one_write() {
    let mut pair = Pair::usual().await;
    let _settled = pair.stream().await;
    let (call, before) = (pair.call().await, pair.writes());
    let parts = [Frame::data(vec![7; 2000].into()), Frame::trailers(HeaderMap::new())];
    let body = StreamBody::new(futures::stream::iter(parts.map(Ok)));
    call.answer.send(Response::new(body.boxed_unsync())).unwrap();
    let mut body = call.response.await.unwrap().into_body();
    assert_eq!(body.data().await.unwrap().unwrap().len(), 2000);
    assert!(body.trailers().await.unwrap().is_some());
    assert_eq!(pair.writes() - before, 1);
}

#[tokio::test]
async fn what_many_streams_have_at_once_is_one_write() {
    let (mut pair, mut streams) = (Pair::usual().await, Vec::new());
    for _ in 0..50 {
        streams.push(pair.stream().await);
    }
    for round in 0..3 {
        let before = pair.writes();
        streams.iter().for_each(|(pieces, _)| send(pieces, 10));
        for (_, body) in &mut streams {
            assert_eq!(body.data().await.unwrap().unwrap().len(), 10);
        }
        assert_eq!(pair.writes() - before, 1, "round {round}");
    }
}

#[tokio::test]
async fn a_body_is_taken_only_as_fast_as_its_client_reads() {
    const PIECE: usize = WINDOW / 10;
    let mut pair = Pair::usual().await;
    let (call, taken) = (pair.call().await, Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&taken);
    let pieces = futures::stream::iter(0..100).map(move |_| {
        counted.fetch_add(PIECE, Ordering::Relaxed);
        Ok(Frame::data(vec![7; PIECE].into()))
    });
    call.answer.send(Response::new(StreamBody::new(pieces).boxed_unsync())).unwrap();
    let mut body = call.response.await.unwrap().into_body();
    let (_others, _go_on) = pair.stream().await;
    let mut read = 0;
    while let Some(data) = body.data().await {
        assert!(taken.load(Ordering::Relaxed) <= read + WINDOW + PIECE);
        let length = data.unwrap().len();
        body.flow_control().release_capacity(length).unwrap();
        read += length;
    }
    assert_eq!(read, 100 * PIECE);
}

#[tokio::test]
async fn a_body_with_what_it_holds_stays_until_there_is_room_for_its_first_piece() {
    let (mut pair, mut unread) = (Pair::usual().await, Vec::new());
    // More than the 65,535 bytes of the connection's window.
    for _ in 0..7 {
        let (pieces, body) = pair.stream().await;
        send(&pieces, WINDOW);
        unread.push((pieces, body));
    }
    let (pieces, mut body) = pair.stream().await;
    send(&pieces, 10);
    pieces.unbounded_send(Ok(Frame::trailers(HeaderMap::new()))).unwrap();
    let _turn = pair.stream().await;
    assert!(
        !pieces.is_closed(),
        "the answer waits in the connection, where nobody is charged for it"
    );
    drop(unread);
    assert_eq!(body.data().await.unwrap().unwrap().len(), 10);
    until(|| pieces.is_closed()).await;
}

#[tokio::test]
async fn what_its_client_gives_up_is_dropped_wherever_it_waits() {
    let mut pair = Pair::usual().await;
    let mut unanswered = pair.call().await;
    unanswered.sending.send_reset(Reason::CANCEL);
    unanswered.answer.closed().await;
    for backlog in [0, 3] {
        let (pieces, body) = pair.stream().await;
        (0..backlog).for_each(|_| send(&pieces, WINDOW));
        let _turn = pair.stream().await;
        drop(body);
        until(|| pieces.is_closed()).await;
    }
}

#[tokio::test]
async fn requests_end_with_their_connection() {
    let mut pair = Pair::usual().await;
    let (mut call, (pieces, _body)) = (pair.call().await, pair.stream().await);
    pair.client_task.abort_all();
    call.answer.closed().await;
    until(|| pieces.is_closed()).await;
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
async fn a_head_tells_the_length_and_nothing_of_http1() {
    let mut pair = Pair::usual().await;
    let never = |never| match never {};
    let call = pair.call().await;
    let answer = Response::builder().header("connection", "close").header("upgrade", "no");
    let body = Full::new(Bytes::from("four")).map_err(never).boxed_unsync();
    call.answer.send(answer.header("kept", "yes").body(body).unwrap()).unwrap();
    let (head, mut body) = call.response.await.unwrap().into_parts();
    let mut fields: Vec<_> = head.headers.iter().map(|field| format!("{field:?}")).collect();
    fields.sort();
    assert_eq!(fields, [r#"("content-length", "4")"#, r#"("kept", "yes")"#]);
    assert_eq!(body.data().await.unwrap().unwrap(), "four");
    assert!(body.is_end_stream());

    let call = pair.call().await;
    call.answer.send(Response::new(Empty::new().map_err(never).boxed_unsync())).unwrap();
    assert!(call.response.await.unwrap().body().is_end_stream());
}

#[tokio::test]
async fn a_failure_resets_its_stream_alone() {
    let mut pair = Pair::usual().await;
    let call = pair.call().await;
    drop(call.answer);
    assert_eq!(call.response.await.unwrap_err().reason(), Some(Reason::INTERNAL_ERROR));
    let (pieces, mut body) = pair.stream().await;
    pieces.unbounded_send(Err(io::Error::other("broken"))).unwrap();
    assert_eq!(body.data().await.unwrap().unwrap_err().reason(), Some(Reason::INTERNAL_ERROR));
    let _served = pair.stream().await;
}

#[tokio::test]
async fn a_revocation_ends_streams_with_its_reason_and_answers_no_call() {
    let mut pair = Pair::usual().await;
    let (call, (_pieces, mut body)) = (pair.call().await, pair.stream().await);
    pair.revoke.take().unwrap().send(()).unwrap();
    assert!(body.data().await.is_none());
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "7");
    call.answer.send(Response::new(UnsyncBoxBody::default())).unwrap();
    yield_now().await;
    pair.server.abort_all();
    assert!(call.response.await.is_err());
}

#[tokio::test]
async fn a_silent_client_is_pinged_and_kept_while_it_answers() {
    let limits = Limits { keepalive_interval: Duration::from_millis(1), ..Limits::default() };
    let mut pair = Pair::new(limits).await;
    let _settled = pair.stream().await;
    let before = pair.writes();
    until(|| pair.writes() > before + 5).await;
    let _served = pair.stream().await;
}
