//! A client's auth token, and the user name and password for fetching a new one.

use http::HeaderValue;
use tokio::sync::Mutex;
use tonic::{Code, Status};

use super::Transport;
use etcd_base::args::password::stripped;
use etcd_base::types::etcd_error::EtcdError;
use etcd_proto::etcdserverpb::AuthenticateRequest;
use etcd_proto::etcdserverpb::auth_client::AuthClient;

/// The login state, shared by all clients that act as the same user.
#[derive(Default)]
pub(super) struct Login {
    user: Option<(String, String)>,
    /// Locked while a new token is fetched, so that concurrent calls wait instead of logging in
    /// too.
    token: Mutex<Option<HeaderValue>>,
}

impl Login {
    pub(super) fn new(user: Option<(String, String)>, token: Option<HeaderValue>) -> Self {
        Self { user, token: Mutex::new(token) }
    }

    pub(super) async fn token(&self) -> Option<HeaderValue> {
        self.token.lock().await.clone()
    }

    pub(super) const fn has_user(&self) -> bool {
        self.user.is_some()
    }

    /// Logs in over `anonymous` for a new auth token, unless another call has already replaced the
    /// `old` one. If the server has authentication disabled, its error status is returned in `Ok`.
    pub(super) async fn renew(
        &self,
        old: Option<&HeaderValue>,
        anonymous: Transport,
    ) -> Result<Option<Status>, Status> {
        let Some((name, password)) = self.user.clone() else { return Ok(None) };
        let mut token = self.token.lock().await;
        if token.as_ref() != old {
            return Ok(None);
        }
        let mut auth = AuthClient::new(anonymous);
        let request =
            |text: &str| AuthenticateRequest { name: name.clone(), password: text.into() };
        let mut result = auth.authenticate(request(&password)).await;
        // A password from a file may have been set with or without what an editor has added.
        let is_refused =
            result.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument);
        if is_refused && stripped(&password) != password {
            result = auth.authenticate(request(stripped(&password))).await;
        }
        *token = match result {
            Ok(response) => Some(header(&response.into_inner().token)?),
            Err(status) if EtcdError::AuthDisabled.is_in(status.message()) => {
                *token = None;
                return Ok(Some(status));
            }
            Err(status) => return Err(status),
        };
        Ok(None)
    }
}

fn header(token: &str) -> Result<HeaderValue, Status> {
    let to_error = |_| Status::internal("the server sent a token that is not ASCII");
    HeaderValue::from_str(token).map_err(to_error)
}
