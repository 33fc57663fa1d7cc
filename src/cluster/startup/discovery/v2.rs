//! Discovery over etcd's v2 keys API (`--discovery`): each member registers a key in a directory,
//! and the first `size` of them form the cluster.

use std::time::Duration;

use http::{Method, StatusCode};
use serde::Deserialize;

use super::DiscoveryError;
use super::http::{HttpResponse, Service};
use super::registration::{
    self, InitialCluster, LocalMember, Registered, Registrant, RegistryBackend, Retries, size,
};
use etcd_base::types::go_formats::nil_as_empty;
use etcd_config::{Config, mask_discovery_url};
use etcd_net::client::v2::escape;

/// Timeout of a discovery request other than a long poll.
const LIMIT: Duration = Duration::from_secs(5);
const SIZE: &str = "/_config/size";
/// The v2 API's error code for a missing key.
const KEY_NOT_FOUND: u16 = 100;

/// The fields of a v2 keys response that discovery needs.
#[derive(Debug, Deserialize)]
struct DiscoveryResponse {
    node: Option<Node>,
    #[serde(default, rename = "errorCode")]
    code: u16,
}

#[derive(Debug, Default, Deserialize)]
struct Node {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
    #[serde(default, deserialize_with = "nil_as_empty")]
    nodes: Vec<Self>,
    #[serde(default, rename = "createdIndex")]
    created: u64,
}

/// Registers this member at a discovery URL and waits for the others.
pub(super) async fn join(
    config: &Config,
    url: &str,
    proxy: &str,
) -> Result<InitialCluster, DiscoveryError> {
    let backend = Directory { service: Service::of(url, proxy)?, url };
    tracing::info!(
        "discovery-url" = mask_discovery_url(url),
        "bootstrapping cluster using discovery"
    );
    registration::join(&backend, &LocalMember::of(config, url)).await
}

/// Waits for the complete member list at a discovery URL, without registering.
pub(super) async fn list_members(url: &str, proxy: &str) -> Result<String, DiscoveryError> {
    registration::list_members(&Directory { service: Service::of(url, proxy)?, url }).await
}

struct Directory<'a> {
    service: Service,
    url: &'a str,
}

impl Directory<'_> {
    /// Reads a path below the discovery URL, retrying connection errors and 5xx responses.
    async fn read(&self, below: &str) -> Result<(DiscoveryResponse, i64), DiscoveryError> {
        let mut retries = Retries::new();
        loop {
            let failure = match self.service.request(Method::GET, below, None, Some(LIMIT)).await {
                Ok(response) if !response.status.is_server_error() => {
                    return self.parse(&response).map(|parsed| (parsed, response.index));
                }
                Ok(response) => response.status.to_string(),
                Err(error) => error,
            };
            if self.service.is_public_service() {
                return Err(gone(&failure));
            }
            retries.pause(&mask_discovery_url(self.url), &failure).await;
        }
    }

    fn parse(&self, response: &HttpResponse) -> Result<DiscoveryResponse, DiscoveryError> {
        serde_json::from_slice(&response.body).map_err(|_| {
            let status = response.status;
            if self.service.is_public_service() {
                return gone(&format!("{status} and no JSON"));
            }
            DiscoveryError::BadEndpoint(format!(
                "{} responds with {status} and no JSON; is it an etcd with --enable-v2?",
                mask_discovery_url(self.url)
            ))
        })
    }
}

/// The error for `discovery.etcd.io`, which was shut down, so that retrying is pointless.
fn gone(failure: &str) -> DiscoveryError {
    DiscoveryError::BadEndpoint(format!(
        "the public service discovery.etcd.io was shut down ({failure}); run `etcd discovery serve` on a machine that all \
         members reach, and use the URL that `curl http://HOST:8087/new?size=3` prints there"
    ))
}

impl RegistryBackend for Directory<'_> {
    async fn registered(&self) -> Result<(Registered, i64), DiscoveryError> {
        let command = match self.url.split_once("/v2/keys/") {
            Some(_) => format!("curl -X PUT {}{SIZE} -d value=3", self.url),
            // A URL without `/v2/keys/` was issued by a discovery service, and expires after a
            // week.
            None => format!("curl {}/new?size=3", self.service.root()),
        };
        let (parsed, _) = self.read(SIZE).await?;
        let Some(node) = parsed.node.filter(|_| parsed.code != KEY_NOT_FOUND) else {
            return Err(DiscoveryError::NoSize(command));
        };
        let size = size(&node.value, &command)?;
        let (parsed, index) = self.read("").await?;
        let mut nodes = parsed.node.unwrap_or_default().nodes;
        nodes.sort_by_key(|node| node.created);
        let id = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
        let members =
            nodes.into_iter().map(|node| Registrant { id: id(&node.key), value: node.value });
        let members = members.filter(|other| other.id != "_config").collect();
        Ok((Registered { size, members }, index))
    }

    async fn register(&self, own: &LocalMember) -> Result<(), DiscoveryError> {
        let mut retries = Retries::new();
        loop {
            let below = format!("/{}?prevExist=false", own.id);
            let form = format!("value={}", escape(own.value.as_bytes()));
            let response = self.service.request(Method::PUT, &below, Some(form), Some(LIMIT)).await;
            let failure = match response {
                Ok(response) if response.status.is_success() => return Ok(()),
                // The key exists, perhaps because an earlier response was lost; the caller checks
                // its value.
                Ok(response) if response.status == StatusCode::PRECONDITION_FAILED => return Ok(()),
                Ok(response)
                    if response.status.is_server_error()
                        || response.status == StatusCode::TOO_MANY_REQUESTS =>
                {
                    response.status.to_string()
                }
                Ok(response) => {
                    let text = String::from_utf8_lossy(&response.body).trim().to_owned();
                    let text =
                        format!("{} refuses this member: {text}", mask_discovery_url(self.url));
                    return Err(DiscoveryError::BadEndpoint(text));
                }
                Err(error) => error,
            };
            retries.pause(&mask_discovery_url(self.url), &failure).await;
        }
    }

    async fn withdraw(&self, own: &LocalMember) {
        let below = format!("/{}?prevValue={}", own.id, escape(own.value.as_bytes()));
        let call = self.service.request(Method::DELETE, &below, None, Some(LIMIT)).await;
        if !call.is_ok_and(|response| response.status.is_success()) {
            tracing::warn!(
                "remove-it-with" = self.removal_command(&own.id),
                "failed to unregister; this member is still registered with the discovery service"
            );
        }
    }

    /// Long-polls the v2 discovery directory for a change. The event itself is ignored, because the
    /// caller rereads all registered members.
    async fn change_after(&self, index: i64) {
        let below = format!("?recursive=true&wait=true&waitIndex={}", index + 1);
        let waited = self.service.request(Method::GET, &below, None, None).await;
        if !waited.is_ok_and(|response| response.status.is_success()) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    fn removal_command(&self, id: &str) -> String {
        format!("curl -X DELETE {}/{id}", self.url)
    }
}
