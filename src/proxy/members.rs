//! The `MemberList` response of the proxy, and its registration under `--resolver-prefix`.
//!
//! A registration has the format of etcd's endpoint manager, so that other proxies and Go clients
//! that resolve `etcd:///` names find it: the key `PREFIX/ADDRESS` with the address in JSON, on a
//! lease that expires when the proxy dies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::Status;

use super::namespace::Namespace;
use super::settings::Registration;
use super::upstream::Upstream;
use etcd_base::tasks::Stop;
use etcd_base::types::range::prefix_end;
use etcd_net::client::keep_alive::KeepAlive;
use etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, Member, MemberListResponse, PutRequest, RangeRequest,
};

/// How many keep-alives the proxy sends per TTL of its registration's lease.
const RENEWALS: u32 = 3;
/// Pause before a failed registration is retried.
const PAUSE: Duration = Duration::from_secs(1);
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

/// The JSON value of a registration key, as etcd's endpoint manager writes it.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    op: u8,
    addr: String,
    metadata: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
}

/// Builds the `MemberList` response and keeps this proxy registered.
pub(super) struct Members {
    pub(super) upstream: Arc<Upstream>,
    pub(super) namespace: Namespace,
    /// `--advertise-client-url`. If it is empty, `MemberList` is forwarded to the cluster.
    pub(super) advertised: String,
    pub(super) registration: Option<Registration>,
}

impl Members {
    /// The registered proxies as a member list; `None` if the request is to be forwarded.
    pub(super) async fn list(&self) -> Result<Option<MemberListResponse>, Status> {
        if self.advertised.is_empty() {
            return Ok(None);
        }
        let mut members = match &self.registration {
            Some(registration) => self.registered(&registration.prefix).await?,
            None => Vec::new(),
        };
        if members.is_empty() {
            members.push(member(own_name(), self.advertised.clone()));
        }
        Ok(Some(MemberListResponse { header: None, members }))
    }

    async fn registered(&self, prefix: &str) -> Result<Vec<Member>, Status> {
        let start = Bytes::from(format!("{prefix}/"));
        let mut key = start.clone();
        let mut range_end = prefix_end(&start).unwrap_or_default();
        self.namespace.span(&mut key, &mut range_end);
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };
        let found = self.upstream.client().kv().range(request).await?.into_inner();
        // Skip keys under the prefix that are not registrations.
        let entries = found.kvs.iter().filter_map(|kv| serde_json::from_slice(&kv.value).ok());
        let members = entries.map(|Entry { addr, metadata, .. }| {
            let Metadata { name } = serde_json::from_str(&metadata).unwrap_or_default();
            member(name, addr)
        });
        Ok(members.collect())
    }

    /// Keeps this proxy registered until the server stops.
    pub(super) async fn stay_registered(self: Arc<Self>, registration: Registration, stop: Stop) {
        loop {
            let mut lease = 0;
            let ended = stop.until(self.register(&registration, &mut lease)).await;
            let Some(ended) = ended else {
                // Deregister on shutdown. If the revocation fails, the lease expires anyway.
                let revoked = LeaseRevokeRequest { id: lease };
                let mut client = self.upstream.client().once().lease();
                let _ = timeout(REVOKE_TIMEOUT, client.lease_revoke(revoked)).await;
                return;
            };
            let error = ended.err().map(|status| status.message().to_owned());
            tracing::warn!(
                error = error,
                "the proxy's address is not registered under --resolver-prefix; trying again"
            );
            stop.sleep(PAUSE).await;
        }
    }

    /// Registers this proxy, and returns when its lease is gone.
    async fn register(&self, registration: &Registration, lease: &mut i64) -> Result<(), Status> {
        let client = self.upstream.client();
        let ttl = registration.ttl.cast_signed();
        let granted = client.lease().lease_grant(LeaseGrantRequest { ttl, id: 0 }).await?;
        *lease = granted.into_inner().id;
        let mut key = format!("{}/{}", registration.prefix, self.advertised).into();
        let mut none = Bytes::new();
        self.namespace.span(&mut key, &mut none);
        let put = PutRequest { key, value: self.entry(), lease: *lease, ..PutRequest::default() };
        client.kv().put(put).await?;
        tracing::info!(addr = self.advertised, "lease-ttl" = ttl, "registered session with lease");
        let pause = Duration::from_secs(registration.ttl) / RENEWALS;
        let stream_client = self.upstream.stream_client()?;
        let mut keep_alive = KeepAlive::new(*lease);
        while keep_alive.renew(&stream_client).await?.is_some() {
            keep_alive.idle(pause).await?;
        }
        Ok(())
    }

    fn entry(&self) -> Bytes {
        let metadata = serde_json::to_string(&Metadata { name: own_name() }).unwrap_or_default();
        let entry = Entry { op: 0, addr: self.advertised.clone(), metadata };
        serde_json::to_vec(&entry).unwrap_or_default().into()
    }
}

fn member(name: String, address: String) -> Member {
    Member { name, client_ur_ls: vec![address], ..Member::default() }
}

fn own_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
