//! A StatefulSet under test: what its controller and an operator do, and the facts to wait for.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use etcd::proto::etcdserverpb::MemberListRequest;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::api::{Api, RECORD, ROOT_SECRET};
use super::clients::attempt;
use super::kubelet::{Kubelet, pod_name};
use crate::support::wait::LIMIT;

/// Polls like `comes_true`, but seldom and for longer: a fact here may be several restarts and
/// changes of members away, and each probe costs a handshake.
pub(crate) async fn until<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(value) = probe().await {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    };
    let result = tokio::time::timeout(2 * LIMIT, polling).await;
    result.unwrap_or_else(|_| panic!("waited in vain for: {what}"))
}

pub(crate) struct StatefulSet {
    pub(crate) kubelet: Kubelet,
    pub(crate) api: Api,
    /// Holds the files of clients.
    pub(crate) dir: TempDir,
}

impl StatefulSet {
    /// The objects of the chart, without a pod.
    pub(crate) fn declare(replicas: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { kubelet: Kubelet::start(), api: Api::start(replicas), dir }
    }

    /// Creates all pods and waits until they are voters.
    pub(crate) async fn install(replicas: usize) -> Self {
        let mut set = Self::declare(replicas);
        set.create(0..replicas);
        set.voters(replicas).await;
        set
    }

    /// Creates pods. Each is listed with 127.0.0.1 too, which its connections come from.
    pub(crate) fn create(&mut self, ordinals: impl IntoIterator<Item = usize>) {
        for ordinal in ordinals {
            let host = self.kubelet.create(ordinal, &self.api);
            self.list(ordinal, &[host, Ipv4Addr::LOCALHOST]);
        }
    }

    /// Sets the addresses of a pod in the EndpointSlices.
    pub(crate) fn list(&self, ordinal: usize, addresses: &[Ipv4Addr]) {
        self.api.state().endpoints.insert(pod_name(ordinal), addresses.to_vec());
    }

    /// Deletes pods at once, with a grace period that never ends.
    pub(crate) async fn delete(&mut self, ordinals: impl IntoIterator<Item = usize> + Clone) {
        for ordinal in ordinals.clone() {
            self.kubelet.terminate(ordinal);
        }
        for ordinal in ordinals {
            self.wait_deleted(ordinal).await;
        }
    }

    /// Waits for a pod that got SIGTERM to exit, and removes it.
    pub(crate) async fn wait_deleted(&mut self, ordinal: usize) {
        let what = format!("pod {ordinal} to exit");
        until(&what, async || self.kubelet.has_ended(ordinal).then_some(())).await;
        self.kill([ordinal]);
    }

    /// Deletes pods without a grace period.
    pub(crate) fn kill(&mut self, ordinals: impl IntoIterator<Item = usize>) {
        for ordinal in ordinals {
            self.kubelet.remove(ordinal);
            self.api.state().endpoints.remove(&pod_name(ordinal));
        }
    }

    /// Kills pods, and creates them again on empty volumes.
    pub(crate) fn lose_volumes(&mut self, ordinals: impl IntoIterator<Item = usize> + Clone) {
        self.kill(ordinals.clone());
        for ordinal in ordinals.clone() {
            std::fs::remove_dir_all(self.kubelet.volume(ordinal)).unwrap();
        }
        self.create(ordinals);
    }

    /// Sets `replicas`, and creates or deletes the pods that make the difference.
    pub(crate) async fn scale(&mut self, replicas: usize) {
        let before = std::mem::replace(&mut self.api.state().replicas, replicas);
        self.create(before..replicas);
        self.delete(replicas..before).await;
    }

    /// Waits until the first `count` pods are ready and each lists exactly these pods as members,
    /// all voters. Returns their IDs by ordinal.
    pub(crate) async fn voters(&self, count: usize) -> Vec<u64> {
        until(&format!("{count} voters"), async || {
            self.api.get(RECORD, "history")?;
            self.api.get(ROOT_SECRET, "tls.crt")?;
            for ordinal in (0..count).rev() {
                self.probe(ordinal, "/readyz").await.filter(|status| *status == 200)?;
            }
            let mut lists = Vec::new();
            for ordinal in 0..count {
                lists.push(self.voters_of(ordinal, count).await?);
            }
            lists.dedup();
            lists.pop().filter(|_| lists.is_empty())
        })
        .await
    }

    async fn voters_of(&self, ordinal: usize, count: usize) -> Option<Vec<u64>> {
        let client = self.client(ordinal);
        let request = MemberListRequest { linearizable: true };
        let members = attempt(client.cluster().member_list(request)).await?.members;
        let voters = members.iter().filter(|member| !member.is_learner);
        let ids: BTreeMap<_, _> = voters.map(|member| (&member.name, member.id)).collect();
        (members.len() == count).then_some(())?;
        (0..count).map(|ordinal| ids.get(&pod_name(ordinal)).copied()).collect()
    }

    /// The status code of a probe on the metrics port; `None` if the pod does not respond.
    pub(crate) async fn probe(&self, ordinal: usize, path: &str) -> Option<u16> {
        let address = self.kubelet.address(ordinal, self.kubelet.ports.metrics);
        status(TcpStream::connect(address).await.ok()?, path).await
    }

    /// Waits until a pod has logged a line with all of these texts.
    pub(crate) async fn logs(&self, ordinal: usize, texts: &[&str]) {
        until(&format!("pod {ordinal} to log {texts:?}"), async || {
            let log = self.kubelet.log(ordinal);
            log.iter().any(|line| texts.iter().all(|text| line.contains(text))).then_some(())
        })
        .await;
    }

    /// Waits until a pod has read the ConfigMap `times` more, so that it had occasion to act.
    pub(crate) async fn polls(&self, ordinal: usize, times: usize) {
        let count = || self.api.state().polls.get(&pod_name(ordinal)).copied().unwrap_or_default();
        let enough = count() + times;
        let what = format!("pod {ordinal} to read the ConfigMap");
        until(&what, async || (count() >= enough).then_some(())).await;
    }

    /// Checks that pods go on waiting: they are alive, are not ready, and serve no clients.
    pub(crate) async fn keep_waiting(&self, ordinals: impl IntoIterator<Item = usize>) {
        let waits = |ordinal| async move {
            until("a live pod", async || self.probe(ordinal, "/livez").await.filter(|s| *s == 200))
                .await;
            self.polls(ordinal, 3).await;
            until("a Secret", async || self.api.get(ROOT_SECRET, "tls.crt")).await;
            assert_eq!(self.probe(ordinal, "/readyz").await, Some(503), "pod {ordinal}");
            assert!(!self.serves(ordinal).await, "pod {ordinal} serves clients");
        };
        futures::future::join_all(ordinals.into_iter().map(waits)).await;
    }

    /// Switches the API off until each of `pods` pods has had occasion to find that out.
    pub(crate) async fn switch_api_off(&self, pods: usize) {
        self.api.state().is_down = true;
        let enough = self.api.state().closed_connections + 12 * pods;
        let have_failed = || self.api.state().closed_connections >= enough;
        until("calls to the API to fail", async || have_failed().then_some(())).await;
    }

    /// The names in a volume.
    pub(crate) fn entries(&self, ordinal: usize) -> Vec<String> {
        let entries = std::fs::read_dir(self.kubelet.volume(ordinal)).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }
}

impl Drop for StatefulSet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("ConfigMap: {:?}", self.api.data(RECORD));
            eprintln!("refused by the API: {:?}", self.api.state().refused);
        } else {
            assert_eq!(self.api.state().refused, Vec::<String>::new());
        }
    }
}

/// The status code of a GET request; `None` if the connection ends without one.
pub(crate) async fn status(
    mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin,
    path: &str,
) -> Option<u16> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await.ok()?;
    std::str::from_utf8(&start).ok()?.strip_prefix("HTTP/1.1 ")?.parse().ok()
}
