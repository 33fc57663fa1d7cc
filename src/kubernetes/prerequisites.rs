//! Shows in a metric what a running pod can do without, and the next one cannot. Doctor reads it.

use tokio::time::sleep;

use crate::{POLL_INTERVAL, Pod, quiet_log};
use etcd_base::telemetry::metrics::{IntGaugeVec, Registry};

pub(crate) fn gauge(registry: &Registry) -> IntGaugeVec {
    let help =
        "The number of consecutive failures to use a Kubernetes object that a new pod needs.";
    registry.gauge_vec("etcd_rs_kubernetes_object_failures", help, &["object"])
}

/// Checks the objects that no other task of every pod reads.
pub(crate) fn start(pod: &Pod) {
    let checker = pod.clone();
    pod.spawn("prerequisites", async move {
        let pod = checker;
        let set = &pod.config.statefulset;
        let quiet = quiet_log();
        loop {
            let mut result = pod.api.replicas(&set.name).await.map(|replicas| {
                let urls = (0..replicas).map(|ordinal| pod.peer_url(ordinal).to_string());
                pod.replica_urls.send_replace(urls.collect());
            });
            pod.note_object("statefulset", &set.name, result.is_ok());
            for name in &set.mounted_secrets {
                let secret = pod.api.get("secrets", name).await;
                pod.note_object(
                    "secret",
                    name,
                    secret.as_ref().is_ok_and(|it| !it.data.is_empty()),
                );
                result = result.and(secret.map(drop));
            }
            if let Err(error) = result {
                quiet.log(|_| {
                    tracing::warn!(
                        error,
                        "a Kubernetes object is unusable, so a new pod might not start"
                    )
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    });
}

impl Pod {
    pub(crate) fn note_object(&self, kind: &str, name: &str, is_usable: bool) {
        let failures = self.failures.with_label_values(&[&format!("{kind}/{name}")]);
        if is_usable { failures.set(0) } else { failures.inc() }
    }
}
