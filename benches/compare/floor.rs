//! A server that does next to nothing, to tell what the wire and the disk cost by themselves: it speaks the same
//! protocols by the same libraries and syncs what it is sent, but decides, keeps and looks up nothing.
//!
//! All of it runs on one thread, so nobody has to wake anybody. Puts that arrive together are synced together.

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
use etcd::transport::{Material, RequestBody, gather};
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio_rustls::TlsAcceptor;

use crate::Error;
use crate::keys::VALUE_BYTES;
use crate::wire::{CONNECTION_WINDOW, framed};

/// The word with which the benchmark runs itself as this server.
pub(crate) const WORD: &str = "floor";
/// Bytes that are written over and over; they have their place on the disk, as in a log made ahead.
const ROOM: usize = 16 << 20;
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Serves until it is killed, and takes etcd's flags for its certificates.
///
/// # Errors
/// If it cannot listen, or the files are bad.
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
        drop(spawn_local(greet(socket, acceptor.clone(), Rc::clone(&disk))));
    }
}

/// A connection that breaks is the client's to tell of.
async fn greet(socket: TcpStream, acceptor: Option<TlsAcceptor>, disk: Rc<Disk>) {
    match acceptor {
        None => converse(socket, disk).await,
        Some(acceptor) => {
            if let Ok(stream) = acceptor.accept(socket).await {
                converse(stream, disk).await;
            }
        }
    }
}

async fn converse<S: AsyncRead + AsyncWrite + Unpin>(stream: S, disk: Rc<Disk>) {
    let (stream, outbox) = gather(stream);
    let mut serving = pin!(async {
        let mut builder = Builder::new();
        builder.initial_connection_window_size(CONNECTION_WINDOW);
        let mut connection = builder.handshake(stream).await?;
        while let Some((request, stream)) = connection.accept().await.transpose()? {
            drop(spawn_local(answer(request, stream, Rc::clone(&disk))));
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

async fn answer(
    request: Request<RecvStream>,
    mut stream: SendResponse<Bytes>,
    disk: Rc<Disk>,
) -> Result<(), Error> {
    let (head, body) = request.into_parts();
    let body = RequestBody::Http2(body).collect().await?.to_bytes();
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

/// Where puts go.
struct Disk {
    file: File,
    /// What was put and is not on the disk yet.
    waiting: RefCell<Vec<u8>>,
    /// How many were put, and how many of them are on the disk.
    put: Cell<u64>,
    synced: Cell<u64>,
}

impl Disk {
    fn new() -> Result<Self, Error> {
        let file = File::create("floor")?;
        file.write_all_at(&vec![0; ROOM], 0)?;
        file.sync_all()?;
        Ok(Self { file, waiting: RefCell::default(), put: Cell::new(0), synced: Cell::new(0) })
    }

    /// Returns when `bytes` are on the disk, with all that came until the first of them was written.
    async fn store(&self, bytes: &[u8]) -> Result<(), Error> {
        self.waiting.borrow_mut().extend_from_slice(bytes);
        self.put.set(self.put.get() + 1);
        let mine = self.put.get();
        // What else has arrived is read meanwhile.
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
