//! Finds the members of a cluster, and probes each of them.

use std::pin::pin;

use futures::future::{FusedFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, join};
use tokio::time::{sleep_until, timeout_at};

use super::connection::Connection;
use super::installations::Installations;
use super::pods::Pods;
use super::probe::LATE;
pub(super) use super::probe::Probe;
use super::service::LocalService;
use super::{Deadlines, hashes};
use crate::session::{Environment, Session};
use etcd_base::types::url::Url;
use etcd_command::failure::describe;
use etcd_lifecycle::Standing;
use etcd_proto::etcdserverpb::Member;

#[derive(Default)]
pub(super) struct Survey {
    pub(super) probes: Vec<Probe>,
    /// The newest member list; empty if no endpoint gave one.
    pub(super) members: Vec<Member>,
    pub(super) cluster: Option<u64>,
    pub(super) login_failure: Option<String>,
    /// What the peer ports say. They are called from a member's machine, if a member is missing.
    pub(super) standings: Vec<(Url, Standing)>,
    /// Those of another cluster, or of another history than the quorum's.
    pub(super) foreign_standings: Vec<(Url, Standing)>,
    /// The leader of the member whose list is `members`.
    pub(super) leader: Option<u64>,
    pub(super) connection: Connection,
    pub(super) installations: Installations,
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
        survey.visit(session, service, [given, &guessed].concat(), deadlines).await;
        guessed.retain(|url| survey.members.iter().all(|it| !it.client_ur_ls.contains(url)));
        survey.probes.retain(|probe| probe.responds() || !guessed.contains(&probe.endpoint));
        let shown = || survey.probes.iter().find_map(|probe| probe.setting("statefulset"));
        survey.pods = pods.or_else(|| shown().map(Pods::named));
        survey.adopt_standings();
        survey
    }

    /// Probes the endpoints, and the members that they or the peer ports list as soon as those are
    /// known. The only endpoint of a packaged member is its own, which is silent without a quorum.
    async fn visit(
        &mut self,
        session: &Session,
        service: Option<&LocalService>,
        mut next: Vec<String>,
        deadlines: Deadlines,
    ) {
        let mut visited = Vec::new();
        let mut running = FuturesUnordered::new();
        let mut newest = (false, 0);
        let mut is_on_member = false;
        let standings = async {
            sleep_until(deadlines.peers).await;
            service?.standings(deadlines.members).await
        };
        let mut standings = pin!(standings.fuse());
        loop {
            for endpoint in std::mem::take(&mut next) {
                if !visited.contains(&endpoint) {
                    visited.push(endpoint.clone());
                    let probe = Probe::new(session, endpoint, service);
                    is_on_member |= probe.is_here;
                    running.push(probe.take(deadlines.members));
                }
            }
            let is_led = |it: &Member| self.probe_of(it.id).is_some_and(|probe| probe.has_leader);
            let is_whole = !self.members.is_empty()
                && self.members.iter().all(is_led)
                && service.is_none_or(|it| it.unlisted_members(&self.members).is_empty());
            let needs_peers = is_on_member && !is_whole && !standings.is_terminated();
            tokio::select! {
                Some(probe) = running.next() => {
                    self.cluster = self.cluster.or(probe.cluster());
                    let applied = probe.status.as_ref().map_or(0, |it| it.raft_applied_index);
                    let progress = (probe.has_leader, applied);
                    if !probe.members.is_empty() && !self.is_foreign(&probe) && progress >= newest {
                        self.members.clone_from(&probe.members);
                        self.leader = probe.leader();
                        newest = progress;
                    }
                    self.probes.push(probe);
                    let urls = self.missing().flat_map(|it| &it.client_ur_ls);
                    next = urls.map(|url| self.url_to_probe(url, service)).collect();
                }
                found = &mut standings, if needs_peers => {
                    self.standings = found.unwrap_or_default();
                    let own = service.and_then(|service| service.standing(&self.standings));
                    self.cluster = self.cluster.or(own.map(|standing| standing.cluster));
                    if self.members.is_empty() {
                        let members = self.standings.iter().flat_map(|(_, it)| &it.members);
                        let urls = members.flat_map(|it| &it.client_urls);
                        next = urls.map(|url| self.url_to_probe(url, service)).collect();
                    }
                }
                else => break,
            }
        }
        let is_listed = |url: &String| self.members.iter().any(|it| it.client_ur_ls.contains(url));
        let urls = self.members.iter().flat_map(|it| &it.client_ur_ls);
        let guessed = Vec::from_iter(urls.map(|url| with_tls(url)).filter(|url| !is_listed(url)));
        self.probes.retain(|probe| {
            probe.is_given || !guessed.contains(&probe.endpoint) || !may_lack_tls(probe)
        });
    }

    /// A member in a transition advertises plaintext and takes TLS too. Over plaintext, doctor would
    /// have no login, and would count as a client that the transition must wait for.
    fn url_to_probe(&self, url: &str, service: Option<&LocalService>) -> String {
        let has_tls = |probe: &Probe| probe.url().is_some_and(|url| url.scheme.is_tls());
        let own = service.and_then(|service| service.config.as_ref());
        let prefers_tls = own.is_some_and(|config| config.is_in_transition())
            || self.probes.iter().any(|probe| probe.is_in_transition() && has_tls(probe));
        let secured = with_tls(url);
        let has_failed = self.probes.iter().any(|it| it.endpoint == secured && may_lack_tls(it));
        if prefers_tls && !has_failed { secured } else { url.to_owned() }
    }

    fn missing(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| self.probe_of(member.id).is_none())
    }

    /// Keeps the standings of this cluster, and takes their member list if no client port gave one.
    fn adopt_standings(&mut self) {
        let is_listed = |id| self.members.iter().any(|member| member.id == id);
        let has_same_list = |it: &Standing| {
            it.members.len() == self.members.len() && it.members.iter().all(|it| is_listed(it.id))
        };
        let mut all = std::mem::take(&mut self.standings);
        all.sort_by_key(|(_, standing)| (!standing.has_quorum, !has_same_list(standing)));
        let cluster = self.cluster.or(all.first().map(|(_, it)| it.cluster));
        let quorum = all.iter().find(|(_, it)| it.has_quorum && Some(it.cluster) == cluster);
        let history = quorum.map(|(_, it)| it.lineage.history);
        self.cluster = cluster;
        (self.standings, self.foreign_standings) = all.into_iter().partition(|(_, it)| {
            Some(it.cluster) == cluster
                && !history.is_some_and(|own| own.differs_from(it.lineage.history))
        });
        if let Some((_, best)) = self.standings.first().filter(|_| self.members.is_empty()) {
            self.members.extend(best.members.iter().map(|member| Member {
                id: member.id,
                name: member.name.clone(),
                peer_ur_ls: member.peer_urls.clone(),
                client_ur_ls: member.client_urls.clone(),
                is_learner: member.is_learner,
            }));
        }
    }

    pub(super) async fn complete(&mut self, deadlines: Deadlines) {
        let hashing = hashes::take(hashes::plan(self, deadlines.limit), deadlines.end);
        let sampling = join_all(self.probes.iter_mut().map(|probe| probe.complete(deadlines)));
        let (mut hashed, _) = join!(hashing, sampling);
        for probe in &mut self.probes {
            probe.hashes = hashed.remove(&probe.endpoint).unwrap_or_default();
        }
    }

    /// The Go etcd has none of our commands, such as `etcd rejoin`.
    pub(super) fn has_go_members(&self) -> bool {
        self.seen().iter().any(|it| !it.probe.metrics.is_empty() && !it.probe.is_ours())
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    pub(super) fn standing_of(&self, id: u64) -> Option<&Standing> {
        self.standings.iter().map(|(_, standing)| standing).find(|it| it.member == id)
    }

    /// Whether a member that responds has a leader, without which no member can be replaced.
    pub(super) fn has_leader(&self) -> bool {
        self.seen().iter().any(|seen| seen.probe.has_leader)
    }

    /// A server of another history may have the same cluster ID and member ID.
    pub(super) fn is_foreign(&self, probe: &Probe) -> bool {
        let has_split = self.leader.zip(probe.leader()).is_some_and(|(leader, own)| {
            let lists = |id| probe.members.iter().any(|member| member.id == id);
            lists(own) && !lists(leader)
        });
        let has_other_history = self.foreign_standings.iter().any(|(_, it)| {
            (Some(it.cluster), Some(it.member)) == (probe.cluster(), probe.id())
                && self.standing_of(it.member).is_none()
        });
        has_split
            || has_other_history
            || probe.cluster().is_some_and(|cluster| Some(cluster) != self.cluster)
    }

    /// What was found at the client URLs of a member, whoever responds there.
    pub(super) fn probes_at(&self, member: &Member) -> impl Iterator<Item = &Probe> {
        self.probes.iter().filter(|probe| member.client_ur_ls.contains(&probe.endpoint))
    }

    /// The cluster ID of a foreign server that runs at a member's URLs.
    pub(super) fn foreigner_at(&self, member: &Member) -> Option<u64> {
        let mut standings = self.foreign_standings.iter();
        let standing = standings.find(|(url, _)| member.peer_ur_ls.contains(&url.to_string()));
        let of_probe = || self.probes_at(member).find(|probe| self.is_foreign(probe))?.cluster();
        standing.map(|(_, standing)| standing.cluster).or_else(of_probe)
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

/// A member that is only slow, or has served its metrics, would take plaintext no better.
fn may_lack_tls(probe: &Probe) -> bool {
    probe.has_reacted && !probe.responds() && probe.metrics.is_empty()
}

fn with_tls(url: &str) -> String {
    Url::parse(url).map_or_else(|_| url.to_owned(), |url| url.with_tls().to_string())
}
