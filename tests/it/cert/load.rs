//! Fixtures: a three-member cluster with an issuer, and a load of continuous puts and a watch.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use etcd::client::{Client, Options};
use etcd::config::Tls;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{StatusRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use tokio_stream::StreamExt;
use tonic::Streaming;

use crate::cert::CertDir;
use crate::cert::enrol::{self, Addresses, IssuerProcess};
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::puts::{self, Puts};
use crate::support::wait::{eventually, within};

/// Three members, their issuer, and a client that joined.
pub(super) struct Cluster {
    pub(super) certs: CertDir,
    pub(super) addresses: Vec<Addresses>,
    pub(super) members: Vec<Process>,
    pub(super) issuer: IssuerProcess,
    pub(super) app: PathBuf,
}

impl Cluster {
    pub(super) fn start() -> Self {
        let certs = CertDir::new();
        let addresses: Vec<Addresses> =
            [(); 3].map(|()| (address::reserve(), address::reserve())).into();
        let mut members = vec![enrol::found(&certs, addresses[0])];
        let issuer = enrol::serve(&certs, &["--endpoints", &url(addresses[0].0)]);
        point_at(&certs, &issuer);
        eventually("a write", || {
            let put = enrol::as_admin(&certs, addresses[0].0, &["put", "k", "1"]);
            (put.code == Some(0)).then_some(())
        });
        for (addr, name) in addresses[1..].iter().zip(["m2", "m3"]) {
            let home = certs.home.dir().join(name);
            let token = enrol::token(&certs, &issuer, "member", name, &[]);
            let urls = [
                format!("--client-url={}", url(addr.0)),
                format!("--peer-url={}", url(addr.1)),
                "--timeout=60s".to_owned(),
            ];
            enrol::join(&home, &token, &urls.each_ref().map(String::as_str)).good();
            members.push(enrol::start(&home));
        }
        enrol::three_voters(&certs, &addresses);
        let app = certs.home.path("app");
        let token = enrol::token(&certs, &issuer, "client", "app", &[]);
        enrol::join(&app, &token, &[]).good();
        Self { certs, addresses, members, issuer, app: app.join("pki") }
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.addresses.iter().map(|addr| url(addr.0)).collect()
    }

    /// Runs `etcd cert rotate-ca VERB` with a timeout of a minute.
    pub(super) fn rotate(&self, verb: &str) -> CommandOutput {
        self.rotate_with(verb, &["--timeout=60s"])
    }

    pub(super) fn rotate_with(&self, verb: &str, more: &[&str]) -> CommandOutput {
        let endpoints = self.endpoints().join(",");
        let words = ["rotate-ca", verb, "--endpoints", &endpoints, "--output=json"];
        self.certs.run(&[&words, more].concat())
    }

    /// Client options for all members, with the trusted `root` and the certificate `client`.
    pub(super) fn options(&self, root: &Path, client: &Path) -> Options {
        options(self.endpoints(), root, client)
    }

    /// Client options with the certificate of the client that joined.
    pub(super) fn app(&self) -> Options {
        self.options(&self.app.join("ca.crt"), &self.app.join("clients/app"))
    }
}

pub(super) fn url(at: SocketAddr) -> String {
    format!("https://{at}")
}

/// Rewrites `issuer.json` with the issuer's actual port, which was not known when `init` ran.
pub(super) fn point_at(certs: &CertDir, issuer: &IssuerProcess) {
    let known = certs.read("issuer.json").replace("https://127.0.0.1:2382", &issuer.url);
    // A member that is starting must not find the file empty.
    std::fs::write(certs.path("issuer.new"), known).unwrap();
    std::fs::rename(certs.path("issuer.new"), certs.path("issuer.json")).unwrap();
}

pub(super) fn options(endpoints: Vec<String>, root: &Path, client: &Path) -> Options {
    let tls = Tls {
        trusted_ca_file: Some(root.to_owned()),
        cert_file: Some(client.with_extension("crt")),
        key_file: Some(client.with_extension("key")),
        ..Tls::default()
    };
    Options { endpoints, tls: Some(tls), ..Options::default() }
}

/// The Raft term, which changes only with an election.
pub(super) async fn term(options: &Options) -> u64 {
    let client = Client::connect(options).await.unwrap();
    client.maintenance().status(StatusRequest::default()).await.unwrap().into_inner().raft_term
}

/// Sequential puts, and a watch that was opened before the first.
pub(super) struct Load {
    events: Streaming<WatchResponse>,
    puts: Puts,
}

impl Load {
    pub(super) async fn start(options: &Options) -> Self {
        let watcher = Client::connect(options).await.unwrap();
        let create = WatchCreateRequest { key: puts::KEY.into(), ..WatchCreateRequest::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = tokio_stream::iter([create]).chain(tokio_stream::pending());
        let events = watcher.watch().watch(requests).await.unwrap().into_inner();
        Self { events, puts: Puts::start(options) }
    }

    /// Stops the puts, and waits until the watch has received an event for each.
    pub(super) async fn end(mut self) {
        let puts = self.puts.end().await;
        let mut seen = 0;
        within("the events", async {
            while seen < puts {
                seen += self.events.next().await.unwrap().unwrap().events.len();
            }
        })
        .await;
    }
}
