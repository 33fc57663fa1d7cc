//! Reverse tunnels, for a member that cannot dial a peer which can dial it.
//!
//! A one-sided firewall rule causes that, and so does a peer URL with the wrong scheme or with
//! something else behind it. Each member therefore opens a tunnel to every peer: a streaming gRPC
//! call whose messages carry the bytes of a connection in the opposite direction. The peer can make
//! its calls there as if it had dialled the peer port. So two members cooperate as long as either
//! can dial the other.
//!
//! Access is checked as on the peer port: the peer's certificate was verified for the outer
//! connection, and [`super::admission`] checks every call.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{SinkExt, StreamExt};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use tonic::{Code, Status, Streaming};

use super::connections::{Links, NewLink, PeerChannel};
use super::connector::{CONNECTION_WINDOW, JoinedExecutor, STREAM_WINDOW};
use etcd_base::tasks::{Stage, Stop, Supervisor};
use etcd_base::types::ids::MemberId;
use etcd_proto::peer::TunnelBytes;
use etcd_proto::peer::raft_client::RaftClient;

/// Maximum bytes in one tunnel message.
const CHUNK: usize = 64 << 10;
const MAX_QUEUED: usize = 4;
/// Pause before a tunnel is offered again to a peer that refused it, for example a Go etcd.
const RETRY_AFTER_REFUSAL: Duration = Duration::from_secs(10);
const REFUSALS: [Code; 3] = [Code::Unimplemented, Code::FailedPrecondition, Code::PermissionDenied];
/// Maximum concurrent calls in one tunnel, as on any peer connection.
const MAX_STREAMS: u32 = 32_768;

/// One end of a tunnel, as a byte stream.
pub(super) struct Tunnel {
    incoming: Streaming<TunnelBytes>,
    /// The unread bytes of the last message received through the tunnel.
    unread: Bytes,
    outgoing: mpsc::Sender<TunnelBytes>,
}

impl Tunnel {
    pub(super) fn new(
        incoming: Streaming<TunnelBytes>,
        outgoing: mpsc::Sender<TunnelBytes>,
    ) -> Self {
        Self { incoming, unread: Bytes::new(), outgoing }
    }

    /// Whether the call that carries the tunnel is not known to have ended.
    pub(super) fn is_open(&self) -> bool {
        !self.outgoing.is_closed()
    }

    /// Starts using a tunnel that a peer has opened, after checking that the peer is still alive.
    pub(super) async fn enter(mut self) -> io::Result<Self> {
        self.send_hello().await?;
        self.receive_hello().await?;
        Ok(self)
    }

    /// Sends an empty message, which shows the other end that this one is alive.
    async fn send_hello(&mut self) -> io::Result<()> {
        self.outgoing.send(TunnelBytes::default()).await.map_err(io::Error::other)
    }

    async fn receive_hello(&mut self) -> io::Result<()> {
        let message = self.incoming.message().await.map_err(io::Error::other)?;
        self.unread = message.ok_or(io::ErrorKind::UnexpectedEof)?.bytes;
        Ok(())
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.incoming.poll_next_unpin(context)) {
                Some(Ok(message)) => self.unread = message.bytes,
                Some(Err(status)) => return Poll::Ready(Err(io::Error::other(status))),
                None => return Poll::Ready(Ok(())),
            }
        }
        let taken = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(taken));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.outgoing.poll_ready(context)).map_err(broken)?;
        let taken = bytes.chunks(CHUNK).next().unwrap_or_default();
        let message = TunnelBytes { bytes: Bytes::copy_from_slice(taken) };
        self.outgoing.start_send(message).map_err(broken)?;
        Poll::Ready(Ok(taken.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outgoing.close_channel();
        Poll::Ready(Ok(()))
    }
}

/// Creates the bounded channel that carries a tunnel's outgoing messages.
pub(super) fn messages() -> (mpsc::Sender<TunnelBytes>, mpsc::Receiver<TunnelBytes>) {
    mpsc::channel(MAX_QUEUED)
}

fn broken(error: mpsc::SendError) -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, error)
}

/// Keeps a tunnel open to every peer, and serves `services` in it.
pub(super) async fn open_tunnels(
    links: Links,
    services: Routes,
    supervisor: Supervisor,
    stop: Stop,
) {
    let Some(mut new_links) = links.new_links() else { return };
    let local = links.identity().member;
    let ping_timeout = links.identity().ping_timeout;
    drop(links);
    loop {
        let link = stop.until(new_links.recv()).await.flatten();
        let Some(NewLink { to, channel, end }) = link else { return };
        let services = services.clone();
        let owner = supervisor.clone();
        let stop = stop.clone();
        supervisor.spawn("tunnels", Stage::Consensus, async move {
            tokio::select! {
                () = stop.stopped() => {}
                // Nothing is ever sent on `end`; it completes when the peer's link is dropped.
                _ = end => {}
                () = keep_open([local, to], &channel, &services, &owner, ping_timeout) => {}
            }
        });
    }
}

/// Keeps one spare tunnel open to a peer: opens the next as soon as the peer starts using one.
async fn keep_open(
    members: [MemberId; 2],
    channel: &PeerChannel,
    services: &Routes,
    supervisor: &Supervisor,
    ping_timeout: Duration,
) {
    loop {
        match open(members, channel.clone(), ping_timeout).await {
            Ok(tunnel) => {
                let services = services.clone();
                supervisor.spawn_until_stop("tunnel", Stage::Consensus, serve(tunnel, services));
            }
            Err(status) if REFUSALS.contains(&status.code()) => sleep(RETRY_AFTER_REFUSAL).await,
            Err(_) => sleep(ping_timeout / 4).await,
        }
    }
}

/// Opens a tunnel to a peer and waits until the peer starts using it.
async fn open(
    [local, remote]: [MemberId; 2],
    channel: PeerChannel,
    ping_timeout: Duration,
) -> Result<Tunnel, Status> {
    let (outgoing, messages) = messages();
    let mut client = RaftClient::new(channel);
    let opened = timeout(ping_timeout, client.tunnel(messages)).await;
    let incoming = opened.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner();
    // Bitnami's start script takes this etcd message as proof that the cluster still accepts the
    // member.
    tracing::info!(
        "local-member-id" = %local,
        "remote-peer-id" = %remote,
        "established TCP streaming connection with remote peer"
    );
    let mut tunnel = Tunnel::new(incoming, outgoing);
    tunnel.receive_hello().await?;
    tunnel.send_hello().await?;
    Ok(tunnel)
}

async fn serve(tunnel: Tunnel, services: Routes) {
    let mut server = http2::Builder::new(JoinedExecutor::default());
    server
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        // A member cancels as many calls as its clients do.
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let served = server.serve_connection(TokioIo::new(tunnel), TowerToHyperService::new(services));
    if let Err(error) = served.await {
        tracing::debug!(%error, "a tunneled peer connection was closed");
    }
}
