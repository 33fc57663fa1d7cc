//! Sets up authentication from the configuration: the token provider and password hashing.

use std::sync::Arc;
use std::time::Duration;

use super::error::ServerError;
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::telemetry::metrics::Registry;
use etcd_config::{Config, Token};
use etcd_state::logins::{JwtKeys, Passwords, Provider, SimpleTokens};

/// How often the JWT key files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Authenticators {
    pub(super) provider: Provider,
    pub(super) passwords: Arc<Passwords>,
    /// The simple tokens, which the state machine invalidates. Empty if the server uses JWTs.
    pub(super) simple: Arc<SimpleTokens>,
}

impl Authenticators {
    /// Fails if the JWT keys are unusable. Runs first in a start, so that such a failure changes
    /// nothing on disk.
    pub(super) fn open(config: &Config, registry: &Registry) -> Result<Self, ServerError> {
        let auth = &config.auth;
        let simple = Arc::new(SimpleTokens::new(auth.ttl));
        let provider = match &auth.token {
            Token::Simple => Provider::Simple(Arc::clone(&simple)),
            Token::Nothing => Provider::Nothing,
            Token::Jwt(options) => {
                let loose = config.tls.loose_keys;
                Provider::Jwt(JwtKeys::open(options.clone(), loose, registry)?)
            }
        };
        Ok(Self { provider, passwords: Passwords::new(auth.bcrypt_cost), simple })
    }

    pub(super) fn keys(&self) -> Option<&Arc<JwtKeys>> {
        match &self.provider {
            Provider::Jwt(keys) => Some(keys),
            Provider::Simple(_) | Provider::Nothing => None,
        }
    }

    /// Starts the task that reloads the JWT keys when their files change.
    pub(super) fn watch_key_files(&self, supervisor: &Supervisor) {
        let Some(keys) = self.keys().cloned() else { return };
        supervisor.spawn_until_stop("token-keys", Stage::Maintenance, async move {
            loop {
                tokio::time::sleep(until_tick(POLL_INTERVAL)).await;
                keys.refresh();
            }
        });
    }
}
