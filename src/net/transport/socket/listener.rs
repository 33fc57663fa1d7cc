//! Opens the listening sockets for the configured URLs.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::{
    set_ipv6_v6only, set_socket_keepalive, set_tcp_keepidle, set_tcp_keepintvl,
};
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixStream};

use super::inherited::{Inherited, Open};
use super::stream::Stream;
use crate::transport::error::BindError;
use etcd_base::types::url::{Scheme, Url};

/// The listen backlog; the kernel caps it at `net.core.somaxconn`.
const BACKLOG: u32 = 4096;
/// Both the idle time and the probe interval of TCP keepalive, as in Go.
const PROBE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Default)]
pub struct BindOptions {
    /// `--socket-reuse-port`: lets several processes listen on one port.
    pub reuse_port: bool,
    /// `--socket-reuse-address`. `SO_REUSEADDR` is always set, as in Go, so that a restart need not
    /// wait for TIME_WAIT.
    pub reuse_address: bool,
}

/// A listening socket; nothing is accepted until it is passed to `serve`.
#[derive(Debug)]
pub struct Bound {
    url: Url,
    plain: bool,
    tls: bool,
    socket: Socket,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    /// `_file` is `None` for an inherited socket, whose file is not ours to remove.
    Unix {
        listener: UnixListener,
        _file: Option<SocketFile>,
    },
}

impl Socket {
    /// Enables TCP keepalive on the listener; Linux copies it to accepted sockets.
    fn tcp(listener: TcpListener) -> Self {
        keep_alive(&listener);
        Self::Tcp(listener)
    }
}

/// Enables TCP keepalive, so that the kernel closes a connection whose peer has vanished.
pub fn keep_alive(socket: &impl AsFd) {
    // A socket that does not support keepalive is still usable.
    let _ = set_socket_keepalive(socket, true)
        .and_then(|()| set_tcp_keepidle(socket, PROBE))
        .and_then(|()| set_tcp_keepintvl(socket, PROBE));
}

/// Removes the file of a Unix socket when the listener is dropped, as Go does.
#[derive(Debug)]
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Opens the socket of one URL. With port 0 the kernel chooses a port, which [`Bound::url`]
/// reports.
pub async fn bind(url: &Url, options: BindOptions) -> Result<Bound, BindError> {
    let tls = url.scheme.is_tls();
    let plain = !url.scheme.is_tls();
    if url.scheme.is_unix() {
        let path = PathBuf::from(&url.authority);
        let listener = bind_unix(&path).await?;
        let socket = Socket::Unix { listener, _file: Some(SocketFile(path)) };
        return Ok(Bound { url: url.clone(), plain, tls, socket });
    }
    let listener = bind_tcp(url, options).await?;
    let mut url = url.clone();
    if let (Some(0), Ok(address)) = (url.port(), listener.local_addr()) {
        let host = url.authority.rsplit_once(':').map_or("", |(host, _)| host);
        url.authority = format!("{host}:{}", address.port());
    }
    Ok(Bound { url, plain, tls, socket: Socket::tcp(listener) })
}

/// Opens the sockets of several URLs. `http` and `https` on the same address share a socket, as do
/// `unix` and `unixs`; the first byte of each connection decides.
pub async fn bind_all(urls: &[Url], options: BindOptions) -> Result<Vec<Bound>, BindError> {
    bind_or_take(urls, options, "", &mut Inherited::default()).await
}

/// Like [`bind_all`], but prefers matching sockets from `inherited`.
pub async fn bind_or_take(
    urls: &[Url],
    options: BindOptions,
    name: &str,
    inherited: &mut Inherited,
) -> Result<Vec<Bound>, BindError> {
    let mut all: Vec<Bound> = Vec::new();
    for url in urls {
        let unix = url.scheme.is_unix();
        let shared = all.iter_mut().find(|bound| {
            // Each URL with port 0 gets a port of its own, so such URLs never share a socket.
            bound.url.scheme.is_unix() == unix
                && bound.url.authority == url.authority
                && (unix || url.port() != Some(0))
        });
        match shared {
            Some(bound) => {
                bound.plain |= !url.scheme.is_tls();
                bound.tls |= url.scheme.is_tls();
            }
            None => match inherited.take(name, url) {
                Some(open) => all.push(taken(url, open)?),
                None => all.push(bind(url, options).await?),
            },
        }
    }
    Ok(all)
}

/// Wraps an inherited socket. The result reports the socket's real address, which may be wider than
/// the URL's.
fn taken(url: &Url, open: Open) -> Result<Bound, BindError> {
    let tls = url.scheme.is_tls();
    let plain = !url.scheme.is_tls();
    let to_error = |network| {
        let address = url.authority.clone();
        move |source| BindError::Bind { network, address, source }
    };
    let mut url = url.clone();
    let socket = match open {
        Open::Tcp(listener, address) => {
            url.authority = address.to_string();
            Socket::tcp(TcpListener::from_std(listener).map_err(to_error("tcp"))?)
        }
        Open::Unix(listener, path) => {
            url.authority = path;
            let listener = UnixListener::from_std(listener).map_err(to_error("unix"))?;
            Socket::Unix { listener, _file: None }
        }
    };
    tracing::info!(address = %url, "using a socket passed by the service manager");
    Ok(Bound { url, plain, tls, socket })
}

async fn bind_tcp(url: &Url, options: BindOptions) -> Result<TcpListener, BindError> {
    let address = url.address();
    // Go listens on every address when the host is left out.
    let name = if url.host().is_empty() { format!("0.0.0.0{address}") } else { address.clone() };
    let found = tokio::net::lookup_host(name).await;
    let mut found: Vec<SocketAddr> =
        found.map_err(|source| BindError::Resolve { address: address.clone(), source })?.collect();
    // If a name has several addresses, Go listens on the first IPv4 one.
    found.sort_by_key(SocketAddr::is_ipv6);
    let Some(target) = found.first().copied() else {
        let source = io::Error::new(io::ErrorKind::NotFound, "no such host");
        return Err(BindError::Resolve { address, source });
    };
    open_tcp(target, options).map_err(|source| BindError::Bind {
        network: "tcp",
        address: target.to_string(),
        source,
    })
}

/// Listens at `target`. As in Go, `0.0.0.0` also covers all IPv6 addresses if the machine has IPv6.
fn open_tcp(target: SocketAddr, options: BindOptions) -> io::Result<TcpListener> {
    if target.ip() == Ipv4Addr::UNSPECIFIED {
        let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, target.port()));
        match open_exactly(everywhere, options) {
            Err(error) if lacks_ipv6(&error) => {}
            opened => return opened,
        }
    }
    open_exactly(target, options)
}

fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

fn open_exactly(target: SocketAddr, options: BindOptions) -> io::Result<TcpListener> {
    let socket = if target.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if target.ip() == Ipv6Addr::UNSPECIFIED {
        // Accept IPv4 too, whatever the sysctl `net.ipv6.bindv6only` says.
        set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    if options.reuse_port {
        socket.set_reuseport(true)?;
    }
    socket.bind(target)?;
    socket.listen(BACKLOG)
}

async fn bind_unix(path: &Path) -> Result<UnixListener, BindError> {
    let address = path.display().to_string();
    let to_error = |source| BindError::Bind { network: "unix", address: address.clone(), source };
    match std::fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return Err(BindError::NotASocket { path: path.to_owned() });
        }
        Ok(_) => {
            // A Unix socket file that nobody listens on was left by a killed process.
            if UnixStream::connect(path).await.is_ok() {
                return Err(BindError::InUse { path: path.to_owned() });
            }
            std::fs::remove_file(path).map_err(to_error)?;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(to_error(error)),
    }
    UnixListener::bind(path).map_err(to_error)
}

impl Bound {
    /// A second handle of the socket, which stays open until both are dropped.
    pub fn share(&self) -> Result<Self, BindError> {
        let socket = match &self.socket {
            Socket::Tcp(listener) => (listener.as_fd().try_clone_to_owned())
                .and_then(|copy| TcpListener::from_std(copy.into()))
                .map(Socket::Tcp),
            Socket::Unix { listener, .. } => (listener.as_fd().try_clone_to_owned())
                .and_then(|copy| UnixListener::from_std(copy.into()))
                .map(|listener| Socket::Unix { listener, _file: None }),
        };
        let network = if self.url.scheme.is_unix() { "unix" } else { "tcp" };
        let failed = |source| BindError::Bind { network, address: self.url.address(), source };
        Ok(Self { url: self.url.clone(), socket: socket.map_err(failed)?, ..*self })
    }

    /// The listen URL, with the actual port in place of port 0.
    pub fn url(&self) -> &Url {
        &self.url
    }

    /// The URLs served on this socket: one, or both the plaintext and the TLS one.
    pub fn urls(&self) -> Vec<Url> {
        let unix = self.url.scheme.is_unix();
        let plain = if unix { Scheme::Unix } else { Scheme::Http };
        let tls = if unix { Scheme::Unixs } else { Scheme::Https };
        let with = |scheme| Url { scheme, authority: self.url.authority.clone() };
        let plain = self.plain.then(|| with(plain));
        plain.into_iter().chain(self.tls.then(|| with(tls))).collect()
    }

    pub fn is_tls(&self) -> bool {
        self.tls
    }

    pub fn is_plain(&self) -> bool {
        self.plain
    }

    /// Accepts a connection and returns it with the client's address.
    pub(crate) async fn accept(&self) -> io::Result<(Stream, Arc<str>)> {
        match &self.socket {
            Socket::Tcp(listener) => {
                let (stream, mut remote) = listener.accept().await?;
                // A dual-stack socket reports IPv4 clients as IPv4-mapped IPv6 addresses.
                remote.set_ip(remote.ip().to_canonical());
                // Responses are small and complete; Nagle's algorithm would delay them by 40 ms.
                stream.set_nodelay(true)?;
                Ok((Box::new(stream), Arc::from(remote.to_string())))
            }
            Socket::Unix { listener, .. } => {
                let (stream, remote) = listener.accept().await?;
                let name = remote.as_pathname().map(|path| path.display().to_string());
                Ok((Box::new(stream), Arc::from(name.unwrap_or_else(|| "@".to_owned()))))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt::{socket_keepalive, tcp_keepidle, tcp_keepintvl};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn every_address_of_ipv4_means_every_one_of_ipv6_too() {
        for everywhere in ["http://0.0.0.0:0", "http://:0"] {
            let url = Url::parse(everywhere).unwrap();
            let bound = bind(&url, BindOptions::default()).await.unwrap();
            let port = bound.url().port().unwrap();
            let has_ipv6 = TcpListener::bind("[::1]:0").await.is_ok();
            for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("[::1]")) {
                let client = TcpStream::connect(format!("{host}:{port}")).await.unwrap();
                let (_, remote) = bound.accept().await.unwrap();
                assert_eq!(*remote, client.local_addr().unwrap().to_string());
            }
        }
    }

    #[tokio::test]
    async fn the_kernel_probes_connections_whoever_opened_the_socket() {
        let url = Url::parse("http://127.0.0.1:0").unwrap();
        let passed = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        passed.set_nonblocking(true).unwrap();
        let address = passed.local_addr().unwrap();
        let own = bind(&url, BindOptions::default()).await.unwrap();
        for bound in [own, taken(&url, Open::Tcp(passed, address)).unwrap()] {
            let Socket::Tcp(listener) = &bound.socket else { panic!("{bound:?}") };
            let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            assert!(socket_keepalive(&stream).unwrap());
            let pauses = (tcp_keepidle(&stream).unwrap(), tcp_keepintvl(&stream).unwrap());
            assert_eq!(pauses, (PROBE, PROBE));
        }
    }
}
