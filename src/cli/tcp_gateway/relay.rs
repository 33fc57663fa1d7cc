//! The bytes between a client and its member.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::future::select;
use tokio::io::{AsyncWriteExt, copy};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::timeout;

use crate::transport::keep_alive;

/// Passes on what either sends. When one has ended, the other has `linger` to follow: a member that hangs never does.
pub(super) async fn between(mut client: TcpStream, mut member: TcpStream, linger: Duration) {
    for socket in [&client, &member] {
        keep_alive(socket);
        let _ = socket.set_nodelay(true);
    }
    let ((from_client, to_client), (from_member, to_member)) = (client.split(), member.split());
    let requests = pin!(carry(from_client, to_member));
    let answers = pin!(carry(from_member, to_client));
    // Either end may break it off, which the other one sees.
    if let (Ok(()), other) = select(requests, answers).await.into_inner() {
        let _ = timeout(linger, other).await;
    }
}

async fn carry(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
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
    async fn a_client_that_has_ended_its_side_is_answered() {
        let ((mut client, near), (far, mut member)) = (connection().await, connection().await);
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
        let ((mut client, near), (far, _member)) = (connection().await, connection().await);
        client.shutdown().await.unwrap();
        between(near, far, Duration::from_millis(1)).await;
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }
}
