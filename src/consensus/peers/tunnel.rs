//! Connections inside calls, for a member that cannot connect to another one which can connect to it.
//!
//! A firewall that is closed on one side is enough for that. Each member therefore opens a tunnel to every
//! other one: a call whose messages are the bytes of a connection that leads back. The other end makes its
//! calls there, as if it had connected to the peer port. So two members work together as long as either
//! reaches the other, and no leader has to step down because of the direction of a connection.
//!
//! Who may call is decided as at the peer port: the certificate of the far end was checked when the connection was made,
//! and [`super::admission`] looks at every call.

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
use super::connector::{CONNECTION_WINDOW, RepollExecutor, STREAM_WINDOW};
use crate::proto::peer::TunnelBytes;
use crate::proto::peer::raft_client::RaftClient;
use crate::tasks::{Stage, Stop, Supervisor};
use crate::types::ids::MemberId;

/// Bytes of one message.
const CHUNK: usize = 64 << 10;
/// Messages that wait to be sent.
const WAITING: usize = 4;
/// Before a member that refuses is asked again: its version may know no tunnels, and be replaced by one that does.
const REFUSED: Duration = Duration::from_secs(10);
const REFUSALS: [Code; 3] = [Code::Unimplemented, Code::FailedPrecondition, Code::PermissionDenied];
/// Calls under way in one tunnel, as on any connection between members.
const MOST_CALLS: u32 = 32_768;

/// One end of a tunnel.
pub(super) struct Tunnel {
    incoming: Streaming<TunnelBytes>,
    /// Of the last message.
    unread: Bytes,
    outgoing: mpsc::Sender<TunnelBytes>,
}

impl Tunnel {
    /// The end that receives `incoming` and sends what comes out of `outgoing`.
    pub(super) fn new(
        incoming: Streaming<TunnelBytes>,
        outgoing: mpsc::Sender<TunnelBytes>,
    ) -> Self {
        Self { incoming, unread: Bytes::new(), outgoing }
    }

    /// Begins to use a tunnel that another member has opened, once that answers: it may have died meanwhile.
    pub(super) async fn enter(mut self) -> io::Result<Self> {
        self.knock().await?;
        self.hear().await?;
        Ok(self)
    }

    /// An empty message says that the other end is there.
    async fn knock(&mut self) -> io::Result<()> {
        self.outgoing.send(TunnelBytes::default()).await.map_err(io::Error::other)
    }

    async fn hear(&mut self) -> io::Result<()> {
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

/// What goes into one end, and comes out as messages of a call.
pub(super) fn messages() -> (mpsc::Sender<TunnelBytes>, mpsc::Receiver<TunnelBytes>) {
    mpsc::channel(WAITING)
}

fn broken(error: mpsc::SendError) -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, error)
}

/// Keeps a tunnel open to every other member, and answers there with `services`.
pub(super) async fn open_tunnels(
    links: Links,
    services: Routes,
    supervisor: Supervisor,
    stop: Stop,
) {
    let Some(mut news) = links.news() else { return };
    let (local, patience) = (links.identity().member, links.identity().patience);
    drop(links);
    loop {
        let link = tokio::select! {
            () = stop.stopped() => return,
            link = news.recv() => link,
        };
        let Some(NewLink { to, channel, end }) = link else { return };
        let (services, owner, stop) = (services.clone(), supervisor.clone(), stop.clone());
        supervisor.spawn("tunnels", Stage::Consensus, async move {
            tokio::select! {
                () = stop.stopped() => {}
                // Nothing is ever sent: the link is gone.
                _ = end => {}
                () = keep_open([local, to], &channel, &services, &owner, patience) => {}
            }
        });
    }
}

/// Opens a tunnel, and another one as soon as it is used.
async fn keep_open(
    members: [MemberId; 2],
    channel: &PeerChannel,
    services: &Routes,
    supervisor: &Supervisor,
    patience: Duration,
) {
    loop {
        match open(members, channel.clone(), patience).await {
            Ok(tunnel) => {
                let (services, stop) = (services.clone(), supervisor.stop_token(Stage::Consensus));
                supervisor.spawn("tunnel", Stage::Consensus, async move {
                    tokio::select! {
                        () = stop.stopped() => {}
                        () = serve(tunnel, services) => {}
                    }
                });
            }
            Err(status) if REFUSALS.contains(&status.code()) => sleep(REFUSED).await,
            Err(_) => sleep(patience / 4).await,
        }
    }
}

/// A tunnel to a member, once that begins to use it.
async fn open(
    [local, remote]: [MemberId; 2],
    channel: PeerChannel,
    patience: Duration,
) -> Result<Tunnel, Status> {
    let (outgoing, messages) = messages();
    let mut client = RaftClient::new(channel);
    let opened = timeout(patience, client.tunnel(messages)).await;
    let incoming = opened.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner();
    // Bitnami's start script takes these words of etcd for proof that the others still accept this member.
    tracing::info!(
        "local-member-id" = %local,
        "remote-peer-id" = %remote,
        "established TCP streaming connection with remote peer"
    );
    let mut tunnel = Tunnel::new(incoming, outgoing);
    tunnel.hear().await?;
    tunnel.knock().await?;
    Ok(tunnel)
}

async fn serve(tunnel: Tunnel, services: Routes) {
    let mut server = http2::Builder::new(RepollExecutor);
    server
        .timer(TokioTimer::new())
        .max_concurrent_streams(MOST_CALLS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let served = server.serve_connection(TokioIo::new(tunnel), TowerToHyperService::new(services));
    if let Err(error) = served.await {
        tracing::debug!(%error, "a tunnel between members ended");
    }
}
