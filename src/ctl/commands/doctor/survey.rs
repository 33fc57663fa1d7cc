//! Finds the members of a cluster, and samples each of them twice.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, join};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Response, Status};

use super::metrics::Metrics;
use super::pods::Pods;
use super::service::LocalService;
use super::{Deadlines, MAX_HASHED_BYTES};
use crate::certs::CertificateInfo;
use crate::cli::command::failure::describe;
use crate::client::Client;
use crate::ctl::commands::endpoint::certificate_expiry;
use crate::ctl::session::{Environment, Session, connection_hints};
use crate::proto::etcdserverpb::{
    AuthStatusRequest, HashKvRequest, HashKvResponse, Member, MemberListRequest, StatusRequest,
    StatusResponse,
};
use crate::types::url::Url;

/// The time between the samples, over which counters are compared.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const LATE: &str = "no response in time";

/// What was learnt at one URL.
#[derive(Default)]
pub(super) struct Probe {
    pub(super) endpoint: String,
    pub(super) client: Option<Client>,
    /// Why there is no status.
    pub(super) failure: String,
    /// What to do about a connection that failed.
    pub(super) hint: String,
    pub(super) status: Option<StatusResponse>,
    pub(super) metrics: Metrics,
    /// The first sample, if `metrics` is the second.
    pub(super) earlier: Metrics,
    pub(super) certificate: Option<CertificateInfo>,
    pub(super) hash: Option<Result<HashKvResponse, String>>,
    pub(super) is_auth_enabled: Option<bool>,
    /// Whether either sample had a leader, so that one election is no finding.
    pub(super) has_leader: bool,
    /// The issuers of this machine's member that refuse a connection now.
    pub(super) stopped_issuers: Vec<String>,
    members: Vec<Member>,
}

impl Probe {
    async fn take(session: &Session, endpoint: String, deadline: Instant) -> Self {
        let mut probe = Self { endpoint, failure: LATE.to_owned(), ..Self::default() };
        match session.at(&probe.endpoint) {
            Ok(client) => {
                // A retry could log in again, which needs a quorum.
                let client = client.once();
                probe.client = Some(client.clone());
                if timeout_at(deadline, probe.connect(&client)).await == Ok(true) {
                    let mut cluster = client.cluster();
                    let ((), listed, certificate) = join!(
                        probe.sample(&client, deadline),
                        call(deadline, cluster.member_list(MemberListRequest::default())),
                        timeout_at(deadline, certificate_expiry::served(&client)),
                    );
                    probe.members = listed.map(|listed| listed.members).unwrap_or_default();
                    // A gRPC proxy lists itself, without an ID.
                    probe.members.retain(|member| member.id != 0);
                    probe.certificate = certificate.ok().flatten();
                }
            }
            Err(failure) => probe.failure = failure.message.unwrap_or_default(),
        }
        probe
    }

    /// Calls would wait for a connection, so a server that is down is found out here.
    async fn connect(&mut self, client: &Client) -> bool {
        let Err(reason) = client.connection().await else { return true };
        self.failure = reason;
        if let Some(failed) = client.unreached().first() {
            let hint = connection_hints::of_failure(failed, client.shows_certificate());
            (self.failure, self.hint) = hint.await;
        }
        false
    }

    async fn sample(&mut self, client: &Client, deadline: Instant) {
        let mut maintenance = client.maintenance();
        let (status, page) = join!(
            call(deadline, maintenance.status(StatusRequest {})),
            timeout_at(deadline, client.page("/metrics")),
        );
        if let Ok(Ok(page)) = page {
            self.earlier = std::mem::replace(&mut self.metrics, Metrics::parse(&page));
            self.has_leader |= self.metrics.is_set("etcd_server_has_leader");
        }
        match status {
            Ok(status) => {
                self.has_leader |= status.leader != 0;
                self.status = Some(status);
            }
            Err(failure) => self.failure = failure,
        }
    }

    /// Takes the second sample, and the hash at `revision` if there is one.
    async fn complete(&mut self, revision: Option<i64>, is_here: bool, deadlines: Deadlines) {
        let Some(client) = self.client.clone().filter(|_| self.responds()) else { return };
        // The Go etcd commits an entry to respond to this call.
        let reads_auth = self.is_ours() && self.has_leader;
        let revision = revision.filter(|_| self.status.as_ref().is_some_and(|it| !it.is_learner));
        let mut maintenance = client.maintenance();
        let mut auth = client.auth();
        let hash = async {
            let request = HashKvRequest { revision: revision? };
            Some(call(deadlines.end, maintenance.hash_kv(request)).await)
        };
        let auth = async {
            let request = reads_auth.then_some(AuthStatusRequest {})?;
            Some(call(deadlines.end, auth.auth_status(request)).await.ok()?.enabled)
        };
        // Only from the member's own machine does a connection take the way of its polls.
        let issuers = self.metrics.all("etcd_rs_tls_issuer_up").filter(|_| is_here);
        let issuers = issuers.map(|it| it.label("issuer").to_owned()).collect();
        let sample = async {
            sleep_until(deadlines.second_sample.min(Instant::now() + SAMPLE_INTERVAL)).await;
            self.sample(&client, deadlines.end).await;
        };
        let stopped = refusing(issuers, deadlines.end.min(Instant::now() + SAMPLE_INTERVAL));
        let (hash, is_auth_enabled, stopped, ()) = join!(hash, auth, stopped, sample);
        self.hash = hash;
        self.is_auth_enabled = is_auth_enabled;
        self.stopped_issuers = stopped;
    }

    pub(super) fn responds(&self) -> bool {
        self.status.is_some() || self.id().is_some()
    }

    pub(super) fn url(&self) -> Option<&Url> {
        Some(&self.client.as_ref()?.endpoints().first()?.url)
    }

    /// The metrics name the member also to a caller who may not read its status.
    fn id(&self) -> Option<u64> {
        let of_metrics = || {
            let sample = self.metrics.all("etcd_server_id").next()?;
            u64::from_str_radix(sample.label("server_id"), 16).ok()
        };
        self.status.as_ref().and_then(|it| Some(it.header?.member_id)).or_else(of_metrics)
    }

    fn cluster(&self) -> Option<u64> {
        Some(self.status.as_ref()?.header?.cluster_id)
    }

    pub(super) fn revision(&self) -> Option<i64> {
        Some(self.status.as_ref()?.header?.revision)
    }

    /// Whether the metrics are those of this implementation, rather than of the Go etcd.
    pub(super) fn is_ours(&self) -> bool {
        self.metrics.value("etcd_rs_disk_slow").is_some()
    }

    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        Some(self.metrics.with("etcd_rs_setting_info", "setting", name)?.label("value"))
    }

    /// Whether either sample shows a connection to the member `id`.
    pub(super) fn reaches(&self, id: u64) -> bool {
        [&self.earlier, &self.metrics].into_iter().any(|metrics| is_connected(metrics, id))
    }
}

pub(super) fn is_connected(metrics: &Metrics, id: u64) -> bool {
    let link = metrics.with("etcd_network_active_peers", "Remote", &format!("{id:x}"));
    link.is_some_and(|link| link.value > 0.0)
}

/// The URLs at which nothing listens.
async fn refusing(urls: Vec<String>, deadline: Instant) -> Vec<String> {
    let refuses = async |url: String| {
        let address = Url::parse(&url).ok()?.address();
        let error = timeout_at(deadline, TcpStream::connect(address)).await.ok()?.err()?;
        (error.kind() == ErrorKind::ConnectionRefused).then_some(url)
    };
    join_all(urls.into_iter().map(refuses)).await.into_iter().flatten().collect()
}

async fn call<T>(
    deadline: Instant,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, String> {
    let response = timeout_at(deadline, call).await.map_err(|_| LATE.to_owned())?;
    response.map(Response::into_inner).map_err(|status| describe(&status))
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) probes: Vec<Probe>,
    /// The newest member list; empty if no endpoint gave one.
    pub(super) members: Vec<Member>,
    pub(super) cluster: Option<u64>,
    pub(super) login_failure: Option<String>,
    /// Set if the members are pods of a StatefulSet.
    pub(super) pods: Option<Pods>,
}

/// A member that responds.
#[derive(Clone)]
pub(super) struct Seen<'a> {
    pub(super) name: String,
    pub(super) id: u64,
    pub(super) probe: &'a Probe,
}

impl Survey {
    pub(super) fn without_client(failure: String, environment: &Environment) -> Self {
        let probe = Probe { endpoint: "etcdctl".to_owned(), failure, ..Probe::default() };
        // A pod that waits for its certificates has none for `etcdctl` either.
        let pods = Pods::of_container(environment, &["localhost:2379".to_owned()]);
        Self { probes: vec![probe], pods, ..Self::default() }
    }

    pub(super) async fn take(
        session: &Session,
        service: Option<&LocalService>,
        environment: &Environment,
        deadlines: Deadlines,
    ) -> Self {
        let login_failure = match timeout_at(deadlines.login, session.client.log_in()).await {
            Ok(login) => login.err().map(|status| describe(&status)),
            Err(_) => Some(LATE.to_owned()),
        };
        let mut survey = Self { login_failure, ..Self::default() };
        let given = session.endpoints();
        // A pod that waits leaves connections open, so the others are tried at the same time.
        let pods = Pods::of_container(environment, given);
        let mut guessed = pods.as_ref().map(Pods::other_client_urls).unwrap_or_default();
        guessed.retain(|url| !given.contains(url));
        survey.visit(session, [given, &guessed].concat(), deadlines.members).await;
        guessed.retain(|url| survey.members.iter().all(|it| !it.client_ur_ls.contains(url)));
        survey.probes.retain(|probe| probe.responds() || !guessed.contains(&probe.endpoint));
        let shown = || survey.probes.iter().find_map(|probe| probe.setting("statefulset"));
        survey.pods = pods.or_else(|| shown().map(Pods::named));
        // The only endpoint of a packaged member is its own, and the others may still serve.
        if let Some(service) = service.filter(|service| service.belongs_to(&survey))
            && !survey.probes.iter().any(Probe::responds)
        {
            let others = service.client_urls_of_cluster(deadlines.members).await;
            survey.visit(session, others, deadlines.members).await;
        }
        survey
    }

    /// Probes the endpoints, and the members that they list as soon as those are known.
    async fn visit(&mut self, session: &Session, mut next: Vec<String>, deadline: Instant) {
        let mut visited: Vec<String> = self.probes.iter().map(|it| it.endpoint.clone()).collect();
        let mut running = FuturesUnordered::new();
        let mut newest = 0;
        loop {
            for endpoint in next {
                if !visited.contains(&endpoint) {
                    visited.push(endpoint.clone());
                    running.push(Probe::take(session, endpoint, deadline));
                }
            }
            let Some(probe) = running.next().await else { return };
            self.cluster = self.cluster.or(probe.cluster());
            let applied = probe.status.as_ref().map_or(0, |status| status.raft_applied_index);
            if !probe.members.is_empty() && !self.is_foreign(&probe) && applied >= newest {
                self.members.clone_from(&probe.members);
                newest = applied;
            }
            self.probes.push(probe);
            let missing = self.members.iter().filter(|member| self.probe_of(member.id).is_none());
            next = missing.flat_map(|member| member.client_ur_ls.clone()).collect();
        }
    }

    pub(super) async fn complete(&mut self, service: Option<&LocalService>, deadlines: Deadlines) {
        let seen = self.seen();
        let is_large = |seen: &Seen<'_>| {
            let bytes = seen.probe.status.as_ref().map_or(0, |status| status.db_size_in_use);
            bytes.unsigned_abs() > MAX_HASHED_BYTES
        };
        let voters =
            seen.iter().filter(|it| it.probe.status.as_ref().is_some_and(|it| !it.is_learner));
        let revisions: Vec<i64> = voters.filter_map(|seen| seen.probe.revision()).collect();
        let is_compared = revisions.len() > 1 && !seen.iter().any(is_large);
        let revision = revisions.into_iter().min().filter(|_| is_compared);
        let probes = self.probes.iter_mut().map(|probe| {
            let is_here = service.is_some_and(|service| service.is_at(probe));
            probe.complete(revision, is_here, deadlines)
        });
        join_all(probes).await;
    }

    /// Whether a member that responds has a leader, without which no member can be replaced.
    pub(super) fn has_leader(&self) -> bool {
        self.seen().iter().any(|seen| seen.probe.has_leader)
    }

    pub(super) fn is_foreign(&self, probe: &Probe) -> bool {
        probe.cluster().is_some_and(|cluster| Some(cluster) != self.cluster)
    }

    pub(super) fn probe_of(&self, id: u64) -> Option<&Probe> {
        self.probes.iter().find(|probe| probe.id() == Some(id) && !self.is_foreign(probe))
    }

    /// Each member that responds, once, by name. Without a member list its endpoint names it.
    pub(super) fn seen(&self) -> Vec<Seen<'_>> {
        let mut seen: Vec<Seen<'_>> = Vec::new();
        for probe in self.probes.iter().filter(|probe| !self.is_foreign(probe)) {
            let Some(id) = probe.id().filter(|id| seen.iter().all(|seen| seen.id != *id)) else {
                continue;
            };
            match self.members.iter().find(|member| member.id == id) {
                Some(member) => seen.push(Seen { name: name_of(member), id, probe }),
                None if self.members.is_empty() => {
                    seen.push(Seen { name: probe.endpoint.clone(), id, probe });
                }
                None => {}
            }
        }
        seen.sort_by(|one, other| one.name.cmp(&other.name));
        seen
    }
}

/// A member has no name until it has started.
pub(super) fn name_of(member: &Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}
