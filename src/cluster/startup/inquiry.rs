//! Finds out the facts from which `lifecycle::decide` chooses the steps of a start.

use std::path::PathBuf;
use std::time::Duration;

use super::MemberData;
use super::discovery::{self, Discovered};
use super::founders::{PlanError, founders};
use super::peer_urls::peer_url_mismatch;
use super::probe::{self, Dialer};
use super::repair_messages::STANDING_PATH;
use super::{awaited_recovery, join, lost_data, member_file};
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_config::{ClusterState, Config, Discovery, ProxyMode};
use etcd_consensus::Member;
use etcd_lifecycle::{
    Contents, Facts, Flags, Initial, ListedCluster, ListedMember, Moved, OpenStore, PodFacts,
    Standing, Starting, Step, Survey, decide,
};
use etcd_net::transport::Credentials;
use etcd_storage::{StorageError, datadir, go_etcd_data, location_mark};

/// Timeout of a request for a standing, on top of the election timeout that the member may take.
const STANDING_TIMEOUT: Duration = Duration::from_secs(3);

/// The facts of one start, as far as they are known.
#[doc(hidden)]
pub struct Inquiry<'a> {
    pub facts: Facts,
    config: &'a Config,
    dialer: Dialer<'a>,
    /// The peer URLs in the member file.
    recorded: Vec<Url>,
    /// The peer URLs of the pods, which take the place of `--initial-cluster`.
    pub(super) pods: Option<Vec<Url>>,
    /// The error of damage with which this start has failed to open the store.
    fatal_damage: Option<String>,
    discovered: Option<Discovered>,
    founders: Vec<Member>,
}

impl<'a> Inquiry<'a> {
    /// Reads the data directory and the member file. `credentials` are for calling other members.
    pub fn new(
        config: &'a Config,
        credentials: Option<&'a Credentials>,
    ) -> Result<Self, StorageError> {
        let mut inquiry = Self::without_directory(config, credentials);
        inquiry.reread()?;
        Ok(inquiry)
    }

    pub(super) fn without_directory(
        config: &'a Config,
        credentials: Option<&'a Credentials>,
    ) -> Self {
        let flags = Flags {
            name: config.member.name.clone(),
            peer_urls: config.member.initial_advertise_peer_urls.clone(),
            initial_size: config.cluster.initial_members.len(),
            joins: config.cluster.initial_cluster_state == ClusterState::Existing,
            force_new: config.cluster.force_new,
            auto_rejoin: config.cluster.auto_rejoin,
            rejoins_on_damage: config.cluster.rejoin_on_damage,
            standby: config.cluster.standby,
            converts: config.member.convert_data_dir,
            proxy: config.proxying.mode != ProxyMode::Off,
        };
        let mut inquiry = Self {
            facts: Facts::new(flags, Contents::EMPTY),
            config,
            dialer: Dialer::for_member(config, credentials),
            recorded: Vec::new(),
            pods: None,
            fatal_damage: None,
            discovered: None,
            founders: Vec::new(),
        };
        inquiry.read_member_file();
        inquiry
    }

    /// Reads the local files again, after a step has changed them or time has passed.
    pub fn reread(&mut self) -> Result<(), StorageError> {
        let member = &self.config.member;
        let wal_dir = member.wal_dir.as_deref();
        self.facts.contents = match &self.fatal_damage {
            Some(error) => datadir::inspect_damaged(&member.data_dir, wal_dir, error)?,
            None => datadir::inspect(&member.data_dir, wal_dir)?,
        };
        self.fatal_damage.take_if(|_| self.facts.contents.store().is_none());
        self.facts.differing_kept = datadir::differing_stores_set_aside(&member.data_dir);
        self.facts.former_peers = lost_data::former_peers(&member.data_dir);
        self.facts.is_relocated =
            self.facts.contents.store().is_some() && location_mark::is_relocated(&member.data_dir);
        self.read_member_file();
        self.facts.hides_data = self.hidden_data().is_some();
        Ok(())
    }

    /// The directory whose data a new store in the default data directory would hide.
    pub fn hidden_data(&self) -> Option<PathBuf> {
        let member = &self.config.member;
        let is_empty = matches!(self.facts.contents, Contents::Empty(_));
        if !is_empty || !member.data_dir_follows || member.discovery_only {
            return None;
        }
        go_etcd_data::beside(&member.data_dir).or_else(|| {
            // A machine that has recorded its member knows which data it lacks.
            if !matches!(self.facts.member_file, Ok(None)) {
                return None;
            }
            // Members without a member file may share a working directory.
            let counts = |data: &MemberData| data.is_from_go_etcd || member.member_file.is_some();
            MemberData::near(&member.data_dir).find(counts).map(|data| data.dir)
        })
    }

    fn read_member_file(&mut self) {
        self.facts.awaited_recovery = awaited_recovery::read(self.config);
        let file = member_file::read(self.config);
        let others = file.iter().flatten().flat_map(|file| file.others());
        self.recorded = parse(others.flat_map(|other| &other.peer_urls));
        self.facts.member_file =
            file.map(|file| file.map(|file| member_file::remembered(self.config, &file)));
    }

    /// Forgets what the other members have said.
    pub fn forget_peers(&mut self) {
        self.facts.lists = None;
        self.facts.matched = None;
        self.facts.standings = None;
        self.facts.repaired = None;
    }

    /// Notes that the store has failed to open with `error`, until it is set aside.
    pub fn set_damaged(&mut self, error: String) {
        self.fatal_damage = Some(error);
        self.facts.open = None;
    }

    pub fn set_pod(&mut self, facts: PodFacts, peer_urls: Vec<Url>) {
        self.facts.pod = Some(facts);
        self.pods = Some(peer_urls);
    }

    pub async fn set_open(&mut self, store: OpenStore) {
        let own = store.members.iter().find(|member| member.id == store.identity.member.0);
        if let Some(own) = own {
            self.note_if_moved(own).await;
        }
        self.facts.open = Some(store);
    }

    /// The first members of the cluster that [`Step::Bootstrap`] begins.
    pub fn founders(&self) -> &[Member] {
        &self.founders
    }

    /// Takes the steps that only ask the other members, and returns the first one that does more.
    pub async fn next_step(&mut self) -> Result<Step, PlanError> {
        let step = self.take_steps(true).await?;
        let is_founder = matches!(self.facts.initial, Some(Initial::Founder(_)));
        match step.lost().filter(|_| is_founder && matches!(step, Step::Refuse(_))) {
            Some(lost) => Ok(self.late_admission(lost.member).await.unwrap_or(step)),
            None => Ok(step),
        }
    }

    /// A founder waits only briefly for the member lists. Before it is refused as `lost`, the
    /// members that were slow get the time of a join: one may expect it under a new ID.
    async fn late_admission(&self, lost: MemberId) -> Option<Step> {
        let heard = &self.facts.lists.as_ref()?.views;
        let mut slow = self.sources();
        slow.retain(|url| heard.iter().all(|(other, _)| other != url));
        if slow.is_empty() {
            return None;
        }
        tracing::info!(
            "some members did not respond; asking them again whether this machine was re-added to \
             the cluster with a new member ID"
        );
        let join = |url: &Url, cluster: &ListedCluster| {
            let views = heard.iter().cloned().chain([(url.clone(), cluster.clone())]).collect();
            let lists = Some(Survey { views, failures: Vec::new() });
            let step = decide(&Facts { lists, ..self.facts.clone() });
            matches!(step, Step::Join { member, .. } if member != lost).then_some(step)
        };
        let admits = |url: &Url, cluster: &ListedCluster| join(url, cluster).is_some();
        let late = probe::clusters(&slow, self.dialer, probe::JOIN_TIMEOUT, admits).await;
        late.views.iter().find_map(|(url, cluster)| join(url, cluster))
    }

    /// Like [`Self::next_step`], but stops before discovery, which registers this member. It
    /// assumes that the other members reach this machine, whose ports a running member may have.
    pub async fn preview(&mut self) -> Result<Step, PlanError> {
        self.facts.is_called = Some(true);
        self.take_steps(self.config.cluster.discovery == Discovery::Static).await
    }

    async fn take_steps(&mut self, may_discover: bool) -> Result<Step, PlanError> {
        loop {
            let step = decide(&self.facts);
            tracing::debug!(step = step.name(), reason = %step, "chose the next startup step");
            match step {
                Step::ReadInitialCluster if may_discover => self.read_initial_cluster().await?,
                Step::ListMembers => self.list_members().await,
                Step::MatchUrls(cluster) => {
                    let matched = join::find_local_member(self.initial_config(), &cluster).await;
                    self.facts.matched = Some(matched);
                }
                Step::SurveyStandings => self.facts.standings = Some(self.survey().await),
                other => return Ok(other),
            }
        }
    }

    /// The settings, with the initial cluster that discovery has found.
    pub(super) fn initial_config(&self) -> &Config {
        self.discovered.as_ref().map_or(self.config, |discovered| &discovered.config)
    }

    pub(super) fn dialer(&self) -> Dialer<'a> {
        self.dialer
    }

    async fn read_initial_cluster(&mut self) -> Result<(), PlanError> {
        self.discovered = discovery::discover(self.config).await?;
        let config = self.initial_config();
        self.facts.initial = Some(match config.check_initial_members() {
            Err(error) => Initial::Unlisted(error),
            Ok(()) if self.facts.flags.joins => Initial::Joiner,
            Ok(()) => {
                let founding = founders(config).await?;
                self.founders = founding.members;
                Initial::Founder(founding.identity)
            }
        });
        Ok(())
    }

    /// The peer URLs of all other members that this machine knows of.
    fn sources(&self) -> Vec<Url> {
        let config = self.initial_config();
        let initial = config.cluster.initial_members.iter();
        let initial = initial.filter(|(name, _)| *name != config.member.name);
        let initial = || initial.flat_map(|(_, urls)| urls.iter().cloned()).collect();
        let mut urls: Vec<Url> = self.pods.clone().unwrap_or_else(initial);
        urls.extend(self.recorded.iter().cloned());
        let stored = self.facts.open.iter().flat_map(|store| &store.members);
        urls.extend(parse(stored.flat_map(|member| &member.peer_urls)));
        urls.extend(parse(self.facts.former_peers.iter()));
        probe::distinct(config, urls)
    }

    async fn list_members(&mut self) {
        let joins = matches!(self.facts.initial, None | Some(Initial::Joiner));
        let limit = match &self.discovered {
            _ if joins => probe::JOIN_TIMEOUT,
            Some(Discovered { is_new: true, .. }) => probe::NEW_MEMBER_TIMEOUT,
            _ => probe::RESTART_TIMEOUT,
        };
        // A member that is silent need not be waited for once another one admits this member.
        let admits = |url: &Url, cluster: &ListedCluster| {
            let lists =
                Survey { views: vec![(url.clone(), cluster.clone())], failures: Vec::new() };
            match decide(&Facts { lists: Some(lists), ..self.facts.clone() }) {
                Step::Join { .. } => true,
                // The list of another cluster, such as one that a recovery has replaced, does not
                // show that no other member expects this one.
                Step::Bootstrap { identity, .. } => {
                    cluster.exists() && cluster.id == identity.cluster
                }
                Step::SurveyStandings => cluster.exists(),
                _ => false,
            }
        };
        let lists = probe::clusters(&self.sources(), self.dialer, limit, admits).await;
        // Founders are often silent, because they start one after the other.
        for (url, failure) in lists.failures.iter().filter(|(_, it)| joins || it.is_refusal) {
            probe::log_failure(url, failure);
        }
        self.facts.lists = Some(lists);
    }

    /// The standings of all members that run, this machine's among them. It takes two rounds of
    /// calls, each of which ends within `limit`.
    pub async fn all_standings(
        config: &'a Config,
        credentials: Option<&'a Credentials>,
        limit: Duration,
    ) -> Vec<(Url, Standing)> {
        Self::without_directory(config, credentials).survey_all(limit).await.views
    }

    /// The facts of a machine with these `contents`, and the standings of all members that run,
    /// among them those at `more`.
    pub async fn for_recovery(
        config: &'a Config,
        credentials: Option<&'a Credentials>,
        contents: Contents,
        more: &[ListedMember],
    ) -> (Facts, Survey<Standing>) {
        let mut inquiry = Self::without_directory(config, credentials);
        inquiry.facts.contents = contents;
        let own = &config.member.initial_advertise_peer_urls;
        let more = parse(more.iter().flat_map(|member| &member.peer_urls)).into_iter();
        inquiry
            .recorded
            .extend(more.filter(|url| own.iter().all(|it| it.authority != url.authority)));
        let survey = inquiry.survey_all(STANDING_TIMEOUT + config.member.election_timeout).await;
        (inquiry.facts, survey)
    }

    async fn survey_all(&mut self, limit: Duration) -> Survey<Standing> {
        let mut known = self.sources();
        known.extend_from_slice(&self.config.member.initial_advertise_peer_urls);
        self.survey_from(known, limit).await
    }

    /// Collects the standings of the other known members, and of those that they list.
    pub(super) async fn survey(&mut self) -> Survey<Standing> {
        let limit = STANDING_TIMEOUT + self.config.member.election_timeout;
        self.survey_from(self.sources(), limit).await
    }

    async fn survey_from(&mut self, known: Vec<Url>, limit: Duration) -> Survey<Standing> {
        let dialer = self.dialer;
        let standing = |url| probe::get::<Standing>(url, STANDING_PATH, dialer, limit);
        let mut survey = probe::survey(&known, standing, |_, _| false).await;
        let members = survey.views.iter().flat_map(|(_, standing)| &standing.members);
        let mut listed = parse(members.flat_map(|member| &member.peer_urls));
        listed.retain(|url| !known.contains(url));
        let listed = probe::distinct(self.config, listed);
        let standing = |url| probe::get::<Standing>(url, STANDING_PATH, dialer, limit);
        let more = probe::survey(&listed, standing, |_, _| false).await;
        survey.views.extend(more.views);
        survey.failures.extend(
            more.failures.into_iter().filter(|(_, it)| it.starting == Some(Starting::Empty)),
        );
        let own = self.facts.contents.store().map(|store| store.identity.member.0);
        let members = survey.views.iter().flat_map(|(_, standing)| &standing.members);
        let mut entries: Vec<&ListedMember> = members.filter(|it| Some(it.id) == own).collect();
        entries.dedup_by(|one, other| one.peer_urls == other.peer_urls);
        for entry in entries {
            self.note_if_moved(entry).await;
        }
        survey
    }

    async fn note_if_moved(&mut self, own: &ListedMember) {
        let mismatch = peer_url_mismatch(self.config, MemberId(own.id), &own.peer_urls).await;
        self.facts.moved.retain(|moved| moved.listed != own.peer_urls);
        self.facts.moved.extend(mismatch.map(|mismatch| Moved {
            listed: own.peer_urls.clone(),
            present: mismatch.to.split(',').map(str::to_owned).collect(),
            command: mismatch.command,
        }));
    }
}

pub(super) fn parse<'a>(urls: impl Iterator<Item = &'a String>) -> Vec<Url> {
    urls.filter_map(|url| Url::parse(url).ok()).collect()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use etcd_lifecycle::{JoinError, Refusal};

    async fn first_step(config: &Config) -> (Step, Vec<Member>) {
        let mut inquiry = Inquiry::without_directory(config, None);
        (inquiry.next_step().await.unwrap(), inquiry.founders)
    }

    #[tokio::test]
    async fn all_defaults_give_etcds_ids() {
        let (step, _) = first_step(&Config::default()).await;
        let Step::Bootstrap { identity, .. } = step else { panic!("{step:?}") };
        assert_eq!(identity.member.to_string(), "8e9e05c52164694d");
        assert_eq!(identity.cluster.to_string(), "cdf818194e3a8c32");
    }

    #[tokio::test]
    async fn several_founders_give_etcds_ids() {
        let mut config = Config::default();
        config.cluster.token = "etcd-cluster-1".into();
        config.member.name = "infra2".into();
        let urls = |port: u32| vec![Url::parse(&format!("http://127.0.0.1:{port}")).unwrap()];
        config.cluster.initial_members = [(1, 12380), (2, 22380), (3, 32380)]
            .map(|(n, port)| (format!("infra{n}"), urls(port)))
            .to_vec();
        config.member.initial_advertise_peer_urls = urls(22380);
        let (step, founders) = first_step(&config).await;
        let Step::Bootstrap { identity, .. } = step else { panic!("{step:?}") };
        assert_eq!(identity.cluster.to_string(), "ef37ad9dc622a7c4");
        assert_eq!(identity.member.to_string(), "91bc3c398fb3c146");
        let ids: Vec<String> = founders.iter().map(|founder| founder.id.to_string()).collect();
        assert_eq!(ids, ["8211f1d0f64f3269", "91bc3c398fb3c146", "fd422379fda50e48"]);
    }

    /// Responds to one request for `/members`.
    async fn list_members(listener: &TcpListener, cluster: u64, members: &str) {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        let response = format!(
            "HTTP/1.1 200 OK\r\nx-etcd-cluster-id: {cluster:x}\r\ncontent-length: {}\r\n\r\n{members}",
            members.len()
        );
        stream.write_all(response.as_bytes()).await.unwrap();
        // The caller closes the connection once it has the list.
        let _closed = stream.read(&mut [0]).await;
    }

    #[tokio::test]
    async fn a_quick_member_of_another_cluster_does_not_hide_the_one_that_expects_this_founder() {
        let stale = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let recovered = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut config = Config::default();
        let own = config.member.initial_advertise_peer_urls[0].clone();
        for (name, listener) in [("stale", &stale), ("recovered", &recovered)] {
            let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
            config.cluster.initial_members.push((name.to_owned(), vec![url]));
        }
        let served = r#"{"id":1,"peerURLs":["http://a:1"],"clientURLs":["http://a:2"]}"#;
        let peers = async {
            list_members(&stale, 9, &format!("[{served}]")).await;
            let learner = format!(r#"{{"id":7,"peerURLs":["{own}"],"isLearner":true}}"#);
            list_members(&recovered, 9, &format!("[{served},{learner}]")).await;
            std::future::pending().await
        };
        let (step, _) = tokio::select! {
            found = first_step(&config) => found,
            never = peers => never,
        };
        assert!(matches!(step, Step::Join { member: MemberId(7), .. }), "{step:?}");
    }

    #[tokio::test]
    async fn a_first_start_needs_this_member_in_the_initial_cluster_and_others_to_join() {
        let mut config = Config::default();
        config.cluster.initial_cluster_state = ClusterState::Existing;
        assert_eq!(first_step(&config).await.0, Step::Refuse(JoinError::NoResponse.into()));
        config.cluster.initial_members.clear();
        assert!(matches!(first_step(&config).await.0, Step::Refuse(Refusal::Founding(_))));
    }
}
