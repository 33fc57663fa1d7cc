//! Test clusters on their own addresses, of real processes or embedded members.

pub(crate) mod address;
mod facts;
mod inside;
mod member;
mod network;
mod owner;
mod plan;
pub(crate) mod production;
pub(crate) mod requests;
pub(crate) mod retrying;

use std::time::Duration;

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::config::Tls;
use etcd::proto::etcdserverpb::{Member as Listed, MemberAddRequest, MemberAddResponse};
use tempfile::TempDir;
use tonic::Status;

use inside::Inside;
pub(crate) use member::{Member, State};
pub(crate) use network::{Network, Path};
pub(crate) use plan::Plan;

use crate::support::command::TIMEOUT_VARIABLES;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::comes_true;
use member::Addresses;
use production::Certificates;

/// The dial timeout of test clients.
const DIAL: Duration = Duration::from_secs(2);

/// A test cluster with its network and certificates. Dropping it stops everything.
pub(crate) struct Cluster {
    /// The members in order of creation; removed members keep their index.
    pub(crate) members: Vec<Member>,
    network: Option<Network>,
    pki: Option<Pki>,
    /// The certificates of the production profile, which does not use `pki`.
    certificates: Option<Certificates>,
    plan: Plan,
    dir: TempDir,
}

impl Cluster {
    /// Starts a cluster from a static list and waits until every member serves.
    pub(crate) async fn start(plan: Plan) -> Self {
        let mut cluster = Self::found(plan);
        let all: Vec<usize> = (0..cluster.members.len()).collect();
        for member in &all {
            cluster.launch(*member);
        }
        for member in all {
            cluster.wait_ready(member).await;
        }
        if cluster.plan.production {
            cluster.enable_auth().await;
        }
        cluster
    }

    /// Prepares the founding members of a cluster without starting them.
    pub(crate) fn found(plan: Plan) -> Self {
        let pki = (plan.tls && !plan.production).then(certificates);
        let network = plan.proxied.then(|| Network::new(plan.path));
        let dir = tempfile::tempdir().unwrap();
        let certificates = plan.production.then(|| Certificates::init(dir.path()));
        let size = plan.size;
        let mut cluster = Self { members: Vec::new(), network, pki, certificates, plan, dir };
        for _ in 0..size {
            cluster.prepare();
        }
        let everybody = cluster.entries(0..size);
        let token = cluster.plan.token.clone();
        for member in &mut cluster.members {
            member.bootstrap = vec![
                format!("--initial-cluster={everybody}"),
                format!("--initial-cluster-token={token}"),
                "--initial-cluster-state=new".to_owned(),
            ];
        }
        cluster
    }

    /// Prepares one more member with addresses and an empty directory, and returns its index.
    pub(crate) fn prepare(&mut self) -> usize {
        let node = self.members.len();
        let peer = address::reserve();
        let mut advertised = peer;
        if let Some(network) = &mut self.network {
            let listener = address::listener();
            advertised = listener.local_addr().unwrap();
            network.attach(node, listener, peer);
        }
        let metrics = self.plan.production.then(address::reserve);
        let addresses = Addresses { client: address::reserve(), peer, advertised, metrics };
        let name = format!("m{node}");
        let home = self.dir.path().join(&name);
        let tls_flags = match (&self.certificates, &self.pki) {
            (Some(certificates), _) => certificates.issue_member(&name),
            (None, Some(pki)) => [pki.server_flags(), pki.peer_flags()].concat(),
            (None, None) => Vec::new(),
        };
        let member = Member::new(&name, home, &self.plan, tls_flags, self.client_tls(), addresses);
        self.members.push(member);
        node
    }

    /// The `--initial-cluster` value for these members.
    pub(crate) fn entries(&self, members: impl IntoIterator<Item = usize>) -> String {
        let entries: Vec<String> =
            members.into_iter().map(|member| self.members[member].entry()).collect();
        entries.join(",")
    }

    pub(crate) fn launch(&mut self, member: usize) {
        self.launch_with(member, &[]);
    }

    /// Starts a member with extra flags for this run only.
    pub(crate) fn launch_with(&mut self, member: usize, once: &[&str]) {
        if self.plan.inside {
            let member = &mut self.members[member];
            member.inside = Some(Inside::start(&member.name, member.arguments(once)));
            member.state = State::Up;
            return;
        }
        let process = Process::start(&mut self.members[member].command(once));
        if let Some(network) = &self.network {
            network.runs_as(member, process.pid());
        }
        self.members[member].process = Some(process);
        self.members[member].state = State::Up;
    }

    /// Waits until a member serves and knows a leader. Panics with its output if it exits instead.
    pub(crate) async fn wait_ready(&mut self, member: usize) {
        let member = &mut self.members[member];
        let name = member.name.clone();
        let client = member.client.clone();
        comes_true(&format!("{name} to serve"), async || {
            if member.has_ended() {
                panic!("{name} ended instead of serving\n{}", member.output().join("\n"));
            }
            let client = &client;
            let status = facts::status(client).await.ok().filter(|status| status.leader != 0)?;
            let served = status.is_learner || requests::try_get(client, "x").await.is_ok();
            served.then_some(())
        })
        .await;
    }

    /// Starts a member again on its data and waits until it serves.
    pub(crate) async fn restart(&mut self, member: usize) {
        self.launch(member);
        self.wait_ready(member).await;
    }

    /// Kills a member with SIGKILL.
    pub(crate) fn kill(&mut self, member: usize) {
        let member = &mut self.members[member];
        member.state = State::Down;
        match &mut member.inside {
            Some(inside) => inside.stop(),
            None => member.process.as_mut().unwrap().kill(),
        }
    }

    /// Stops a member with SIGTERM and waits for it to exit.
    pub(crate) fn stop(&mut self, member: usize) {
        let member = &mut self.members[member];
        member.signal("TERM");
        member.wait_end();
    }

    /// Pauses a member with SIGSTOP.
    pub(crate) fn pause(&mut self, member: usize) {
        if self.plan.inside {
            self.kill(member);
        } else {
            self.members[member].signal("STOP");
        }
        self.members[member].state = State::Paused;
    }

    /// Resumes a paused member.
    pub(crate) fn resume(&mut self, member: usize) {
        if self.plan.inside {
            self.launch(member);
        } else {
            self.members[member].signal("CONT");
        }
        self.members[member].state = State::Up;
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        let members = self.members.iter().enumerate();
        members.filter(|(_, member)| member.state == State::Up).map(|(node, _)| node).collect()
    }

    /// The shaped network between the members; panics if the plan has none.
    pub(crate) fn network(&self) -> &Network {
        self.network.as_ref().unwrap()
    }

    /// The members' certificates; panics if the plan has none.
    pub(crate) fn pki(&self) -> &Pki {
        self.pki.as_ref().unwrap()
    }

    /// The TLS files of test clients. In the production profile the certificate authenticates as
    /// root.
    fn client_tls(&self) -> Option<Tls> {
        let root = self.certificates.as_ref().map(|all| all.client(production::ROOT));
        root.or_else(|| self.pki.as_ref().map(|pki| pki.client("ca.crt", Some("client"))))
    }

    /// `--cacert`, `--cert` and `--key` for programs that connect as [`Self::client`] does.
    pub(crate) fn client_flags(&self) -> Vec<String> {
        self.client_tls().map(tls_flags).unwrap_or_default()
    }

    pub(crate) fn client(&self, member: usize) -> Client {
        self.members[member].client.clone()
    }

    /// A client of a member with connections of its own.
    pub(crate) fn another_client(&self, member: usize) -> Client {
        client(&[self.members[member].client_url()], self.client_tls())
    }

    /// Runs `etcdctl` against a member and returns its output; panics if it fails.
    pub(crate) fn etcdctl(&self, member: usize, words: &[&str]) -> String {
        let mut command = Kind::Ours.bare_etcdctl(&self.members[member].client_url());
        command.envs(TIMEOUT_VARIABLES);
        command.args(self.client_flags());
        let ended = command.args(words).output().unwrap();
        assert!(ended.status.success(), "{words:?}: {ended:?}");
        String::from_utf8(ended.stdout).unwrap()
    }

    /// Client options with the endpoints of all members.
    pub(crate) fn options(&self) -> Options {
        let urls: Vec<String> = self.members.iter().map(Member::client_url).collect();
        options(&urls, self.client_tls())
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        Duration::from_millis(u64::from(self.plan.election))
    }

    /// Adds a member through `through` without starting it, retrying while the cluster is
    /// unhealthy.
    pub(crate) async fn add(&mut self, through: usize, is_learner: bool) -> Added {
        let node = self.prepare();
        let url = self.members[node].peer_url();
        let client = self.client(through);
        let response = comes_true("the cluster to take a member", async || {
            accepted(add(&client, &[&url], is_learner).await)
        })
        .await;
        self.joins(node, &response.members);
        Added { node, id: response.member.unwrap().id }
    }

    /// Sets the flags with which a prepared member joins a cluster that has the `listed` members.
    pub(crate) fn joins(&mut self, node: usize, listed: &[Listed]) {
        let known = |url: &String| self.members.iter().position(|m| m.peer_url() == *url);
        let listed = listed.iter().map(|member| known(&member.peer_ur_ls[0]).unwrap());
        let everybody = self.entries(listed);
        self.members[node].bootstrap = vec![
            format!("--initial-cluster={everybody}"),
            "--initial-cluster-state=existing".to_owned(),
        ];
    }

    /// Adds a member, starts it and waits until it serves.
    pub(crate) async fn grow(&mut self, through: usize) -> usize {
        let node = self.add(through, false).await.node;
        self.restart(node).await;
        node
    }
}

/// A member that was added to a test cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Added {
    /// The member's index in [`Cluster::members`].
    pub(crate) node: usize,
    pub(crate) id: u64,
}

/// One attempt to add a member.
pub(crate) async fn add(
    client: &Client,
    urls: &[&str],
    is_learner: bool,
) -> Result<MemberAddResponse, Status> {
    let peer_ur_ls = urls.iter().map(ToString::to_string).collect();
    let request = MemberAddRequest { peer_ur_ls, is_learner };
    requests::rpc(client.cluster().member_add(request)).await
}

/// The result of a membership change; `None` if it should be retried because the cluster is not
/// stable yet or the leader changed. Panics on any other error.
pub(crate) fn accepted<T>(response: Result<T, Status>) -> Option<T> {
    const AGAIN: [&str; 3] =
        ["etcdserver: unhealthy cluster", "etcdserver: leader changed", "etcdserver: no leader"];
    match response {
        Ok(response) => Some(response),
        Err(status) if AGAIN.contains(&status.message()) => None,
        Err(status) => panic!("the change was refused: {status}"),
    }
}

pub(crate) fn tls_flags(tls: Tls) -> Vec<String> {
    let files = [("cacert", tls.trusted_ca_file), ("cert", tls.cert_file), ("key", tls.key_file)];
    files.map(|(flag, file)| format!("--{flag}={}", file.unwrap().display())).into()
}

fn client(urls: &[String], tls: Option<Tls>) -> Client {
    Client::lazy(&options(urls, tls)).unwrap()
}

fn options(urls: &[String], tls: Option<Tls>) -> Options {
    Options { endpoints: urls.to_vec(), tls, dial_timeout: DIAL, ..Options::default() }
}

/// Issues server and peer certificates that are valid for all test addresses.
fn certificates() -> Pki {
    let pki = Pki::new();
    let host = address::host().to_string();
    for name in ["server", "peer"] {
        pki.issue(name, Purpose::Peer, &["localhost", "127.0.0.1", &host], valid());
    }
    pki
}
