//! Listeners and TLS handshakes, with a service that echoes the client's identity.

mod certificates;
mod failures;
mod keepalive;
mod key_exchange;
mod mutual_tls;
mod proxies;
mod revocations;
mod sockets;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd::certs::Purpose;
use etcd::config::{Tls, TlsLimits, TlsVersion};
use etcd::tasks::{Stage, Supervisor};
use etcd::telemetry::metrics::Registry;
use etcd::transport::{
    BindOptions, Credentials, Identity, Limits, Material, Memory, Metrics, RequestBody, Serving,
    bind_all, dial, dial_as, serve,
};
use etcd::types::url::Url;
use http_body_util::{BodyExt, Empty, Full};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tower::service_fn;

use crate::support::pki::{Pki, valid};
use crate::support::wait::{comes_true, within};

/// The usual test PKI plus `bob`, a second client, and `elsewhere`, a server certificate for
/// another host.
struct Fixture {
    pki: Pki,
}

impl Fixture {
    fn new() -> Self {
        let pki = Pki::new();
        pki.issue("client", Purpose::Client, &["client.example"], valid());
        pki.issue("bob", Purpose::Client, &[], valid());
        pki.issue("elsewhere", Purpose::Server, &["elsewhere.example"], valid());
        Self { pki }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.pki.file(file)
    }

    fn renew_server(&self) {
        self.pki.issue("server", Purpose::Server, &["localhost", "127.0.0.1"], valid());
    }

    /// A server that demands client certificates.
    fn server(&self) -> Tls {
        Tls { trusted_ca_file: Some(self.path("ca.crt")), ..self.open_server("server") }
    }

    /// A server that does not request client certificates.
    fn open_server(&self, name: &str) -> Tls {
        Tls {
            cert_file: Some(self.path(&format!("{name}.crt"))),
            key_file: Some(self.path(&format!("{name}.key"))),
            ..Tls::default()
        }
    }

    fn client(&self, name: &str) -> Tls {
        self.pki.client("ca.crt", Some(name))
    }

    fn anonymous(&self) -> Tls {
        self.pki.client("ca.crt", None)
    }
}

/// An in-process listener with access to its metrics and credentials.
struct Server {
    url: Url,
    address: String,
    registry: Registry,
    credentials: Option<Credentials>,
    supervisor: Supervisor,
}

struct Setup {
    urls: Vec<String>,
    tls: Option<Tls>,
    tls_limits: TlsLimits,
    limits: Limits,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            urls: vec!["https://127.0.0.1:0".to_owned()],
            tls: None,
            tls_limits: TlsLimits::default(),
            limits: Limits::default(),
        }
    }
}

impl Server {
    async fn start(tls: Tls) -> Self {
        Self::start_with(Setup { tls: Some(tls), ..Setup::default() }).await
    }

    async fn start_with(setup: Setup) -> Self {
        let registry = Registry::new();
        let supervisor = Supervisor::new();
        let metrics = Metrics::new(&registry);
        let credentials = setup.tls.map(|tls| {
            // Check the files at every handshake, so that no test has to wait for a second.
            let always = Duration::ZERO;
            Credentials::open_rechecking(tls, setup.tls_limits, metrics.clone(), always).unwrap()
        });
        let urls: Vec<Url> = setup.urls.iter().map(|url| url.parse().unwrap()).collect();
        let mut bound = bind_all(&urls, BindOptions::default()).await.unwrap();
        assert_eq!(bound.len(), 1, "one socket per server in these tests");
        let bound = bound.remove(0);
        let url = bound.url().clone();
        let serving = Serving {
            name: "client",
            credentials: credentials.clone(),
            limits: setup.limits,
            memory: Memory::default(),
            client_time: None,
            metrics,
            supervisor: supervisor.clone(),
            stage: Stage::Serving,
        };
        serve(bound, serving, service_fn(echo_identity)).unwrap();
        let address = url.authority.clone();
        Self { url, address, registry, credentials, supervisor }
    }

    fn failures(&self, reason: &str) -> u64 {
        let name = "etcd_rs_tls_handshake_failures_total";
        let counters = self.registry.counter_vec(name, "", &["listener", "reason"]);
        counters.with_label_values(&["client", reason]).get()
    }

    /// Waits until a handshake has failed for this reason; the test's timeout bounds the wait.
    async fn failed_for(&self, reason: &str) {
        while self.failures(reason) == 0 {
            tokio::task::yield_now().await;
        }
    }
}

/// Responds with the client's common name, the HTTP version, whether TLS is used, and the request
/// body.
async fn echo_identity(request: Request<RequestBody>) -> Result<Response<Full<Bytes>>, Infallible> {
    let version = request.version();
    let identity = request.extensions().get::<Identity>().cloned();
    let name = identity.as_ref().and_then(|identity| identity.certificate.clone());
    let name = name.map_or_else(|| "nobody".to_owned(), |found| found.common_name.clone());
    let tls = identity.is_some_and(|identity| identity.tls);
    // Read the whole body first, which lets tests delay the response.
    let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let body = String::from_utf8_lossy(&body);
    Ok(Response::new(Full::from(format!("{name} {version:?} tls={tls}{body}"))))
}

/// Makes one HTTP/2 request; returns the response body or the error.
async fn get(server: &Server, tls: &Tls) -> Result<String, String> {
    get_with(server, tls, &TlsLimits::default()).await
}

/// Whether a server with a short handshake deadline serves a client. Panics on a failure, unless the
/// attempt took longer than the deadline, as it may on a busy machine.
async fn is_served_in_time(deadline: Duration, server: &Server, tls: &Tls) -> bool {
    let began = Instant::now();
    let response = get(server, tls).await;
    assert!(response.is_ok() || began.elapsed() >= deadline, "{response:?}");
    response.is_ok()
}

async fn get_with(server: &Server, tls: &Tls, limits: &TlsLimits) -> Result<String, String> {
    let material = Material::load(tls, limits).map_err(|error| error.to_string())?;
    let config = Arc::new(material.client_config(false).map_err(|error| error.to_string())?);
    let stream = dial(&server.url, Some(&config)).await.map_err(|error| error.to_string())?;
    http2(stream).await
}

async fn http2(
    stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
) -> Result<String, String> {
    let text = |error: hyper::Error| format!("{error:?}");
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .map_err(text)?;
    let request = Request::get("http://etcd/").body(Empty::<Bytes>::new()).unwrap();
    let response = async {
        let response = sender.send_request(request).await.map_err(text)?;
        let body = response.into_body().collect().await.map_err(text)?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    };
    tokio::select! { response = response => response, _ = connection => Err("connection ended".into()) }
}

/// Makes one raw HTTP/1.1 request; returns the whole response.
async fn http1(mut stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin) -> String {
    let request = b"GET / HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut response = Vec::new();
    // The server may close without TLS close_notify after its response.
    let _ = stream.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}
