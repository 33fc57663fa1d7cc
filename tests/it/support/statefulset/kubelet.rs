//! A stand-in for the kubelet: it runs pods as processes, and restarts those that exit.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use super::api::{Api, NAMESPACE};
use crate::support::cluster::address;
use crate::support::process::Process;
use crate::support::server::Kind;

/// The name by which clients know the cluster.
pub(crate) const SERVER_NAME: &str = "etcd-client.invalid";
const RESTART_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn pod_name(ordinal: usize) -> String {
    format!("etcd-{ordinal}")
}

/// The ports of all pods.
#[derive(Clone, Copy)]
pub(crate) struct Ports {
    pub(crate) client: u16,
    pub(crate) peer: u16,
    pub(crate) metrics: u16,
}

struct Pod {
    host: Ipv4Addr,
    /// Holds the service account and the certificates, which last as long as the pod.
    scratch: PathBuf,
    command: Command,
    /// The running container last, after those that have exited.
    containers: Vec<Process>,
    is_terminating: bool,
}

impl Pod {
    fn container(&mut self) -> &mut Process {
        self.containers.last_mut().unwrap()
    }
}

pub(crate) struct Kubelet {
    pub(crate) ports: Ports,
    /// Flags that the template of the pods has beyond the chart's.
    pub(crate) flags: Vec<String>,
    /// Variables of the pods, and of the commands that run in them.
    pub(crate) environment: Vec<(String, String)>,
    pods: Arc<Mutex<BTreeMap<usize, Pod>>>,
    /// Kept so that a failing test prints their output.
    deleted: Vec<Pod>,
    created: u8,
    dir: TempDir,
    _restarting: JoinSet<()>,
    /// Pods are listed with 127.0.0.1 too, so nobody else may have the peer port there.
    _peer_port: TcpSocket,
}

impl Kubelet {
    pub(crate) fn start() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        let mut ports = std::iter::repeat_with(|| address::reserve().port());
        let peer = ports.find(|port| socket.bind((Ipv4Addr::LOCALHOST, *port).into()).is_ok());
        let [peer, client, metrics] = [peer, ports.next(), ports.next()].map(Option::unwrap);
        let pods = Arc::default();
        let mut restarting = JoinSet::new();
        restarting.spawn(restart_exited(Arc::clone(&pods)));
        Self {
            ports: Ports { client, peer, metrics },
            flags: Vec::new(),
            environment: Vec::new(),
            pods,
            deleted: Vec::new(),
            created: 0,
            dir: tempfile::tempdir().unwrap(),
            _restarting: restarting,
            _peer_port: socket,
        }
    }

    /// Starts a pod at a new address, on the volume of its ordinal, and returns the address.
    pub(crate) fn create(&mut self, ordinal: usize, api: &Api) -> Ipv4Addr {
        let (host, scratch, mut command) = self.prepare(ordinal, api);
        let containers = vec![Process::start(&mut command)];
        let pod = Pod { host, scratch, command, containers, is_terminating: false };
        assert!(self.pods.lock().insert(ordinal, pod).is_none(), "pod {ordinal} exists");
        host
    }

    /// The address, the scratch directory and the command of a new pod.
    pub(crate) fn prepare(&mut self, ordinal: usize, api: &Api) -> (Ipv4Addr, PathBuf, Command) {
        self.created += 1;
        let host = address::further_host(self.created);
        let scratch = self.dir.path().join(format!("pod-{}", self.created));
        let account = scratch.join("account");
        for dir in [&account, &scratch.join("pki"), &self.volume(ordinal)] {
            std::fs::create_dir_all(dir).unwrap();
        }
        let token = format!("token-{}", self.created);
        std::fs::write(account.join("token"), &token).unwrap();
        std::fs::write(account.join("namespace"), NAMESPACE).unwrap();
        std::fs::copy(api.ca_file(), account.join("ca.crt")).unwrap();
        api.state().tokens.insert(token, pod_name(ordinal));
        let mut command = self.command(ordinal, host, &scratch);
        command.env("KUBERNETES_SERVICE_HOST", api.address.ip().to_string());
        command.env("KUBERNETES_SERVICE_PORT", api.address.port().to_string());
        (host, scratch, command)
    }

    fn command(&self, ordinal: usize, host: Ipv4Addr, scratch: &Path) -> Command {
        let Ports { client, peer, metrics } = self.ports;
        let name = pod_name(ordinal);
        let mut command = Kind::Ours.command("etcd");
        // With no attempts, glibc sends no query: only the API can resolve the names of pods.
        command.current_dir(scratch).env("RES_OPTIONS", "attempts:0");
        command.args([
            format!("--name={name}"),
            format!("--data-dir={}", self.volume(ordinal).join("data").display()),
            format!("--listen-client-urls=https://{host}:{client}"),
            format!("--advertise-client-urls=https://{name}.etcd.invalid:{client}"),
            format!("--listen-peer-urls=https://{host}:{peer}"),
            format!("--initial-advertise-peer-urls={}", self.peer_url(ordinal)),
            format!("--listen-metrics-urls=http://{host}:{metrics}"),
            format!("--statefulset-server-names={SERVER_NAME}"),
        ]);
        command.args([
            "--statefulset=etcd",
            "--statefulset-ca-secret=etcd-pki",
            "--statefulset-client-secrets=root=etcd-root,app=etcd-app",
            "--client-cert-auth",
            "--peer-client-cert-auth",
            // These tests idle for long, and a busy machine must not keep the pods electing.
            "--heartbeat-interval=250",
            "--election-timeout=2500",
        ]);
        let files = [
            ("statefulset-service-account-dir", "account"),
            ("cert-file", "pki/server.crt"),
            ("key-file", "pki/server.key"),
            ("trusted-ca-file", "pki/client-ca.crt"),
            ("peer-cert-file", "pki/peer.crt"),
            ("peer-key-file", "pki/peer.key"),
            ("peer-trusted-ca-file", "pki/peer-ca.crt"),
        ];
        command
            .args(files.map(|(flag, file)| format!("--{flag}={}", scratch.join(file).display())));
        command.args(&self.flags).envs(self.environment.clone());
        command
    }

    pub(crate) fn peer_url(&self, ordinal: usize) -> String {
        format!("https://{}.etcd.invalid:{}", pod_name(ordinal), self.ports.peer)
    }

    /// Sends SIGTERM, after which the pod is not restarted.
    pub(crate) fn terminate(&self, ordinal: usize) {
        self.with(ordinal, |pod| {
            pod.is_terminating = true;
            if !pod.container().has_ended() {
                pod.container().signal("TERM");
            }
        });
    }

    /// Kills the container, which is restarted in the same pod.
    pub(crate) fn crash(&self, ordinal: usize) {
        self.with(ordinal, |pod| pod.container().kill());
    }

    /// Removes a pod, and kills it if it still runs.
    pub(crate) fn remove(&mut self, ordinal: usize) {
        let mut pod = self.pods.lock().remove(&ordinal).unwrap();
        pod.container().kill();
        self.deleted.push(pod);
    }

    pub(crate) fn has_ended(&self, ordinal: usize) -> bool {
        self.with(ordinal, |pod| pod.container().has_ended())
    }

    pub(crate) fn restarts(&self, ordinal: usize) -> usize {
        self.with(ordinal, |pod| pod.containers.len() - 1)
    }

    /// The output of all containers of a pod.
    pub(crate) fn log(&self, ordinal: usize) -> Vec<String> {
        self.with(ordinal, |pod| pod.containers.iter().flat_map(Process::output).collect())
    }

    pub(crate) fn address(&self, ordinal: usize, port: u16) -> SocketAddr {
        self.with(ordinal, |pod| (pod.host, port).into())
    }

    /// A file beside the pod's `--cert-file`.
    pub(crate) fn pki_file(&self, ordinal: usize, name: &str) -> PathBuf {
        self.with(ordinal, |pod| pod.scratch.join("pki").join(name))
    }

    /// The volume of an ordinal, which outlasts its pods.
    pub(crate) fn volume(&self, ordinal: usize) -> PathBuf {
        self.dir.path().join(format!("volume-{ordinal}"))
    }

    fn with<T>(&self, ordinal: usize, read: impl FnOnce(&mut Pod) -> T) -> T {
        read(self.pods.lock().get_mut(&ordinal).unwrap())
    }
}

impl Drop for Kubelet {
    /// Ends the pods before their directories go, and on the thread that knows of a panic.
    fn drop(&mut self) {
        self.deleted.clear();
        self.pods.lock().clear();
    }
}

async fn restart_exited(pods: Arc<Mutex<BTreeMap<usize, Pod>>>) {
    loop {
        tokio::time::sleep(RESTART_INTERVAL).await;
        for pod in pods.lock().values_mut().filter(|pod| !pod.is_terminating) {
            if pod.container().has_ended() {
                pod.containers.push(Process::start(&mut pod.command));
            }
        }
    }
}
