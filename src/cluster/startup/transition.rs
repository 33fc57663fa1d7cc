//! Calls the peer ports to see how far the members have come in a transition to the built-in CAs.

use std::time::Duration;

use http::StatusCode;

use super::probe::{self, Dialer};
use etcd_base::types::transition::{PROGRESS_PATH, Progress};
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_net::transport::Credentials;

const TIMEOUT: Duration = Duration::from_secs(5);

/// What the first of `urls` that responds says: `None` if its member has not started in a transition.
pub async fn progress_at(
    config: &Config,
    credentials: Option<&Credentials>,
    urls: &[Url],
) -> Result<Option<Progress>, String> {
    let dialer = Dialer::for_member(config, credentials);
    let mut reasons = Vec::new();
    for url in urls {
        match probe::get(url, PROGRESS_PATH, dialer, TIMEOUT).await {
            Ok(progress) => return Ok(Some(progress)),
            Err(failure) if failure.reason.ends_with(&StatusCode::NOT_FOUND.to_string()) => {
                return Ok(None);
            }
            Err(failure) => reasons.push(failure.reason),
        }
    }
    Err(reasons.join("; "))
}
