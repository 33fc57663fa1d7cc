//! A master key in a key service, reached over a Unix socket with Kubernetes' KMS v2 protocol.
//!
//! The service sees only data keys, and only while a data directory is opened. What it returns for
//! one (ciphertext, key ID and annotations) is stored whole and given back to decrypt it.

use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use zeroize::Zeroizing;

use etcd_base::files;
use etcd_base::tasks::Backoff;
use etcd_proto::kms::key_management_service_client::KeyManagementServiceClient;
use etcd_proto::kms::{
    DecryptRequest, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse,
};
use etcd_storage::encryption::{KeyError, MasterKey, WrappedKey};

/// Sets the IDs of a key service apart from those of key files.
const ID_PREFIX: &str = "kms:";
/// The ASCII characters that are escaped in a key ID.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'"').add(b'\\');
/// The protocol's limit for a key ID.
const MAX_KEY_ID_BYTES: usize = 1024;
/// The protocol allows 1 KiB each for ciphertext and key ID, and 32 KiB for annotations.
const MAX_RESPONSE_BYTES: usize = 40 << 10;
/// Characters of the service's own words that an error repeats.
const MAX_QUOTED: usize = 300;
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));
/// Retries after a failure that may be permanent. Many plugins report throttling and a wrong key
/// with the same code, and after a wrong key the old keys are still to be tried.
const MAX_UNCLEAR_RETRIES: usize = 5;

type Plugin = KeyManagementServiceClient<Channel>;

/// A KMS v2 plugin.
pub struct KeyService {
    socket: PathBuf,
    timeout: Duration,
    was_reached: AtomicBool,
}

impl KeyService {
    /// `timeout` bounds each call with its retries.
    pub fn new(socket: &Path, timeout: Duration) -> Self {
        Self { socket: socket.to_owned(), timeout, was_reached: AtomicBool::new(false) }
    }

    /// The ID of the service's current key. Fails unless the service reports that it is healthy.
    pub async fn status(&self) -> Result<String, KeyError> {
        let call = |mut plugin: Plugin| async move { plugin.status(StatusRequest {}).await };
        let is_healthy = |status: &StatusResponse| status.healthz == "ok";
        let status = self.call("Status", call, is_healthy).await?;
        if !matches!(status.version.as_str(), "v2" | "v2beta1") {
            let version = quoted(&status.version);
            return Err(self.error(&format!("speaks version {version}: use a plugin for KMS v2")));
        }
        if !is_healthy(&status) {
            let health = quoted(&status.healthz);
            return Err(self.error(&format!("is not healthy ({health}): see the plugin's log")));
        }
        self.master_id(&status.key_id)
    }

    async fn encrypt(&self, data_key: &[u8]) -> Result<EncryptResponse, KeyError> {
        let plaintext = Bytes::from_owner(Zeroizing::new(data_key.to_vec()));
        let request = &EncryptRequest { plaintext, uid: uid() };
        let call = |mut plugin: Plugin| async move { plugin.encrypt(request.clone()).await };
        self.call("Encrypt", call, |_| true).await
    }

    async fn decrypt(&self, stored: EncryptResponse) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let EncryptResponse { ciphertext, key_id, annotations } = stored;
        let request = &DecryptRequest { ciphertext, uid: uid(), key_id, annotations };
        let call = |mut plugin: Plugin| async move { plugin.decrypt(request.clone()).await };
        Ok(Zeroizing::new(self.call("Decrypt", call, |_| true).await?.plaintext.into()))
    }

    async fn connect(&self) -> Result<Plugin, Status> {
        let unavailable = |error: tonic::transport::Error| {
            let first: &dyn Error = &error;
            let cause = std::iter::successors(Some(first), |&error| error.source()).last();
            Status::unavailable(cause.unwrap_or(first).to_string())
        };
        let path = self.socket.display().to_string();
        // The address of an abstract socket begins with a zero byte.
        let address = path.strip_prefix('@').map_or(path.clone(), |name| format!("\0{name}"));
        let endpoint = Endpoint::from_shared(format!("unix://{address}"));
        let channel = endpoint.map_err(unavailable)?.connect().await.map_err(unavailable)?;
        self.was_reached.store(true, Ordering::Relaxed);
        Ok(KeyManagementServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES))
    }

    /// Makes a call, and repeats it while its failure may be temporary. A service that was never
    /// reached is not waited for: it may be gone for good.
    async fn call<T, F>(
        &self,
        method: &str,
        send: impl Fn(Plugin) -> F,
        is_healthy: fn(&T) -> bool,
    ) -> Result<T, KeyError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let mut last: Option<Result<T, Status>> = None;
        let attempts = async {
            let mut pauses = RETRY_PAUSES;
            let mut unclear_failures = 0;
            loop {
                let result = match self.connect().await {
                    Ok(plugin) => send(plugin).await.map(tonic::Response::into_inner),
                    Err(status) => Err(status),
                };
                let is_repeated = match result.as_ref().map(is_healthy).map_err(Status::code) {
                    Err(Code::Unavailable) => self.was_reached.load(Ordering::Relaxed),
                    Err(Code::ResourceExhausted | Code::DeadlineExceeded | Code::Aborted) => true,
                    Ok(false) | Err(Code::Unknown | Code::Internal | Code::Cancelled) => {
                        unclear_failures += 1;
                        unclear_failures <= MAX_UNCLEAR_RETRIES
                    }
                    Ok(true) | Err(_) => false,
                };
                if !is_repeated {
                    return result;
                }
                if let (None, Err(status)) = (&last, &result) {
                    let error = self.failure(method, status);
                    tracing::warn!(%error, method, "retrying the request to the KMS plugin");
                }
                last = Some(result);
                // The jitter separates members that were throttled together.
                sleep(pauses.next_pause().mul_f64(0.75 + fastrand::f64() / 2.0)).await;
            }
        };
        let result = timeout(self.timeout, attempts).await;
        match result.ok().or(last) {
            Some(result) => result.map_err(|status| self.failure(method, &status)),
            None => Err(self.error(&format!(
                "did not respond to {method} in {:?}: see the plugin's log",
                self.timeout
            ))),
        }
    }

    fn failure(&self, method: &str, status: &Status) -> KeyError {
        let why = quoted(status.message());
        self.error(&match status.code() {
            Code::Unavailable => {
                format!(
                    "is unavailable ({why}): start the plugin, and give this process's user \
                     access to the plugin's socket"
                )
            }
            Code::ResourceExhausted => {
                format!(
                    "is throttling {method} ({why}): try again later, or raise the request \
                    quota of the KMS"
                )
            }
            Code::Unimplemented => format!("has no method {method}: use a plugin for KMS v2"),
            _ => format!(
                "refused {method} ({why}): check that the plugin has the key and is allowed to \
                 use the key"
            ),
        })
    }

    /// Runs `calls` on a thread and runtime of their own, since the caller may be inside a runtime.
    fn block_on<T: Send>(
        &self,
        calls: impl Future<Output = Result<T, KeyError>> + Send,
    ) -> Result<T, KeyError> {
        let failed = |error: std::io::Error| self.error(&format!("cannot be called: {error}"));
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(failed)?.block_on(calls)
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("kms".to_owned());
            let thread = files::as_root(|| thread.spawn_scoped(scope, run));
            thread.map_err(failed)?.join().unwrap_or_else(|cause| std::panic::resume_unwind(cause))
        })
    }

    /// A key ID of the service in a form that is safe in logs and metrics.
    fn master_id(&self, key_id: &str) -> Result<String, KeyError> {
        if key_id.is_empty() || key_id.len() > MAX_KEY_ID_BYTES {
            let got = key_id.len();
            let text = format!("sent a key ID of {got} bytes, expected 1 to {MAX_KEY_ID_BYTES}");
            return Err(self.error(&text));
        }
        Ok(format!("{ID_PREFIX}{}", utf8_percent_encode(key_id, ESCAPED)))
    }

    fn error(&self, text: &str) -> KeyError {
        KeyError(format!("the key service at {} {text}", self.socket.display()))
    }
}

impl fmt::Display for KeyService {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{ID_PREFIX}{}", self.socket.display())
    }
}

impl MasterKey for KeyService {
    fn id(&self) -> Result<String, KeyError> {
        self.block_on(self.status())
    }

    fn wrap(&self, data_key: &[u8]) -> Result<WrappedKey, KeyError> {
        self.block_on(async {
            self.status().await?;
            let response = self.encrypt(data_key).await?;
            let master_id = self.master_id(&response.key_id)?;
            Ok(WrappedKey { master_id, bytes: response.encode_to_vec() })
        })
    }

    fn unwrap_key(&self, wrapped: &WrappedKey) -> Result<Option<Zeroizing<Vec<u8>>>, KeyError> {
        if !wrapped.master_id.starts_with(ID_PREFIX) {
            return Ok(None);
        }
        let stored = EncryptResponse::decode(wrapped.bytes.as_slice()).ok();
        stored.map(|stored| self.block_on(self.decrypt(stored))).transpose()
    }
}

/// Identifies a call in the service's log.
fn uid() -> String {
    format!("etcd-{:032x}", fastrand::u128(..))
}

/// The service's words in quotes, on one line of bounded length.
fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(MAX_QUOTED).collect::<String>())
}
