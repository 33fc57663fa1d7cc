//! The clients of a StatefulSet, with the certificates from its Secrets.

use std::collections::BTreeSet;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use etcd::client::{Client, Options};
use etcd::config::{Tls, TlsLimits};
use etcd::proto::etcdserverpb::RangeRequest;
use etcd::transport::Material;
use etcd::types::certificate::CertificateInfo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::{Response, Status};

use super::api::ROOT_SECRET;
use super::kubelet::SERVER_NAME;
use super::set::{StatefulSet, status, until};
use crate::support::cluster::requests::{one, rpc_briefly};
use crate::support::command::TIMEOUT_VARIABLES;
use crate::support::server::Kind;
use crate::support::session;
use crate::support::writer::Writer;

/// The timeout of a request that is repeated, with the handshake before it.
const ATTEMPT: Duration = Duration::from_secs(6);

/// The response to a call; `None` if it has failed or timed out.
pub(crate) async fn attempt<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Option<T> {
    tokio::time::timeout(ATTEMPT, call).await.ok()?.ok().map(Response::into_inner)
}

impl StatefulSet {
    /// Writes what a client's Secret holds now to files, as a mount does.
    pub(crate) fn mount(&self, secret: &str) -> Tls {
        let data = self.api.data(secret);
        let dir = tempfile::tempdir_in(&self.dir).unwrap().keep();
        let [trusted_ca_file, cert_file, key_file] = ["ca.crt", "tls.crt", "tls.key"].map(|key| {
            std::fs::write(dir.join(key), &data[key]).unwrap();
            Some(dir.join(key))
        });
        Tls { trusted_ca_file, cert_file, key_file, ..Tls::default() }
    }

    /// A client of one pod, as root.
    pub(crate) fn client(&self, ordinal: usize) -> Client {
        self.client_with(ordinal, self.mount(ROOT_SECRET))
    }

    pub(crate) fn client_with(&self, ordinal: usize, tls: Tls) -> Client {
        let address = self.kubelet.address(ordinal, self.kubelet.ports.client);
        let options = Options {
            endpoints: vec![format!("https://{address}")],
            tls: Some(tls),
            server_name: Some(SERVER_NAME.to_owned()),
            dial_timeout: ATTEMPT,
            ..Options::default()
        };
        Client::lazy(&options).unwrap()
    }

    /// Runs `etcdctl` with the files that a pod keeps for `kubectl exec`.
    pub(crate) fn exec(&self, ordinal: usize, words: &[&str]) -> Output {
        self.exec_command(ordinal).args(words).output().unwrap()
    }

    pub(crate) fn exec_command(&self, ordinal: usize) -> Command {
        let address = self.kubelet.address(ordinal, self.kubelet.ports.client);
        let mut command = Kind::Ours.command("etcdctl");
        command.env("ETCDCTL_ENDPOINTS", format!("https://{address}"));
        // The certificate names 127.0.0.1, at which only a real pod can listen.
        command.arg("--insecure-skip-tls-verify");
        command.envs(TIMEOUT_VARIABLES).envs(self.kubelet.environment.clone());
        for (name, file) in [("CACERT", "ca.crt"), ("CERT", "client.crt"), ("KEY", "client.key")] {
            command.env(format!("ETCDCTL_{name}"), self.kubelet.pki_file(ordinal, file));
        }
        command
    }

    /// Repeats [`Self::exec`] until it has taken effect, since an election may fail it.
    pub(crate) async fn ensure(&self, ordinal: usize, words: &[&str]) {
        until(&format!("etcdctl {words:?}"), async || {
            let output = self.exec(ordinal, words);
            let errors = String::from_utf8_lossy(&output.stderr);
            eprint!("{errors}");
            (output.status.success() || errors.contains("already exists")).then_some(())
        })
        .await;
    }

    /// Requests `/version` on a port of a pod, and returns the pod's certificate; `None` if the
    /// pod refuses the client's. The pod's is not verified, so that only the pod can refuse.
    pub(crate) async fn admits(
        &self,
        ordinal: usize,
        port: u16,
        tls: &Tls,
    ) -> Option<CertificateInfo> {
        let material = Material::load(tls, &TlsLimits::default()).unwrap();
        let mut config = material.client_config(true).unwrap();
        config.alpn_protocols.clear();
        let stream = TcpStream::connect(self.kubelet.address(ordinal, port)).await.unwrap();
        let name = ServerName::try_from(SERVER_NAME).unwrap();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.ok()?;
        let chain = stream.get_ref().1.peer_certificates().unwrap();
        let certificate = CertificateInfo::parse(&chain[0]).unwrap();
        status(stream, "/version").await.map(|_| certificate)
    }

    /// The files with which a pod calls its peers.
    pub(crate) fn peer_files(&self, ordinal: usize) -> Tls {
        let [trusted_ca_file, cert_file, key_file] = ["peer-ca.crt", "peer.crt", "peer.key"]
            .map(|name| Some(self.kubelet.pki_file(ordinal, name)));
        Tls { trusted_ca_file, cert_file, key_file, ..Tls::default() }
    }

    /// Whether a pod responds to a read of its own store.
    pub(crate) async fn serves(&self, ordinal: usize) -> bool {
        let request = RangeRequest { serializable: true, ..one("x") };
        rpc_briefly(self.client(ordinal).kv().range(request)).await.is_ok()
    }

    /// Puts a key through a pod, with as many attempts as it takes.
    pub(crate) async fn write(&self, ordinal: usize, key: &str) {
        until(&format!("pod {ordinal} to put {key}"), async || {
            attempt(self.client(ordinal).kv().put(session::put_request(key, "v"))).await
        })
        .await;
    }

    /// All keys, read linearizably through a pod.
    pub(crate) async fn keys(&self, ordinal: usize) -> BTreeSet<String> {
        let all = RangeRequest { range_end: vec![0].into(), ..one("\0") };
        let response = until(&format!("pod {ordinal} to list the keys"), async || {
            attempt(self.client(ordinal).kv().range(all.clone())).await
        })
        .await;
        response.kvs.iter().map(|kv| String::from_utf8(kv.key.to_vec()).unwrap()).collect()
    }

    /// Checks that each of the first `count` pods has these keys and no others.
    pub(crate) async fn hold(&self, count: usize, keys: &[&str]) {
        let keys: BTreeSet<String> = keys.iter().map(ToString::to_string).collect();
        for ordinal in 0..count {
            assert_eq!(self.keys(ordinal).await, keys, "pod {ordinal}");
        }
    }
}

impl Writer {
    /// Writes through `client` until `event` is over and one more put has succeeded.
    pub(crate) async fn during<T>(&mut self, client: Client, event: impl Future<Output = T>) -> T {
        let writing = async {
            loop {
                self.attempt_put(&client).await;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        let outcome = tokio::select! { outcome = event => outcome, never = writing => never };
        until("a put", async || self.attempt_put(&client).await).await;
        outcome
    }

    async fn attempt_put(&mut self, client: &Client) -> Option<()> {
        tokio::time::timeout(ATTEMPT, self.try_put(client)).await.ok()?.map(drop)
    }

    /// Checks that each of the first `count` pods has every acknowledged key.
    pub(crate) async fn lost_nothing(&self, set: &StatefulSet, count: usize) {
        for ordinal in 0..count {
            let lost = self.lost(&set.keys(ordinal).await);
            assert!(lost.is_empty(), "pod {ordinal} lacks {lost:?}");
        }
    }
}
