//! Outgoing connections: TCP or Unix socket, with or without TLS.

use std::future::ready;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::{AlertDescription, ClientConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::UnixStream;

use super::forward::{forward_ends, forward_writes};
use super::stream::{Duplex, Prefixed};
use super::tcp::{self, connect_from};
use crate::transport::http2::frames::PREFACE;
use crate::transport::tls::chain::Purpose;
use crate::transport::tls::credentials::Credentials;
use crate::transport::tls::distrust::{Accepted, Distrust};
use crate::transport::tls::handshake_errors;
use crate::transport::tls::probe::{CLIENT_PREFACE, HandshakeFailure, explain};
use crate::transport::tls::server_name;
use etcd_base::types::go_formats;
use etcd_base::types::url::Url;

/// The length of an HTTP/2 frame header, and the type of a server's first frame (RFC 9113, sections
/// 3.4 and 4.1).
const FRAME_HEAD: usize = 9;
const SETTINGS: u8 = 4;

/// Why an outgoing connection failed; the text names the address and the step.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("dial {network} {address}: connect: {}", go_formats::io_error(source))]
    Connect { network: &'static str, address: String, source: io::Error },
    #[error(
        "dial {address}: authentication handshake failed: {}",
        handshake_errors::describe(source)
    )]
    Handshake { address: String, source: io::Error },
    #[error("dial {address}: no HTTP/2 server: {source}")]
    NotHttp2 { address: String, source: io::Error },
    #[error(
        "dial {address}: the URL has no host name, so the server's TLS certificate cannot be \
         verified"
    )]
    Name { address: String },
    #[error("dial {address}: the URL requires TLS, but TLS is not configured")]
    NoTls { address: String },
}

impl DialError {
    /// The classified TLS handshake failure; `None` if the error is of another kind.
    pub fn handshake(&self) -> Option<HandshakeFailure> {
        match self {
            Self::Handshake { source, .. } => Some(explain(source)),
            _ => None,
        }
    }

    /// Whether the server has ended the TLS handshake because it does not speak the offered protocol.
    pub fn is_protocol_refused(&self) -> bool {
        let Self::Handshake { source, .. } = self else { return false };
        matches!(
            source.get_ref().and_then(|cause| cause.downcast_ref()),
            Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol))
        )
    }
}

/// An outgoing connection, plaintext or TLS.
pub type Connection = Box<dyn Duplex>;

/// Waits for the addresses of a URL's host, so that a slow name server does not use up the timeout
/// of the dial that follows.
pub async fn look_up(url: &Url) -> Result<(), DialError> {
    let failed =
        |source| DialError::Connect { network: "tcp", address: url.authority.clone(), source };
    if url.scheme.is_unix() { Ok(()) } else { tcp::look_up(&url.address()).await.map_err(failed) }
}

/// Connects to `url`, with TLS if its scheme says so. The caller applies any timeout.
pub async fn dial(url: &Url, tls: Option<&Arc<ClientConfig>>) -> Result<Connection, DialError> {
    dial_as(url, tls, None).await
}

/// Like [`dial`], but verifies the server's certificate against `name` instead of the URL's host.
pub async fn dial_as(
    url: &Url,
    tls: Option<&Arc<ClientConfig>>,
    name: Option<&str>,
) -> Result<Connection, DialError> {
    connect(url, tls, name, None).await.map(|(connection, _)| connection)
}

/// Like [`dial`], but a TCP connection leaves from the local address `source`.
pub async fn dial_from(
    url: &Url,
    tls: Option<&Arc<ClientConfig>>,
    source: Option<IpAddr>,
) -> Result<Connection, DialError> {
    connect(url, tls, None, source).await.map(|(connection, _)| connection)
}

/// Checks on a separate connection that a plaintext server responds with HTTP/2. A hung server
/// still accepts connections, and might execute a request sent to it much later. With TLS the
/// handshake serves as this check.
pub(crate) async fn check_http2(url: &Url) -> Result<(), DialError> {
    let (mut connection, _) = connect(url, None, None, None).await?;
    let exchange = async {
        connection.write_all(CLIENT_PREFACE).await?;
        let mut head = [0; FRAME_HEAD];
        connection.read_exact(&mut head).await?;
        if head.get(3) == Some(&SETTINGS) {
            Ok(())
        } else {
            Err(io::Error::from(io::ErrorKind::InvalidData))
        }
    };
    let address = url.authority.clone();
    exchange.await.map_err(|source| DialError::NotHttp2 { address, source })
}

/// Like [`dial_from`], with the current credentials. The connection breaks when a certificate of
/// the server's chain is revoked, or its CA is dropped.
pub async fn dial_with(
    url: &Url,
    credentials: Option<&Credentials>,
    source: Option<IpAddr>,
) -> Result<Connection, DialError> {
    let Some(credentials) = credentials else { return dial_from(url, None, source).await };
    credentials.refresh();
    let begun = std::time::Instant::now();
    let (connection, accepted) =
        connect(url, credentials.live().client.as_ref(), None, source).await?;
    let Some(accepted) = accepted else { return Ok(connection) };
    let credentials = credentials.clone();
    let revoked = async move {
        tokio::select! {
            distrust = credentials.until_distrusted(&accepted, begun) => distrust,
            distrust = credentials.until_distrusted_by_old_cas(&accepted, begun) => distrust,
        }
    };
    Ok(Box::new(Revocable { inner: connection, revoked: Box::pin(revoked) }))
}

/// Connects, and also returns the server's certificates.
async fn connect(
    url: &Url,
    tls: Option<&Arc<ClientConfig>>,
    name: Option<&str>,
    local: Option<IpAddr>,
) -> Result<(Connection, Option<Accepted>), DialError> {
    let address = url.authority.clone();
    let socket: Box<dyn Duplex> = if url.scheme.is_unix() {
        let to_error =
            |source| DialError::Connect { network: "unix", address: address.clone(), source };
        Box::new(UnixStream::connect(&address).await.map_err(to_error)?)
    } else {
        let to_error =
            |source| DialError::Connect { network: "tcp", address: address.clone(), source };
        let stream = connect_from(&url.address(), local).await.map_err(to_error)?;
        stream.set_nodelay(true).map_err(to_error)?;
        Box::new(stream)
    };
    if url.scheme.is_tls() { encrypt(socket, url, tls, name).await } else { Ok((socket, None)) }
}

/// Performs the TLS handshake for `url` over an existing connection, such as a proxy tunnel.
pub async fn dial_over(
    connection: Connection,
    url: &Url,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<Connection, DialError> {
    encrypt(connection, url, tls, None).await.map(|(connection, _)| connection)
}

async fn encrypt(
    socket: Connection,
    url: &Url,
    tls: Option<&Arc<ClientConfig>>,
    name: Option<&str>,
) -> Result<(Connection, Option<Accepted>), DialError> {
    let address = url.authority.clone();
    let Some(config) = tls else { return Err(DialError::NoTls { address }) };
    // A Unix socket has no host name; Go verifies against `localhost` there too.
    let host = name.unwrap_or(if url.scheme.is_unix() { "localhost" } else { url.host() });
    if host.is_empty() {
        return Err(DialError::Name { address });
    }
    let handshake = server_name::connect(config, host, socket);
    let refused = |source| DialError::Handshake { address: address.clone(), source };
    let stream = handshake.await.map_err(refused)?;
    let accepted = Accepted::of(stream.get_ref().1.peer_certificates(), Purpose::Server);
    if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
        return Ok((Box::new(stream), accepted));
    }
    // In TLS 1.3 the client's handshake ends before the server has verified the client certificate.
    // The first byte of the server's SETTINGS shows that it was accepted. Send the preface first,
    // because proxies wait for it.
    let mut started = PrefaceSent::of(stream);
    started.begin().await.map_err(refused)?;
    let ready_stream = Prefixed::sniff(started, 1, |_| false).await.map_err(refused)?;
    if ready_stream.first_bytes().is_empty() {
        return Err(refused(io::ErrorKind::UnexpectedEof.into()));
    }
    Ok((Box::new(ready_stream), accepted))
}

/// A connection on which the dialer has already sent the HTTP/2 client preface; it discards the
/// preface that the HTTP/2 client then writes.
struct PrefaceSent<S> {
    inner: S,
    /// Bytes of the client's HTTP/2 preface still to discard, because the dialer already sent one.
    left: usize,
}

impl<S: AsyncWrite + Unpin> PrefaceSent<S> {
    fn of(inner: S) -> Self {
        Self { inner, left: PREFACE }
    }

    async fn begin(&mut self) -> io::Result<()> {
        self.inner.write_all(CLIENT_PREFACE.get(..PREFACE).unwrap_or_default()).await?;
        self.inner.flush().await
    }

    /// Counts the leading `bytes` that belong to the HTTP/2 preface, which the dialer already sent.
    fn skip(&mut self, bytes: &[u8]) -> usize {
        let skipped = self.left.min(bytes.len());
        self.left -= skipped;
        skipped
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefaceSent<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefaceSent<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.skip(bytes) {
            0 => Pin::new(&mut self.inner).poll_write(context, bytes),
            skipped => Poll::Ready(Ok(skipped)),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let skipped: usize = slices.iter().map(|slice| self.skip(slice)).sum();
        match skipped {
            0 => Pin::new(&mut self.inner).poll_write_vectored(context, slices),
            skipped => Poll::Ready(Ok(skipped)),
        }
    }

    forward_ends!();
}

/// A stream that fails once the server is no longer trusted.
struct Revocable {
    inner: Connection,
    revoked: Pin<Box<dyn Future<Output = Distrust> + Send>>,
}

impl AsyncRead for Revocable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // An open connection always has a pending read, so only reads need to check revocation.
        if let Poll::Ready(distrust) = self.revoked.as_mut().poll(context) {
            // A completed future must not be polled again, so replace it for the next read.
            self.revoked = Box::pin(ready(distrust.clone()));
            let text = distrust.to_string();
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, text)));
        }
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for Revocable {
    forward_writes!();
}
