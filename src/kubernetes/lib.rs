//! A member as a pod of a Kubernetes StatefulSet, without an operator.
//!
//! All pods have the same settings, so each reads from the Kubernetes API what an operator would
//! tell it: how many members there should be, whether the cluster has been bootstrapped, and
//! where the other pods are. `lifecycle` decides from that, as for a packaged member.

mod addresses;
mod api;
mod arrival;
mod ca_copy;
mod cas;
mod certificates;
mod confirmation;
mod declared_auth;
mod departure;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod prerequisites;
mod reconcile;
mod record;
mod recovery;
mod used_restores;
mod waiting;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use api::Api;
use arrival::Arrival;
pub use declared_auth::DeclaredAuth;
use etcd_base::files::parent;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::{IntGaugeVec, Registry};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_lifecycle::{Source, is_surplus};
use etcd_storage::encryption::MasterKeys;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between requests while a pod waits for something.
const RETRY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(15);

/// This member's pod. Clones share it.
#[derive(Clone)]
pub struct Pod {
    config: Arc<Config>,
    api: Arc<Api>,
    ordinal: u32,
    peer_url: Url,
    source: Source,
    arrival: Arrival,
    /// The count of the API's outages when the record last confirmed the member's history.
    confirmed_at: Arc<Mutex<Option<u64>>>,
    /// How often in a row each object of Kubernetes was unusable.
    failures: IntGaugeVec,
    /// The Secrets from which passwords were last read.
    password_secrets: Arc<Mutex<Vec<String>>>,
    replica_urls: watch::Sender<Vec<String>>,
    supervisor: Supervisor,
}

impl Pod {
    /// Begins to follow the addresses of the other pods, and returns once this one has its
    /// certificates. `None` without `--statefulset`.
    pub async fn start(
        config: &Config,
        keys: &MasterKeys,
        registry: &Registry,
        supervisor: &Supervisor,
    ) -> Result<Option<Self>, String> {
        let set = &config.statefulset;
        let ordinal = set.ordinal(&config.member.name).filter(|_| set.is_on());
        let peer_url = config.member.initial_advertise_peer_urls.first().cloned();
        let Some((ordinal, peer_url)) = ordinal.zip(peer_url) else { return Ok(None) };
        let api = Arc::new(Api::open(config)?);
        let config = Arc::new(config.clone());
        let supervisor = supervisor.clone();
        let source = Source::Existing(None);
        let arrival = Arrival::default();
        let failures = prerequisites::gauge(registry);
        let replica_urls = watch::Sender::default();
        let pod = Self {
            config,
            api,
            ordinal,
            peer_url,
            source,
            arrival,
            confirmed_at: Arc::default(),
            failures,
            password_secrets: Arc::default(),
            replica_urls,
            supervisor,
        };
        tokio::join!(addresses::start(&pod), certificates::start(&pod, keys));
        prerequisites::start(&pod);
        Ok(Some(pod))
    }

    /// The peer URLs of the pods that the StatefulSet is to have.
    pub fn replica_urls(&self) -> watch::Receiver<Vec<String>> {
        self.replica_urls.subscribe()
    }

    fn name(&self) -> &str {
        &self.config.member.name
    }

    /// A file of this pod beside its data directory.
    fn file(&self, ending: &str) -> PathBuf {
        parent(&self.config.member.data_dir).join(format!("{}.{ending}", self.name()))
    }

    /// The peer URL of the pod with this ordinal.
    fn peer_url(&self, ordinal: u32) -> Url {
        let pod = self.config.statefulset.pod(ordinal);
        let authority = self.peer_url.authority.replacen(self.name(), &pod, 1);
        Url { authority, ..self.peer_url }
    }

    /// The ordinal of the pod at a peer URL; `None` for a member outside the StatefulSet.
    fn ordinal_at(&self, peer_url: &str) -> Option<u32> {
        let url = Url::parse(peer_url).ok()?;
        let ordinal = self.config.statefulset.ordinal(url.host().split('.').next()?)?;
        (self.peer_url(ordinal) == url).then_some(ordinal)
    }

    /// Runs a task until the member stops.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.supervisor.spawn_until_stop(name, Stage::Maintenance, task);
    }
}

/// A log for a condition that is checked again and again.
fn quiet_log() -> RateLimitedLog {
    RateLimitedLog::once_in(LOG_INTERVAL)
}
