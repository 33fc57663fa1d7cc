//! A TCP relay in front of the S3 server, which injects the faults of a remote store.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::wait::within;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::archive) enum Fault {
    None,
    /// Connections are closed at once.
    Unreachable,
    /// Requests get no response.
    Silent,
    /// Each chunk of a request is delayed.
    Slow(Duration),
    /// Requests get this HTTP status and S3 error code.
    Error(u16, &'static str),
    /// The server carries out each request, but its response is lost.
    LostResponse,
    /// Writes without a checksum are refused, as by a bucket with Object Lock.
    ObjectLock,
}

pub(in crate::archive) struct Relay {
    pub(in crate::archive) address: SocketAddr,
    fault: watch::Sender<Fault>,
    /// Counts the requests that met a fault.
    hits: watch::Sender<usize>,
    _listening: JoinSet<()>,
}

impl Relay {
    pub(in crate::archive) async fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let fault = watch::Sender::new(Fault::None);
        let hits = watch::Sender::new(0);
        let mut listening = JoinSet::new();
        listening.spawn(listen(listener, server, fault.subscribe(), hits.clone()));
        Self { address, fault, hits, _listening: listening }
    }

    /// Closes all connections; new ones meet this fault.
    pub(in crate::archive) fn set(&self, fault: Fault) {
        self.hits.send_replace(0);
        self.fault.send_replace(fault);
    }

    /// Waits until `count` requests have met the present fault.
    pub(in crate::archive) async fn wait_hits(&self, count: usize) {
        let mut hits = self.hits.subscribe();
        within("requests that meet the fault", hits.wait_for(|hits| *hits >= count)).await.unwrap();
    }
}

async fn listen(
    listener: TcpListener,
    server: SocketAddr,
    fault: watch::Receiver<Fault>,
    hits: watch::Sender<usize>,
) {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await.unwrap();
        let mut fault = fault.clone();
        let hits = hits.clone();
        connections.spawn(async move {
            let present = *fault.borrow_and_update();
            tokio::select! {
                _ = serve(client, server, present, || hits.send_modify(|hits| *hits += 1)) => {}
                _ = fault.changed() => {}
            }
        });
        while connections.try_join_next().is_some() {}
    }
}

async fn serve(
    mut client: TcpStream,
    server: SocketAddr,
    fault: Fault,
    hit: impl Fn(),
) -> io::Result<()> {
    client.set_nodelay(true)?;
    match fault {
        Fault::None => {
            let mut server = TcpStream::connect(server).await?;
            server.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await?;
        }
        Fault::Unreachable => hit(),
        Fault::Silent => {
            read_request(&mut client).await?;
            hit();
            std::future::pending::<()>().await;
        }
        Fault::Slow(delay) => {
            let (mut requests, mut to_client) = client.split();
            let (mut responses, mut to_server) = TcpStream::connect(server).await?.into_split();
            let delayed = async {
                let mut chunk = vec![0; 1 << 16];
                while let length @ 1.. = requests.read(&mut chunk).await? {
                    tokio::time::sleep(delay).await;
                    to_server.write_all(&chunk[..length]).await?;
                    hit();
                }
                to_server.shutdown().await
            };
            tokio::try_join!(delayed, tokio::io::copy(&mut responses, &mut to_client))?;
        }
        Fault::Error(status, code) => {
            read_request(&mut client).await?;
            let body = format!("<Error><Code>{code}</Code><Message>{code}</Message></Error>");
            let head = format!("HTTP/1.1 {status} Error\r\nConnection: close\r\nContent-Length");
            client.write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes()).await?;
            hit();
        }
        Fault::LostResponse => {
            let mut server = TcpStream::connect(server).await?;
            server.write_all(&read_request(&mut client).await?).await?;
            server.read_u8().await?;
            hit();
        }
        Fault::ObjectLock => demand_checksum(client, server).await?,
    }
    Ok(())
}

/// Serves one request. The parts of an upload may have checksums only if its start announced them.
async fn demand_checksum(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let request = read_request(&mut client).await?;
    let end = request.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
    let head = String::from_utf8_lossy(&request[..end]).to_lowercase();
    if head.starts_with("put ") && !head.contains("\nx-amz-checksum-sha256: ")
        || head.contains("?uploads") && !head.contains("\nx-amz-checksum-algorithm: sha256")
    {
        let body = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP \
                    header is required for Put Object requests with Object Lock parameters</Message></Error>";
        let head = "HTTP/1.1 400 Error\r\nConnection: close\r\nContent-Length";
        return client.write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes()).await;
    }
    let mut server = TcpStream::connect(server).await?;
    server
        .write_all(&[&request[..end], b"\r\nConnection: close", &request[end..]].concat())
        .await?;
    tokio::io::copy(&mut server, &mut client).await.map(drop)
}

/// Reads one HTTP/1.1 request. S3 clients always state the length of a body.
async fn read_request(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let headers = head.to_lowercase();
    let length = headers.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).await?;
    Ok([head.into_bytes(), body].concat())
}
