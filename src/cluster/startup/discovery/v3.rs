//! Discovery over the v3 API of another etcd (`--discovery-endpoints`, `--discovery-token`).

use bytes::Bytes;

use super::DiscoveryError;
use super::registration::{
    self, InitialCluster, LocalMember, Registered, Registrant, RegistryBackend, Retries, size,
};
use etcd_base::types::range::prefix_end;
use etcd_config::{Config, Registry};
use etcd_net::client::watch::Watch;
use etcd_net::client::{Client, Options};
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest,
};

const REGISTRY: &str = "/_etcd/registry";

struct Keys<'a> {
    client: Client,
    registry: &'a Registry,
}

/// Registers this member under the discovery token and waits for the others.
pub(super) async fn join(
    config: &Config,
    registry: &Registry,
) -> Result<InitialCluster, DiscoveryError> {
    let backend = Keys::of(registry)?;
    tracing::info!("Bootstrapping cluster using v3 discovery.");
    registration::join(&backend, &LocalMember::of(config, &registry.token)).await
}

/// Waits for the complete member list under the discovery token, without registering.
pub(super) async fn list_members(registry: &Registry) -> Result<String, DiscoveryError> {
    registration::list_members(&Keys::of(registry)?).await
}

impl<'a> Keys<'a> {
    fn of(registry: &'a Registry) -> Result<Self, DiscoveryError> {
        let user =
            registry.user.as_ref().map(|(name, password)| (name.clone(), password.0.clone()));
        let client = Client::lazy(&Options {
            endpoints: registry.endpoints.clone(),
            tls: registry.tls.clone(),
            insecure_skip_verify: registry.insecure_skip_verify,
            dial_timeout: registry.dial_timeout,
            keepalive_time: registry.keepalive_time,
            keepalive_timeout: registry.keepalive_timeout,
            user,
            persistent: true,
            ..Options::default()
        });
        let client = client.map_err(|error| DiscoveryError::BadEndpoint(error.to_string()))?;
        Ok(Self { client, registry })
    }
}

impl Keys<'_> {
    fn key(&self, below: &str) -> String {
        format!("{REGISTRY}/{}/{below}", self.registry.token)
    }

    /// Retries a call to the discovery cluster until it succeeds.
    async fn retry<T>(&self, call: impl AsyncFn() -> Result<T, tonic::Status>) -> T {
        let mut retries = Retries::new();
        loop {
            let failure = match tokio::time::timeout(self.registry.request_timeout, call()).await {
                Ok(Ok(response)) => return response,
                Ok(Err(status)) => status.message().to_owned(),
                Err(_) => format!("no response within {:?}", self.registry.request_timeout),
            };
            retries.pause(&self.registry.endpoints.join(","), &failure).await;
        }
    }
}

/// A transaction that runs `then` if a field of `key` equals a value.
fn only_if(key: Bytes, target: CompareTarget, value: TargetUnion, then: Request) -> TxnRequest {
    let result = CompareResult::Equal.into();
    let target = target.into();
    let compare = Compare { key, result, target, target_union: Some(value), ..Compare::default() };
    let success = vec![RequestOp { request: Some(then) }];
    TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

impl RegistryBackend for Keys<'_> {
    async fn registered(&self) -> Result<(Registered, i64), DiscoveryError> {
        let wanted = self.key("_config/size");
        let endpoints = self.registry.endpoints.join(",");
        let command = format!("etcdctl --endpoints={endpoints} put {wanted} 3");
        let request = RangeRequest { key: wanted.clone().into(), ..RangeRequest::default() };
        let response = self.retry(async || self.client.kv().range(request.clone()).await).await;
        let Some(kv) = response.into_inner().kvs.pop() else {
            return Err(DiscoveryError::NoSize(command));
        };
        let size = size(&String::from_utf8_lossy(&kv.value), &command)?;
        let members = self.key("members");
        let request = RangeRequest {
            range_end: prefix_end(members.as_bytes()).unwrap_or_default(),
            key: members.into(),
            sort_target: SortTarget::Create as i32,
            sort_order: SortOrder::Ascend as i32,
            ..RangeRequest::default()
        };
        let response = self.retry(async || self.client.kv().range(request.clone()).await).await;
        let response = response.into_inner();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let members = response.kvs.iter().map(|kv| {
            let key = text(&kv.key);
            Registrant {
                id: key.rsplit('/').next().unwrap_or_default().to_owned(),
                value: text(&kv.value),
            }
        });
        let members = members.filter(|other| other.value.contains('=')).collect();
        let revision = response.header.map_or(0, |header| header.revision);
        Ok((Registered { size, members }, revision))
    }

    async fn register(&self, own: &LocalMember) -> Result<(), DiscoveryError> {
        let key = Bytes::from(self.key(&format!("members/{}", own.id)));
        let put = PutRequest {
            key: key.clone(),
            value: own.value.clone().into(),
            ..PutRequest::default()
        };
        // Register only if absent: a timed-out put must not overwrite a later start's registration.
        let absent = TargetUnion::CreateRevision(0);
        let request = only_if(key, CompareTarget::Create, absent, Request::RequestPut(put));
        self.retry(async || self.client.kv().txn(request.clone()).await).await;
        tracing::info!("register member itself successfully");
        Ok(())
    }

    async fn withdraw(&self, own: &LocalMember) {
        let key = Bytes::from(self.key(&format!("members/{}", own.id)));
        let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
        let is_own = TargetUnion::Value(own.value.clone().into());
        let request =
            only_if(key, CompareTarget::Value, is_own, Request::RequestDeleteRange(delete));
        let mut kv = self.client.kv();
        let call = tokio::time::timeout(self.registry.request_timeout, kv.txn(request));
        if !call.await.is_ok_and(|response| response.is_ok()) {
            tracing::warn!(
                "remove-it-with" = self.removal_command(&own.id),
                "failed to unregister; this member is still registered with the discovery service"
            );
        }
    }

    /// Waits for any change of the registered members after `revision`; the caller rereads them.
    async fn change_after(&self, revision: i64) {
        let members = self.key("members");
        let create = WatchCreateRequest {
            range_end: prefix_end(members.as_bytes()).unwrap_or_default(),
            key: members.into(),
            start_revision: revision + 1,
            ..WatchCreateRequest::default()
        };
        match Watch::open(&self.client, create).await {
            Ok(mut watch) => {
                while let Ok(Some(response)) = watch.responses.message().await {
                    if !response.events.is_empty() || response.canceled {
                        return;
                    }
                }
            }
            Err(status) => Retries::new().pause("watch", status.message()).await,
        }
    }
    fn removal_command(&self, id: &str) -> String {
        let endpoints = self.registry.endpoints.join(",");
        format!("etcdctl --endpoints={endpoints} del {}", self.key(&format!("members/{id}")))
    }
}
