//! Connects to the first of a client's endpoints that responds.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use rustls::ClientConfig;

use super::{Availability, ClientError, Endpoint, Options, parse_endpoints};
use crate::transport::{
    Connection, DialError, Material, TlsError, check_http2, dial_as, look_up, random,
};
use etcd_base::files::Stamp;
use etcd_base::tasks::Backoff;
use etcd_base::types::tls_settings::{Tls, TlsLimits};

/// The bounds of the exponential backoff between rounds over unreachable endpoints.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// How long one endpoint is dialled before the next is tried in parallel (RFC 8305, section 8).
const HEAD_START: Duration = Duration::from_millis(250);

/// An endpoint that could not be connected to.
#[derive(Clone, Debug)]
pub struct Failed {
    /// The endpoint that was dialled.
    pub endpoint: Endpoint,
    /// The dial error; `None` if the dial timeout expired.
    pub error: Option<Arc<DialError>>,
}

impl fmt::Display for Failed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.error {
            Some(error) => write!(out, "{error}"),
            None => write!(out, "dial {}: i/o timeout", self.endpoint.url.authority),
        }
    }
}

/// A TLS configuration that follows its files, since a client may run longer than its certificate
/// is valid.
struct Reloading {
    files: Tls,
    skip_verify: bool,
    stamp: Stamp,
    config: Arc<ClientConfig>,
}

impl Reloading {
    fn load(files: Tls, skip_verify: bool) -> Result<(Self, Material), TlsError> {
        let stamp = Stamp::take(files.files());
        let material = Material::load(&files, &TlsLimits::default())?;
        let config = Arc::new(material.client_config(skip_verify)?);
        Ok((Self { files, skip_verify, stamp, config }, material))
    }

    /// Files that do not load, such as a pair in the middle of its renewal, change nothing.
    fn current(&mut self) -> Arc<ClientConfig> {
        if Stamp::take(self.files.files()) != self.stamp
            && let Ok((reloaded, _)) = Self::load(self.files.clone(), self.skip_verify)
        {
            *self = reloaded;
        }
        Arc::clone(&self.config)
    }
}

/// Connects to one of several endpoints.
pub(super) struct Dialer {
    pub(super) endpoints: Vec<Endpoint>,
    tls: Option<Mutex<Reloading>>,
    /// The loaded certificates and key from which the first TLS configuration was built.
    pub(super) material: Option<Material>,
    server_name: Option<String>,
    pub(super) shows_certificate: bool,
    timeout: Duration,
    wait: bool,
    /// The index of the endpoint to try first: the last one that worked.
    current: AtomicUsize,
    failed: Mutex<Vec<Failed>>,
    pub(super) availability: Option<Arc<Availability>>,
}

impl Dialer {
    /// Creates a dialer that starts at a random endpoint, so that clients spread over the cluster.
    pub(super) fn new(options: &Options) -> Result<Self, ClientError> {
        let endpoints = parse_endpoints(&options.endpoints, options.tls.is_some())?;
        let encrypted = endpoints.iter().any(|endpoint| endpoint.url.scheme.is_tls());
        let files = options.tls.clone().unwrap_or_default();
        let loaded = encrypted.then(|| Reloading::load(files, options.insecure_skip_verify));
        let (tls, material) = loaded.transpose()?.unzip();
        let start = if endpoints.len() > 1 { usize::from_ne_bytes(random()?) } else { 0 };
        Ok(Self {
            endpoints,
            tls: tls.map(Mutex::new),
            material,
            server_name: options.server_name.clone(),
            shows_certificate: options.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some()),
            timeout: options.dial_timeout,
            wait: options.wait_for_ready,
            current: AtomicUsize::new(start),
            failed: Mutex::new(Vec::new()),
            availability: None,
        })
    }

    /// Makes the next connection start at the following endpoint.
    pub(super) fn move_on(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    /// The dial errors of the last pass over all endpoints; empty if it reached one.
    pub(super) fn failed(&self) -> Vec<Failed> {
        self.failed.lock().clone()
    }

    pub(super) fn first_index(&self) -> usize {
        self.current.load(Ordering::Relaxed) % self.endpoints.len().max(1)
    }

    /// Connects, retrying with backoff if `wait` is set; also returns the endpoint's index.
    pub(super) async fn connect(&self) -> std::io::Result<(usize, Connection)> {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        loop {
            match self.one_round().await {
                Ok(connection) => return Ok(connection),
                Err(failed) if !self.wait => {
                    let texts: Vec<String> = failed.iter().map(ToString::to_string).collect();
                    return Err(std::io::Error::other(texts.join("; ")));
                }
                Err(_) => tokio::time::sleep(backoff.next_pause()).await,
            }
        }
    }

    /// Tries every endpoint once, starting with the one that worked last. The next is tried when
    /// one fails or is slow, and the first connection wins.
    pub(super) async fn one_round(&self) -> Result<(usize, Connection), Vec<Failed>> {
        let count = self.endpoints.len();
        let first = self.first_index();
        let mut order: Vec<_> =
            self.endpoints.iter().enumerate().cycle().skip(first).take(count).collect();
        if let Some(availability) = &self.availability {
            order.sort_by_cached_key(|(_, endpoint)| availability.of(&endpoint.text).is_avoided());
        }
        let mut remaining = order.into_iter().peekable();
        let mut failed = Vec::new();
        let mut attempts = FuturesUnordered::new();
        attempts.extend(remaining.next().map(|(at, endpoint)| self.dial(at, endpoint)));
        loop {
            tokio::select! {
                ended = attempts.next() => match ended {
                    Some(Ok((at, connection))) => {
                        self.current.store(at, Ordering::Relaxed);
                        self.failed.lock().clear();
                        return Ok((at, connection));
                    }
                    Some(Err(one)) => failed.push(one),
                    None => break,
                },
                () = tokio::time::sleep(HEAD_START), if remaining.peek().is_some() => {}
            }
            attempts.extend(remaining.next().map(|(at, endpoint)| self.dial(at, endpoint)));
        }
        self.failed.lock().clone_from(&failed);
        Err(failed)
    }

    async fn dial(&self, at: usize, endpoint: &Endpoint) -> Result<(usize, Connection), Failed> {
        let failed = |error| Failed { endpoint: endpoint.clone(), error };
        look_up(&endpoint.url).await.map_err(|error| failed(Some(Arc::new(error))))?;
        let dialling = async {
            // Detect a hung plaintext server before any request is sent to it.
            if !endpoint.url.scheme.is_tls() {
                check_http2(&endpoint.url).await?;
            }
            let tls = self.tls.as_ref().map(|tls| tls.lock().current());
            dial_as(&endpoint.url, tls.as_ref(), self.server_name.as_deref()).await
        };
        let result = if self.timeout.is_zero() {
            dialling.await
        } else {
            match tokio::time::timeout(self.timeout, dialling).await {
                Ok(result) => result,
                Err(_) => return Err(failed(None)),
            }
        };
        let connection = result.map_err(|error| failed(Some(Arc::new(error))))?;
        Ok(match &self.availability {
            Some(availability) => (at, availability.of(&endpoint.text).register(connection)),
            None => (at, connection),
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Starts a server that writes `response` after the first read on each connection.
    #[expect(clippy::disallowed_methods, reason = "the tasks of a test end with its runtime")]
    async fn listener(response: &'static [u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let mut open = Vec::new();
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let _ = stream.read(&mut [0; 64]).await;
                stream.write_all(response).await.unwrap();
                open.push(stream);
            }
        });
        address
    }

    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

    async fn closed() -> String {
        // Tests listen on 127.0.0.1, so none of them can take this port.
        let gone = TcpListener::bind("127.0.0.2:0").await.unwrap();
        gone.local_addr().unwrap().to_string()
    }

    /// A dialer without a timeout that starts at the first endpoint.
    fn dialer(endpoints: &[&String]) -> Dialer {
        let endpoints = endpoints.iter().map(ToString::to_string).collect();
        let options = Options { endpoints, dial_timeout: Duration::ZERO, ..Options::default() };
        let dialer = Dialer::new(&options).unwrap();
        dialer.current.store(0, Ordering::Relaxed);
        dialer
    }

    #[tokio::test]
    async fn silent_and_closed_endpoints_are_passed_over_wherever_they_stand() {
        let silent = listener(b"").await;
        let other = listener(b"HTTP/1.1 400 Bad Request\r\n").await;
        let closed = closed().await;
        let live = listener(SETTINGS).await;
        let endpoints = [&silent, &closed, &other, &live];
        for first in 0..endpoints.len() {
            let dialer = dialer(&endpoints);
            dialer.current.store(first, Ordering::Relaxed);
            assert!(dialer.one_round().await.is_ok(), "{first}");
            assert_eq!(dialer.current.load(Ordering::Relaxed), 3, "{first}");
        }
    }

    #[tokio::test]
    async fn every_endpoint_that_failed_is_named() {
        let one = closed().await;
        let two = listener(b"HTTP/1.1 400 Bad Request\r\n").await;
        let dialer = dialer(&[&one, &two]);
        assert!(dialer.one_round().await.is_err());
        let failed = dialer.failed();
        let endpoints: Vec<&str> = failed.iter().map(|one| one.endpoint.text.as_str()).collect();
        assert_eq!(endpoints, [&one, &two]);
        assert!(failed[0].to_string().starts_with(&format!("dial tcp {one}: connect: ")));
        assert!(failed[1].to_string().starts_with(&format!("dial {two}: no HTTP/2 server")));
    }

    #[tokio::test]
    async fn move_on_starts_with_the_next_endpoint() {
        let one = listener(SETTINGS).await;
        let two = listener(SETTINGS).await;
        let dialer = dialer(&[&one, &two]);
        dialer.move_on();
        assert!(dialer.one_round().await.is_ok());
        assert_eq!(dialer.current.load(Ordering::Relaxed), 1);
        dialer.move_on();
        assert!(dialer.one_round().await.is_ok());
        assert_eq!(dialer.current.load(Ordering::Relaxed), 0);
    }
}
