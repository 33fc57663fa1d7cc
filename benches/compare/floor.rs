//! The "floor": a minimal server that shows what the network stack and the disk cost by themselves.
//! It uses h2 and rustls as our server does and syncs every put, but has no Raft, index or store.
//!
//! It runs on one thread, so there are no cross-thread wakeups. Puts that arrive together share a
//! sync.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::future::poll_fn;
use std::os::unix::fs::FileExt;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use etcd::config::{Tls, TlsLimits};
use etcd::proto::etcdserverpb::{PutResponse, RangeResponse, ResponseHeader, TxnResponse};
use etcd::proto::mvccpb::KeyValue;
use etcd::transport::{Material, gather};
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio_rustls::TlsAcceptor;

use crate::Error;
use crate::client::keys::VALUE_BYTES;
use crate::client::wire::{CONNECTION_WINDOW, framed};

/// The first argument that makes the benchmark program run as the floor server.
pub(crate) const SUBCOMMAND: &str = "floor";
/// Size of the file that puts overwrite. It is written in advance, like a preallocated WAL segment.
const FILE_BYTES: usize = 16 << 20;
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Serves until killed. Understands etcd's flags for certificate files.
pub(crate) fn serve(flags: &[String]) -> Result<(), Error> {
    let file = |name: &str| flags.iter().find_map(|flag| flag.strip_prefix(name)).map(Into::into);
    let files = Tls {
        cert_file: file("--cert-file="),
        key_file: file("--key-file="),
        trusted_ca_file: file("--trusted-ca-file="),
        ..Tls::default()
    };
    let acceptor = match &files.cert_file {
        Some(_) => {
            let config = Material::load(&files, &TlsLimits::default())?.server_config()?;
            Some(TlsAcceptor::from(Arc::new(config)))
        }
        None => None,
    };
    let disk = Rc::new(Disk::new()?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, listen(acceptor, disk))
}

async fn listen(acceptor: Option<TlsAcceptor>, disk: Rc<Disk>) -> Result<(), Error> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    eprintln!(r#"{{"msg":"serving client traffic","address":"{address}"}}"#);
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        drop(spawn_local(serve_connection(socket, acceptor.clone(), Rc::clone(&disk))));
    }
}

/// Connection errors are ignored here; the client reports them.
async fn serve_connection(socket: TcpStream, acceptor: Option<TlsAcceptor>, disk: Rc<Disk>) {
    match acceptor {
        None => serve_http2(socket, disk).await,
        Some(acceptor) => {
            if let Ok(stream) = acceptor.accept(socket).await {
                serve_http2(stream, disk).await;
            }
        }
    }
}

async fn serve_http2<S: AsyncRead + AsyncWrite + Unpin>(stream: S, disk: Rc<Disk>) {
    let (stream, outbox) = gather(stream);
    let mut serving = pin!(async {
        let mut builder = Builder::new();
        builder.initial_connection_window_size(CONNECTION_WINDOW);
        let mut connection = builder.handshake(stream).await?;
        while let Some((request, stream)) = connection.accept().await.transpose()? {
            drop(spawn_local(respond(request, stream, Rc::clone(&disk))));
        }
        Ok::<_, Error>(())
    });
    let _broken = poll_fn(|context| {
        let end = serving.as_mut().poll(context);
        outbox.send(context);
        end
    })
    .await;
}

async fn respond(
    request: Request<RecvStream>,
    mut stream: SendResponse<Bytes>,
    disk: Rc<Disk>,
) -> Result<(), Error> {
    let (head, mut chunks) = request.into_parts();
    let mut body = Bytes::new();
    while let Some(chunk) = chunks.data().await.transpose()? {
        chunks.flow_control().release_capacity(chunk.len())?;
        body = if body.is_empty() { chunk } else { [body, chunk].concat().into() };
    }
    let header = Some(ResponseHeader { revision: 1, ..ResponseHeader::default() });
    let framed = match head.uri.path() {
        "/etcdserverpb.KV/Range" => {
            let value = Bytes::from_static(&[b'v'; VALUE_BYTES]);
            let kvs = vec![KeyValue { key: body, value, ..KeyValue::default() }];
            framed(&RangeResponse { header, kvs, count: 1, ..RangeResponse::default() })?
        }
        "/etcdserverpb.KV/Put" => {
            disk.store(&body).await?;
            framed(&PutResponse { header, ..PutResponse::default() })?
        }
        _ => framed(&TxnResponse { header, ..TxnResponse::default() })?,
    };
    let trailers = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))]);
    let head = Response::builder().header(CONTENT_TYPE, GRPC).body(())?;
    let mut stream = stream.send_response(head, false)?;
    stream.send_data(framed, false)?;
    Ok(stream.send_trailers(trailers)?)
}

/// The file to which puts are synced.
struct Disk {
    file: File,
    /// Bytes of puts that are not written yet.
    waiting: RefCell<Vec<u8>>,
    /// Number of puts received, and number of those synced.
    put: Cell<u64>,
    synced: Cell<u64>,
}

impl Disk {
    fn new() -> Result<Self, Error> {
        let file = File::create("floor")?;
        file.write_all_at(&vec![0; FILE_BYTES], 0)?;
        file.sync_all()?;
        Ok(Self { file, waiting: RefCell::default(), put: Cell::new(0), synced: Cell::new(0) })
    }

    /// Returns once `bytes` are synced. Puts that arrive before the write share its sync.
    async fn store(&self, bytes: &[u8]) -> Result<(), Error> {
        self.waiting.borrow_mut().extend_from_slice(bytes);
        self.put.set(self.put.get() + 1);
        let mine = self.put.get();
        // Yield, so that requests which have already arrived join this sync.
        yield_now().await;
        if self.synced.get() < mine {
            let mut waiting = self.waiting.borrow_mut();
            self.file.write_all_at(&waiting, 0)?;
            self.file.sync_data()?;
            waiting.clear();
            self.synced.set(self.put.get());
        }
        Ok(())
    }
}
