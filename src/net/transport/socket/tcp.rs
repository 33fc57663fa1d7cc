//! Outgoing TCP connections to hosts that may have several addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpSocket, TcpStream};

use super::{https_proxy, lookup};
use crate::transport::hosts;

/// How long one address is dialled before the next is tried beside it, as in Go.
const HEAD_START: Duration = Duration::from_millis(300);

/// Connects to `HOST:PORT`. The caller applies any timeout.
pub async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    connect_from(address, None).await
}

pub(super) async fn look_up(address: &str) -> io::Result<()> {
    let (host, port) = split(address)?;
    if hosts::get(host).is_some() || https_proxy::named(host, port).is_some() {
        return Ok(());
    }
    lookup::addresses(host).await.map(drop)
}

/// Connects at the addresses that [`hosts`] has for the host, or else DNS.
pub(super) async fn connect_from(address: &str, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let (host, port) = split(address)?;
    if let Some(proxy) = https_proxy::named(host, port)
        && !https_proxy::is_this_machine(host).await
    {
        return https_proxy::tunnel(&proxy, address).await;
    }
    while let Some(addresses) = hosts::get(host) {
        if addresses.is_empty() {
            return Err(io::Error::other("no pod with this host name has an IP address"));
        }
        tokio::select! {
            connected = race(&addresses, port, local) => return connected,
            // A connection to an address that nobody has any more hangs.
            () = hosts::moved(host, &addresses) => {}
        }
    }
    // The zone of a link-local address, as in `fe80::1%eth0`, is not part of an `IpAddr`.
    if host.contains('%') {
        return TcpStream::connect((host, port)).await;
    }
    race(&lookup::addresses(host).await?, port, local).await
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "invalid socket address");
    parts.map(|(host, port)| (host.trim_matches(['[', ']']), port)).ok_or_else(invalid)
}

/// The next address is tried when one fails or is slow, and the first connection wins (RFC 8305).
/// With `local`, only addresses of its family count.
pub(super) async fn race(
    addresses: &[IpAddr],
    port: u16,
    local: Option<IpAddr>,
) -> io::Result<TcpStream> {
    let is_usable = |it: &IpAddr| local.is_none_or(|local| local.is_ipv4() == it.is_ipv4());
    let mut remaining = alternating(addresses).into_iter().filter(is_usable).peekable();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = None;
    loop {
        attempts.extend(remaining.next().map(|it| connect((it, port).into(), local)));
        tokio::select! {
            ended = attempts.next() => match ended {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => last_error = Some(error),
                None => break,
            },
            () = tokio::time::sleep(HEAD_START), if remaining.peek().is_some() => {}
        }
    }
    Err(last_error.unwrap_or_else(|| match local {
        Some(local) => io::Error::other(format!(
            "the host has no address in the same IP family as the local address {local}"
        )),
        None => io::Error::other("the host has no address"),
    }))
}

/// The two families take turns, so that a family that is dead holds up the other only once.
fn alternating(addresses: &[IpAddr]) -> Vec<IpAddr> {
    let is_of_first =
        |it: &IpAddr| addresses.first().is_some_and(|one| one.is_ipv4() == it.is_ipv4());
    let (first, second): (Vec<IpAddr>, Vec<IpAddr>) =
        addresses.iter().copied().partition(is_of_first);
    let turns = (0..addresses.len()).flat_map(|turn| [first.get(turn), second.get(turn)]);
    turns.flatten().copied().collect()
}

async fn connect(target: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(local) = local else { return TcpStream::connect(target).await };
    let socket = if local.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind((local, 0).into())?;
    socket.connect(target).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn the_families_take_turns() {
        let [a, b, c, d] = ["::1", "::2", "::3", "10.0.0.1"].map(|it| it.parse().unwrap());
        assert_eq!(alternating(&[a, b, c, d]), [a, d, b, c]);
    }

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_hold_up_the_next() {
        let [silent, refusing, open] = [2, 3, 1].map(|last| IpAddr::from([127, 0, 0, last]));
        let listener = TcpListener::bind((open, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        // A listener whose queue is full drops every SYN.
        let full = TcpSocket::new_v4().unwrap();
        full.bind((silent, port).into()).unwrap();
        let _full = full.listen(0).unwrap();
        let _queued = TcpStream::connect((silent, port)).await.unwrap();
        assert!(timeout(HEAD_START, TcpStream::connect((silent, port))).await.is_err());

        let stream = race(&[silent, refusing, open], port, None).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap().ip(), open);
        let error = race(&[refusing], port, None).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
