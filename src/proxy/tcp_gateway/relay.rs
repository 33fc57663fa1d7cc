//! Copies bytes in both directions between a client and a member.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::future::select;
use tokio::io::{AsyncWriteExt, copy};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::timeout;

use etcd_net::transport::keep_alive;

/// Relays until both sides have closed. After one side half-closes, the other gets `linger` to
/// follow, so that a member that hangs does not hold the connection forever.
pub(super) async fn between(mut client: TcpStream, mut member: TcpStream, linger: Duration) {
    for socket in [&client, &member] {
        keep_alive(socket);
        let _ = socket.set_nodelay(true);
    }
    let (from_client, to_client) = client.split();
    let (from_member, to_member) = member.split();
    let requests = pin!(forward(from_client, to_member));
    let responses = pin!(forward(from_member, to_client));
    // After an error in either direction both sockets are dropped at once.
    if let (Ok(()), other) = select(requests, responses).await.into_inner() {
        let _ = timeout(linger, other).await;
    }
}

async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
    copy(&mut from, &mut to).await?;
    to.shutdown().await
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn a_half_closed_client_still_gets_the_response() {
        let (mut client, near) = connection().await;
        let (far, mut member) = connection().await;
        let talk = async move {
            client.shutdown().await.unwrap();
            assert_eq!(member.read(&mut [0]).await.unwrap(), 0);
            member.write_u8(7).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 7);
        };
        tokio::join!(between(near, far, Duration::MAX), talk);
    }

    #[tokio::test]
    async fn a_member_that_hangs_keeps_no_connection_of_a_client_that_has_left() {
        let (mut client, near) = connection().await;
        let (far, _member) = connection().await;
        client.shutdown().await.unwrap();
        between(near, far, Duration::from_millis(1)).await;
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }
}
