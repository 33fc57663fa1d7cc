//! A client of a cluster, and what it needs to know.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::HeaderValue;
use tonic::Status;

use super::connection::{ConnectionOptions, Line};
use super::dialer::{Dialer, Failed};
use super::login::Login;
use super::{Availability, ClientError, Endpoint, Transport};
use crate::config::Tls;
use crate::proto::etcdserverpb::auth_client::AuthClient;
use crate::proto::etcdserverpb::cluster_client::ClusterClient;
use crate::proto::etcdserverpb::kv_client::KvClient;
use crate::proto::etcdserverpb::lease_client::LeaseClient;
use crate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::proto::etcdserverpb::watch_client::WatchClient;
use crate::proto::health::health_client::HealthClient;
use crate::proto::members::members_client::MembersClient;
use crate::proto::v3electionpb::election_client::ElectionClient;
use crate::proto::v3lockpb::lock_client::LockClient;
use crate::transport::{Connection, Material, TlsError};

/// How often, and after which pause, a key is looked at again that does not belong to its certificate.
const MORE_LOOKS: usize = 3;
const PAUSE: Duration = Duration::from_millis(50);

/// How to reach a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// Addresses as users write them: `host:port` or a URL.
    pub endpoints: Vec<String>,
    /// Files for TLS: own certificate (`cert_file`, `key_file`) and trusted authorities (`trusted_ca_file`).
    /// Giving it makes addresses without a scheme encrypted.
    pub tls: Option<Tls>,
    /// Encrypt without verifying the server.
    pub insecure_skip_verify: bool,
    /// The name servers must have a certificate for, if it is not the one in their address.
    pub server_name: Option<String>,
    /// Time to connect to one endpoint; zero is no limit.
    pub dial_timeout: Duration,
    /// Ping a silent connection after this time; zero is never.
    pub keepalive_time: Duration,
    /// Time to answer the ping.
    pub keepalive_timeout: Duration,
    /// Whether it is also pinged while no call is under way.
    pub keepalive_idle: bool,
    /// Name and password to log in with.
    pub user: Option<(String, String)>,
    /// A token to send with every call, instead of a login.
    pub token: Option<HeaderValue>,
    /// Largest answer taken. A range is as large as the caller asked for, so there is hardly a limit
    /// unless one is wanted.
    pub max_answer_bytes: usize,
    /// Bytes a server may send ahead in one call. They are in memory until the caller reads them.
    pub stream_window: u32,
    /// Ask for answers only from members that know a leader.
    pub require_leader: bool,
    /// Let calls wait until an endpoint answers instead of failing at once.
    pub wait_for_ready: bool,
    /// Make calls that failed again where etcd's client does: after a new login, or at another endpoint.
    pub persistent: bool,
}

impl Options {
    /// The limit of etcd's client.
    pub const MAX_ANSWER_BYTES: usize = i32::MAX as usize;
    /// Ranges and watches come in bulk.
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
    max_answer_bytes: usize,
}

fn describe(failed: &[Failed]) -> String {
    failed.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl Client {
    /// Connects to the first endpoint that answers.
    ///
    /// # Errors
    /// If the options cannot be used, or no endpoint answers within the dial timeout.
    pub async fn connect(options: &Options) -> Result<Self, ClientError> {
        let client = Self::with_matching_key(options).await?;
        // Proves that a server answers; the channel itself dials at the first call.
        client.dialer().one_round().await.map_err(|failed| ClientError::Dial(describe(&failed)))?;
        let refused = |status| ClientError::Authenticate(Box::new(status));
        client.log_in().await.map_err(refused)?;
        Ok(client)
    }

    /// As [`Self::lazy`]. A key and its certificate are two files, which cannot be replaced in one step: if
    /// they do not match, they are read again.
    async fn with_matching_key(options: &Options) -> Result<Self, ClientError> {
        for _ in 0..MORE_LOOKS {
            match Self::lazy(options) {
                Err(ClientError::Tls(TlsError::KeyMismatch { .. })) => {
                    tokio::time::sleep(PAUSE).await;
                }
                made => return made,
            }
        }
        Self::lazy(options)
    }

    /// A client that dials at its first call. Must be called inside the runtime.
    ///
    /// # Errors
    /// If the options cannot be used: no endpoints, unreadable TLS files.
    pub fn lazy(options: &Options) -> Result<Self, ClientError> {
        Ok(Self::with_dialer(Dialer::new(options)?, options))
    }

    /// As [`Self::lazy`], for a proxy: it follows `availability`, and leaves it to the proxy's own clients to repeat
    /// a write that may have been applied.
    ///
    /// # Errors
    /// As [`Self::lazy`].
    pub(crate) fn for_proxy(
        options: &Options,
        availability: &Arc<Availability>,
    ) -> Result<Self, ClientError> {
        let mut dialer = Dialer::new(options)?;
        dialer.availability = Some(Arc::clone(availability));
        let mut client = Self::with_dialer(dialer, options);
        client.transport.repeats_writes = false;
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
            line: Arc::new(Line::new(Arc::new(dialer), connection)),
            login: Arc::new(Login::new(user, options.token.clone())),
            require_leader: options.require_leader,
            persistent: options.persistent,
            repeats_writes: true,
        };
        Self { transport, max_answer_bytes: options.max_answer_bytes }
    }

    /// Fetches a token for the user of the options, if there is one, and sends it with every later call. A
    /// server without authentication needs no token; its answer to the login is returned.
    ///
    /// # Errors
    /// If the server refuses or cannot be reached.
    pub async fn log_in(&self) -> Result<Option<Status>, Status> {
        self.transport.log_in().await
    }

    /// The same connection for calls that only a member with a leader may answer.
    #[must_use]
    pub fn requiring_leader(mut self) -> Self {
        self.transport.require_leader = true;
        self
    }

    /// The same connection for calls that are made once, whatever comes of them.
    #[must_use]
    pub fn once(&self) -> Self {
        let mut client = self.clone();
        client.transport.persistent = false;
        client
    }

    /// Leads to the next endpoint from now on. Calls under way stay where they are.
    pub fn move_on(&self) {
        self.transport.line.move_on();
    }

    /// This client as the user that another one is, with the same token.
    #[must_use]
    pub fn with_token_of(mut self, other: &Self) -> Self {
        self.transport.login = Arc::clone(&other.transport.login);
        self
    }

    /// What calls go through, for those that have no stub.
    pub fn transport(&self) -> Transport {
        self.transport.clone()
    }

    fn dialer(&self) -> &Dialer {
        &self.transport.line.dialer
    }

    /// The endpoints, in the order they were given.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.dialer().endpoints
    }

    /// The same on a connection of its own that begins with another endpoint, for calls that the present
    /// endpoint does not serve.
    #[must_use]
    pub fn elsewhere(&self) -> Self {
        let mut client = self.clone();
        client.transport.line = Arc::new(self.transport.line.elsewhere());
        client
    }

    /// Whether servers are shown a certificate.
    pub fn shows_certificate(&self) -> bool {
        self.dialer().shows_certificate
    }

    /// The files for TLS as they were read, if any endpoint is encrypted.
    pub fn material(&self) -> Option<&Material> {
        self.dialer().material.as_ref()
    }

    /// A connection of its own, for what is no gRPC.
    ///
    /// # Errors
    /// Why no endpoint answers.
    pub fn connection(&self) -> BoxFuture<'static, Result<Connection, String>> {
        let dialer = Arc::clone(&self.transport.line.dialer);
        Box::pin(async move {
            dialer.one_round().await.map(|(_, line)| line).map_err(|failed| describe(&failed))
        })
    }

    /// Why the last attempt to connect failed; none if none did.
    pub fn last_dial_error(&self) -> Option<String> {
        let failed = self.dialer().failed();
        (!failed.is_empty()).then(|| describe(&failed))
    }

    /// The endpoints that could not be connected to when none could, with the reasons.
    pub fn unreached(&self) -> Vec<Failed> {
        self.dialer().failed()
    }

    /// Keys.
    pub fn kv(&self) -> KvClient<Transport> {
        KvClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// Watches.
    pub fn watch(&self) -> WatchClient<Transport> {
        WatchClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// Leases.
    pub fn lease(&self) -> LeaseClient<Transport> {
        LeaseClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// Members.
    pub fn cluster(&self) -> ClusterClient<Transport> {
        ClusterClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// Members, beside etcd's API.
    pub fn members(&self) -> MembersClient<Transport> {
        MembersClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// Status, alarms and upkeep.
    pub fn maintenance(&self) -> MaintenanceClient<Transport> {
        MaintenanceClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// Users and roles.
    pub fn auth(&self) -> AuthClient<Transport> {
        AuthClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// Locks that the server makes.
    pub fn lock(&self) -> LockClient<Transport> {
        LockClient::new(self.transport())
    }

    /// Elections that the server holds.
    pub fn election(&self) -> ElectionClient<Transport> {
        ElectionClient::new(self.transport()).max_decoding_message_size(self.max_answer_bytes)
    }

    /// The standard health service.
    pub fn health(&self) -> HealthClient<Transport> {
        HealthClient::new(self.transport())
    }
}
