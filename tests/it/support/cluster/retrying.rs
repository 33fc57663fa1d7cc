//! A client that behaves like an application's: short deadlines, retries at the next endpoint, and
//! a new login when its token is refused.

use std::time::Duration;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::LeaseGrantRequest;
use etcd::proto::v3electionpb::{CampaignRequest, CampaignResponse};
use etcd::proto::v3lockpb::{LockRequest, LockResponse};
use tonic::{Code, Response, Status};

use super::Cluster;
use super::production::{ANONYMOUS, APPLICATION};
use crate::support::wait::within;

const TIMEOUT: Duration = Duration::from_millis(500);
/// After this many timeouts in a row, each further attempt gets more time. On an overloaded machine
/// a fixed deadline would let no request finish, and the retries would keep it overloaded.
const FIXED_ATTEMPTS: u32 = 3;
/// Maximum factor by which the deadline of an attempt grows.
const MAX_STRETCH: u32 = 4;
/// Keeps a client from spinning when every endpoint fails at once.
const BACKOFF: Duration = Duration::from_millis(25);
const TOKEN_ERRORS: [&str; 3] =
    ["invalid auth token", "revision of auth store is old", "user name is empty"];

/// Clones share connections and token, and choose their endpoints independently.
#[derive(Clone)]
pub(crate) struct RetryingClient {
    endpoints: Vec<Client>,
    current: usize,
    timeout: Duration,
    /// Timeouts since the last success.
    timeouts: u32,
    needs_login: bool,
}

impl Cluster {
    /// A client of all members that begins with `first`. In the production profile it logs in as [`APPLICATION`].
    pub(crate) fn retrying_client(&self, first: usize) -> RetryingClient {
        let mut options = self.options();
        if let Some(certificates) = &self.certificates {
            options.tls = Some(certificates.client(ANONYMOUS));
            options.user = Some((APPLICATION.name.to_owned(), APPLICATION.password.to_owned()));
        }
        let connect = |url: &String| {
            Client::lazy(&Options { endpoints: vec![url.clone()], ..options.clone() }).unwrap()
        };
        let login = connect(&options.endpoints[first]);
        let endpoints = options.endpoints.iter().map(|url| connect(url).with_token_of(&login));
        let needs_login = options.user.is_some();
        RetryingClient {
            endpoints: endpoints.collect(),
            current: first,
            timeout: TIMEOUT,
            timeouts: 0,
            needs_login,
        }
    }
}

impl RetryingClient {
    /// Sets the deadline of each attempt, which is half a second otherwise.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The member that gets the next attempt.
    pub(crate) fn member(&self) -> usize {
        self.current
    }

    /// Sends the next attempt to this member.
    pub(crate) fn switch_to(&mut self, member: usize) {
        self.current = member % self.endpoints.len();
    }

    /// One attempt. After a transient error the next one goes to the next member, or follows a new login.
    pub(crate) async fn attempt<T, F>(
        &mut self,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let client = self.endpoints[self.current].clone();
        let stretch = (self.timeouts + 2).saturating_sub(FIXED_ATTEMPTS).clamp(1, MAX_STRETCH);
        let timeout = self.timeout * stretch;
        let result = async {
            if self.needs_login {
                deadline(timeout, client.log_in()).await?;
                self.needs_login = false;
            }
            deadline(timeout, call(client)).await
        }
        .await;
        match &result {
            Ok(_) => self.timeouts = 0,
            Err(status) => {
                self.timeouts += u32::from(status.code() == Code::DeadlineExceeded);
                self.failed(status);
            }
        }
        result.map(Response::into_inner)
    }

    /// Reacts to an error, also to one that arrived on a stream.
    pub(crate) fn failed(&mut self, status: &Status) {
        if is_token_error(status) {
            self.needs_login = true;
        } else if is_transient(status) {
            self.switch_to(self.current + 1);
        }
    }

    /// Attempts until there is a response, or an error that a retry cannot mend.
    ///
    /// # Panics
    /// When there is neither within the limit of all waits.
    pub(crate) async fn call<T, F>(&mut self, call: impl Fn(Client) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        within("a response from any member", async {
            loop {
                match self.attempt(&call).await {
                    Err(status) if is_transient(&status) => tokio::time::sleep(BACKOFF).await,
                    result => return result,
                }
            }
        })
        .await
    }

    /// Grants a lease with this TTL in seconds.
    pub(crate) async fn grant(&mut self, ttl: i64) -> i64 {
        let request = LeaseGrantRequest { ttl, id: 0 };
        let grant = |client: Client| async move { client.lease().lease_grant(request).await };
        self.call(grant).await.unwrap().id
    }

    /// One attempt to take a lock.
    pub(crate) async fn try_lock(
        &mut self,
        name: &str,
        lease: i64,
    ) -> Result<LockResponse, Status> {
        let request = LockRequest { name: name.to_owned().into(), lease };
        self.attempt(|client| async move { client.lock().lock(request).await }).await
    }

    /// One attempt to win an election.
    pub(crate) async fn try_campaign(
        &mut self,
        name: &str,
        lease: i64,
        value: &str,
    ) -> Result<CampaignResponse, Status> {
        let name = name.to_owned().into();
        let value = value.to_owned().into();
        let request = CampaignRequest { name, lease, value };
        self.attempt(|client| async move { client.election().campaign(request).await }).await
    }
}

async fn deadline<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let result = tokio::time::timeout(timeout, call).await;
    result.unwrap_or_else(|_| Err(Status::deadline_exceeded("the client gave up")))
}

fn is_token_error(status: &Status) -> bool {
    TOKEN_ERRORS.iter().any(|error| status.message().ends_with(error))
}

/// Whether the same request may succeed later or elsewhere.
pub(crate) fn is_transient(status: &Status) -> bool {
    // Locks and elections report every error as Unknown, so the text decides.
    const TEXTS: [&str; 6] =
        ["timed out", "leader", "server stopped", "learner", "context", "too many requests"];
    let is_transport = std::error::Error::source(status).is_some();
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || is_transport
        || is_token_error(status)
        || TEXTS.iter().any(|text| status.message().contains(text))
            && !status.message().contains("election:")
}
