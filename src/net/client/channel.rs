//! The gRPC client of a cluster and its options.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::HeaderValue;
use tonic::Status;

use super::connection::{ConnectionOptions, SharedChannel};
use super::dialer::{Dialer, Failed};
use super::login::Login;
use super::{Availability, ClientError, Endpoint, Transport};
use crate::transport::{Connection, Material, TlsError};
use etcd_base::types::tls_settings::Tls;
use etcd_proto::etcdserverpb::auth_client::AuthClient;
use etcd_proto::etcdserverpb::cluster_client::ClusterClient;
use etcd_proto::etcdserverpb::kv_client::KvClient;
use etcd_proto::etcdserverpb::lease_client::LeaseClient;
use etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use etcd_proto::etcdserverpb::watch_client::WatchClient;
use etcd_proto::health::health_client::HealthClient;
use etcd_proto::load::load_client::LoadClient;
use etcd_proto::members::members_client::MembersClient;
use etcd_proto::v3electionpb::election_client::ElectionClient;
use etcd_proto::v3lockpb::lock_client::LockClient;

/// How often, and after what pause, a key and a certificate that do not match are read again.
const KEY_MISMATCH_RETRIES: usize = 3;
const KEY_MISMATCH_PAUSE: Duration = Duration::from_millis(50);

/// The settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The endpoints, each as `host:port` or a URL.
    pub endpoints: Vec<String>,
    /// The client certificate (`cert_file`, `key_file`) and the trusted CAs (`trusted_ca_file`). If
    /// set, endpoints without a scheme use TLS.
    pub tls: Option<Tls>,
    /// Encrypt without verifying the server.
    pub insecure_skip_verify: bool,
    /// The name to verify server certificates against, instead of each endpoint's host.
    pub server_name: Option<String>,
    /// The timeout for connecting to one endpoint; zero disables it.
    pub dial_timeout: Duration,
    /// The idle time after which the connection is pinged; zero disables pings.
    pub keepalive_time: Duration,
    /// How long to wait for the acknowledgement of a keepalive ping.
    pub keepalive_timeout: Duration,
    /// Whether keepalive pings are also sent while no call is in progress.
    pub keepalive_idle: bool,
    /// Name and password to log in with.
    pub user: Option<(String, String)>,
    /// A token to send with every call, instead of a login.
    pub token: Option<HeaderValue>,
    /// The largest response message accepted. The default is practically unlimited, since a range
    /// is as large as the caller requested.
    pub max_answer_bytes: usize,
    /// The HTTP/2 receive window of each call; that much may be buffered until the caller reads it.
    pub stream_window: u32,
    /// Makes calls fail on members that have no leader.
    pub require_leader: bool,
    /// Makes calls wait until an endpoint is reachable, instead of failing at once.
    pub wait_for_ready: bool,
    /// Retries failed calls where etcd's Go client does: after a new login, or on another endpoint.
    pub persistent: bool,
}

impl Options {
    /// The default of `max_answer_bytes`, the same as in etcd's Go client.
    pub const MAX_ANSWER_BYTES: usize = i32::MAX as usize;
    /// The default of `stream_window`; large, because ranges and watches deliver data in bulk.
    pub const STREAM_WINDOW: u32 = 8 << 20;
}

impl Default for Options {
    fn default() -> Self {
        Self {
            endpoints: vec!["127.0.0.1:2379".to_owned()],
            tls: None,
            insecure_skip_verify: false,
            server_name: None,
            dial_timeout: Duration::from_secs(2),
            keepalive_time: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(6),
            keepalive_idle: false,
            user: None,
            token: None,
            max_answer_bytes: Self::MAX_ANSWER_BYTES,
            stream_window: Self::STREAM_WINDOW,
            require_leader: false,
            wait_for_ready: false,
            persistent: false,
        }
    }
}

/// A client of one cluster; clones share the connection.
#[derive(Clone)]
pub struct Client {
    transport: Transport,
    max_response_bytes: usize,
}

fn describe(failed: &[Failed]) -> String {
    failed.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl Client {
    /// Connects to the first endpoint that responds, and logs in if a user is set.
    ///
    /// # Errors
    /// The options are invalid, no endpoint responds within the dial timeout, or the login fails.
    pub async fn connect(options: &Options) -> Result<Self, ClientError> {
        let client = Self::with_matching_key(options).await?;
        // Dialling only proves that a server responds; tonic dials again at the first call.
        client.dialer().one_round().await.map_err(|failed| ClientError::Dial(describe(&failed)))?;
        let refused = |status| ClientError::Authenticate(Box::new(status));
        client.log_in().await.map_err(refused)?;
        Ok(client)
    }

    /// Like [`Self::lazy`], but reads a mismatching key and certificate again, since the two files
    /// cannot be replaced atomically.
    async fn with_matching_key(options: &Options) -> Result<Self, ClientError> {
        for _ in 0..KEY_MISMATCH_RETRIES {
            match Self::lazy(options) {
                Err(ClientError::Tls(TlsError::KeyMismatch { .. })) => {
                    tokio::time::sleep(KEY_MISMATCH_PAUSE).await;
                }
                made => return made,
            }
        }
        Self::lazy(options)
    }

    /// Creates a client that connects at its first call. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// There are no valid endpoints, or the TLS files cannot be used.
    pub fn lazy(options: &Options) -> Result<Self, ClientError> {
        Ok(Self::with_dialer(Dialer::new(options)?, options))
    }

    /// Like [`Self::lazy`], for the gRPC proxy: it avoids endpoints according to `availability`,
    /// and leaves retrying writes that may have been applied to the proxy's own clients.
    #[doc(hidden)]
    pub fn for_proxy(
        options: &Options,
        availability: &Arc<Availability>,
    ) -> Result<Self, ClientError> {
        let mut dialer = Dialer::new(options)?;
        dialer.availability = Some(Arc::clone(availability));
        let mut client = Self::with_dialer(dialer, options);
        client.transport.is_proxy = true;
        Ok(client)
    }

    fn with_dialer(dialer: Dialer, options: &Options) -> Self {
        let connection = ConnectionOptions {
            keepalive_time: options.keepalive_time,
            keepalive_timeout: options.keepalive_timeout,
            keepalive_idle: options.keepalive_idle,
            stream_window: options.stream_window,
        };
        let user = options.user.clone().filter(|_| options.token.is_none());
        let transport = Transport {
            shared: Arc::new(SharedChannel::new(Arc::new(dialer), connection)),
            login: Arc::new(Login::new(user, options.token.clone())),
            require_leader: options.require_leader,
            persistent: options.persistent,
            is_proxy: false,
        };
        Self { transport, max_response_bytes: options.max_answer_bytes }
    }

    /// Fetches an auth token for the configured user, to be sent with all later calls. If the
    /// server has authentication disabled, its status is returned in `Ok`.
    ///
    /// # Errors
    /// The server refuses the login or cannot be reached.
    pub async fn log_in(&self) -> Result<Option<Status>, Status> {
        self.transport.log_in().await
    }

    /// Whether the client can log in again when its auth token expires.
    pub fn has_user(&self) -> bool {
        self.transport.login.has_user()
    }

    /// A client on the same connection whose calls fail on members without a leader.
    #[must_use]
    pub fn requiring_leader(mut self) -> Self {
        self.transport.require_leader = true;
        self
    }

    /// A client on the same connection that never retries a call.
    #[must_use]
    pub fn once(&self) -> Self {
        let mut client = self.clone();
        client.transport.persistent = false;
        client
    }

    /// Sends later calls to the next endpoint; calls in progress are not moved.
    pub fn move_on(&self) {
        self.transport.shared.move_on();
    }

    /// Makes this client share the user and the auth token of `other`.
    #[must_use]
    pub fn with_token_of(mut self, other: &Self) -> Self {
        self.transport.login = Arc::clone(&other.transport.login);
        self
    }

    /// The tower service under the generated stubs, for calls that have no stub here.
    pub fn transport(&self) -> Transport {
        self.transport.clone()
    }

    fn dialer(&self) -> &Dialer {
        &self.transport.shared.dialer
    }

    /// The endpoints, in the order they were given.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.dialer().endpoints
    }

    /// A client with its own connection that starts at the next endpoint, for calls that the
    /// current endpoint does not serve.
    #[must_use]
    pub fn elsewhere(&self) -> Self {
        let mut client = self.clone();
        client.transport.shared = Arc::new(self.transport.shared.elsewhere());
        client
    }

    /// Whether the client presents a TLS certificate.
    pub fn shows_certificate(&self) -> bool {
        self.dialer().shows_certificate
    }

    /// The loaded TLS files; `None` if no endpoint uses TLS.
    pub fn material(&self) -> Option<&Material> {
        self.dialer().material.as_ref()
    }

    /// Opens a separate connection, for HTTP requests other than gRPC.
    ///
    /// # Errors
    /// No endpoint is reachable; the text has the error of each.
    pub fn connection(&self) -> BoxFuture<'static, Result<Connection, String>> {
        let dialer = Arc::clone(&self.transport.shared.dialer);
        Box::pin(async move {
            dialer
                .one_round()
                .await
                .map(|(_, connection)| connection)
                .map_err(|failed| describe(&failed))
        })
    }

    /// The errors of the last attempt to connect, if it reached no endpoint.
    pub fn last_dial_error(&self) -> Option<String> {
        let failed = self.dialer().failed();
        (!failed.is_empty()).then(|| describe(&failed))
    }

    /// Each endpoint with its error, if the last attempt to connect reached none.
    pub fn unreached(&self) -> Vec<Failed> {
        self.dialer().failed()
    }

    /// The stub of the KV service: ranges, puts, deletes and transactions.
    pub fn kv(&self) -> KvClient<Transport> {
        KvClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of the Watch service.
    pub fn watch(&self) -> WatchClient<Transport> {
        WatchClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of the Lease service.
    pub fn lease(&self) -> LeaseClient<Transport> {
        LeaseClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of the Cluster service, which manages members.
    pub fn cluster(&self) -> ClusterClient<Transport> {
        ClusterClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of our own Members service, which extends etcd's Cluster service.
    pub fn members(&self) -> MembersClient<Transport> {
        MembersClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of our own Load service: space by prefix, activity and limits.
    pub fn load(&self) -> LoadClient<Transport> {
        LoadClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of the Maintenance service: status, alarms, snapshots and defragmentation.
    pub fn maintenance(&self) -> MaintenanceClient<Transport> {
        MaintenanceClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of the Auth service: users and roles.
    pub fn auth(&self) -> AuthClient<Transport> {
        AuthClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of the server-side Lock service.
    pub fn lock(&self) -> LockClient<Transport> {
        LockClient::new(self.transport())
    }

    /// The stub of the server-side Election service.
    pub fn election(&self) -> ElectionClient<Transport> {
        ElectionClient::new(self.transport()).max_decoding_message_size(self.max_response_bytes)
    }

    /// The stub of the standard gRPC health service.
    pub fn health(&self) -> HealthClient<Transport> {
        HealthClient::new(self.transport())
    }
}
