//! A TCP relay that lets one request time out although the server has got it.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::support::relay;

/// Stops when dropped.
pub(super) struct Relay {
    pub(super) address: String,
    _relay: relay::Relay,
    _runtime: Runtime,
}

impl Relay {
    /// Holds back the server's bytes from when a client first sends `marker` until it does so again.
    pub(super) fn holding_responses_until_repeated(server: &str, marker: &'static str) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let server = server.to_owned();
        let count = Arc::new(watch::channel(0).0);
        let relay = runtime.block_on(relay::Relay::start(move |client| {
            let connecting = TcpStream::connect(server.clone());
            let count = Arc::clone(&count);
            async move {
                let _closed = forward(client, connecting.await.unwrap(), marker, count).await;
            }
        }));
        Self { address: relay.address.to_string(), _relay: relay, _runtime: runtime }
    }
}

async fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    marker: &str,
    count: Arc<watch::Sender<usize>>,
) -> std::io::Result<()> {
    let (mut requests, mut to_client) = client.split();
    let (mut responses, mut to_server) = server.split();
    let upstream = async {
        let mut chunk = [0; 4096];
        let mut sent = Vec::new();
        let mut known = 0;
        while let length @ 1.. = requests.read(&mut chunk).await? {
            sent.extend_from_slice(&chunk[..length]);
            let found =
                sent.windows(marker.len()).filter(|part| *part == marker.as_bytes()).count();
            count.send_modify(|count| *count += found - std::mem::replace(&mut known, found));
            to_server.write_all(&chunk[..length]).await?;
        }
        Ok(())
    };
    let downstream = async {
        let mut chunk = [0; 4096];
        let mut count = count.subscribe();
        while let length @ 1.. = responses.read(&mut chunk).await? {
            count.wait_for(|count| *count != 1).await.unwrap();
            to_client.write_all(&chunk[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = upstream => ended,
        ended = downstream => ended,
    }
}
