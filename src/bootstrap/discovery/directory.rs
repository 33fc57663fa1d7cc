//! A directory of API version 2, as `--discovery` names one: each member registers a key there, and the first so
//! many are the cluster.

use std::time::Duration;

use http::{Method, StatusCode};
use serde::Deserialize;

use super::DiscoveryError;
use super::http::{Answer, Service, encoded};
use super::registration::{self, Backoff, Met, Other, Own, Place, Registered, size};
use crate::config::Config;

/// How long an answer may take that is not waited for on purpose.
const LIMIT: Duration = Duration::from_secs(5);
const SIZE: &str = "/_config/size";
/// Numbers of refusals.
const KEY_NOT_FOUND: u16 = 100;

/// An answer of the service, as far as it matters.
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
    #[serde(default)]
    nodes: Vec<Self>,
    #[serde(default, rename = "createdIndex")]
    created: u64,
}

/// Registers this member and waits for the others.
pub(super) async fn meet(config: &Config, url: &str, proxy: &str) -> Result<Met, DiscoveryError> {
    let place = Directory { service: Service::of(url, proxy)?, url };
    tracing::info!("discovery-url" = url, "bootstrapping cluster using discovery");
    registration::meet(&place, &Own::of(config, url)).await
}

/// The members of a cluster to which this server does not belong.
pub(super) async fn look(url: &str, proxy: &str) -> Result<String, DiscoveryError> {
    registration::look(&Directory { service: Service::of(url, proxy)?, url }).await
}

struct Directory<'a> {
    service: Service,
    url: &'a str,
}

impl Directory<'_> {
    /// Asks until there is an answer that is no fault of the service.
    async fn read(&self, below: &str) -> Result<(DiscoveryResponse, i64), DiscoveryError> {
        let mut patience = Backoff::default();
        loop {
            let fault = match self.service.ask(Method::GET, below, None, Some(LIMIT)).await {
                Ok(answer) if !answer.status.is_server_error() => {
                    return self.told(&answer).map(|told| (told, answer.index));
                }
                Ok(answer) => answer.status.to_string(),
                Err(error) => error,
            };
            if self.service.is_gone() {
                return Err(gone(&fault));
            }
            patience.pause(self.url, &fault).await;
        }
    }

    fn told(&self, answer: &Answer) -> Result<DiscoveryResponse, DiscoveryError> {
        serde_json::from_slice(&answer.body).map_err(|_| {
            let status = answer.status;
            if self.service.is_gone() {
                return gone(&format!("{status} and no JSON"));
            }
            DiscoveryError::BadEndpoint(format!(
                "{} answers {status} and no JSON; is it an etcd with --enable-v2?",
                self.url
            ))
        })
    }
}

/// The public service is no more; where it was, retrying is of no use.
fn gone(fault: &str) -> DiscoveryError {
    DiscoveryError::BadEndpoint(format!(
        "the public service discovery.etcd.io was shut down ({fault}); run `etcd discovery serve` on a machine that all \
         members reach, and use the URL that `curl http://HOST:8087/new?size=3` prints there"
    ))
}

impl Place for Directory<'_> {
    async fn registered(&self) -> Result<(Registered, i64), DiscoveryError> {
        let command = match self.url.split_once("/v2/keys/") {
            Some(_) => format!("curl -X PUT {}{SIZE} -d value=3", self.url),
            // Such a place is made by its service, and gone after a week.
            None => format!("curl {}/new?size=3", self.service.root()),
        };
        let (told, _) = self.read(SIZE).await?;
        let Some(node) = told.node.filter(|_| told.code != KEY_NOT_FOUND) else {
            return Err(DiscoveryError::NoSize(command));
        };
        let size = size(&node.value, &command)?;
        let (told, index) = self.read("").await?;
        let mut nodes = told.node.unwrap_or_default().nodes;
        nodes.sort_by_key(|node| node.created);
        let id = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
        let members = nodes.into_iter().map(|node| Other { id: id(&node.key), value: node.value });
        let members = members.filter(|other| other.id != "_config").collect();
        Ok((Registered { size, members }, index))
    }

    async fn register(&self, own: &Own) -> Result<(), DiscoveryError> {
        let mut patience = Backoff::default();
        loop {
            let (below, form) =
                (format!("/{}?prevExist=false", own.id), format!("value={}", encoded(&own.value)));
            let answer = self.service.ask(Method::PUT, &below, Some(form), Some(LIMIT)).await;
            let fault = match answer {
                Ok(answer) if answer.status.is_success() => return Ok(()),
                // An answer may have been lost; the value there tells.
                Ok(answer) if answer.status == StatusCode::PRECONDITION_FAILED => return Ok(()),
                Ok(answer)
                    if answer.status.is_server_error()
                        || answer.status == StatusCode::TOO_MANY_REQUESTS =>
                {
                    answer.status.to_string()
                }
                Ok(answer) => {
                    let text = String::from_utf8_lossy(&answer.body).trim().to_owned();
                    let text = format!("{} refuses this member: {text}", self.url);
                    return Err(DiscoveryError::BadEndpoint(text));
                }
                Err(error) => error,
            };
            patience.pause(self.url, &fault).await;
        }
    }

    async fn withdraw(&self, own: &Own) {
        let below = format!("/{}?prevValue={}", own.id, encoded(&own.value));
        let asked = self.service.ask(Method::DELETE, &below, None, Some(LIMIT)).await;
        if !asked.is_ok_and(|answer| answer.status.is_success()) {
            tracing::warn!(
                "remove-it-with" = self.removal(&own.id),
                "this member is still registered"
            );
        }
    }

    /// What has changed is read anew.
    async fn change_after(&self, index: i64) {
        let below = format!("?recursive=true&wait=true&waitIndex={}", index + 1);
        let waited = self.service.ask(Method::GET, &below, None, None).await;
        if !waited.is_ok_and(|answer| answer.status.is_success()) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    fn removal(&self, id: &str) -> String {
        format!("curl -X DELETE {}/{id}", self.url)
    }
}
