//! A TCP relay. A hook serves each connection, and decides what reaches the server and when.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Listens on an ephemeral port. Dropping it closes all its connections.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    _accepting: JoinSet<()>,
}

impl Relay {
    pub(crate) async fn start<F>(hook: impl FnMut(TcpStream) -> F + Send + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut accepting = JoinSet::new();
        accepting.spawn(async move { accept(listener, &mut JoinSet::new(), hook).await });
        Self { address, _accepting: accepting }
    }
}

/// Runs `hook` for each new connection, and never returns. Cancelling it closes the port, and
/// leaves the connections open.
pub(super) async fn accept<F>(
    listener: TcpListener,
    connections: &mut JoinSet<()>,
    mut hook: impl FnMut(TcpStream) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            connections.spawn(hook(stream));
        }
        while connections.try_join_next().is_some() {}
    }
}
