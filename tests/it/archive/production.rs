//! The archive of a production cluster under faults, compared with the cluster's own history.

use fastrand::Rng;
use futures::future::join_all;

use super::harness::load::Load;
use super::harness::state::{History, compact};
use super::harness::{Agent, Archive, endpoints};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::eventually;

const FAULTS: usize = 5;
const RESTORES: usize = 100;
/// Writes before, during and after each fault.
const WRITES: usize = 25;
const FLAGS: [&str; 2] = ["--snapshot-interval=4s", "--takeover-timeout=2s"];

struct Trial {
    cluster: Cluster,
    archive: Archive,
    agents: [Agent; 2],
    recipient: String,
}

impl Trial {
    async fn start() -> Self {
        let cluster = Cluster::start(Plan::production()).await;
        let archive = Archive::on_faulty_disk();
        let recipient = format!("--encrypt-to={}", archive.keygen("archive.key"));
        let flags = [&FLAGS[..], &[&recipient]].concat();
        let agents = [
            archive.agent(&endpoints(&cluster), &flags),
            archive.launch(&endpoints(&cluster), &flags),
        ];
        Self { cluster, archive, agents, recipient }
    }

    async fn inject(&mut self, fault: usize, load: &Load) {
        let leader = self.cluster.leader().await;
        let others: Vec<usize> = (0..3).filter(|member| *member != leader).collect();
        match fault {
            0 => {
                self.cluster.kill(leader);
                load.progress(WRITES).await;
                self.cluster.restart(leader).await;
            }
            1 => {
                let active = self.active();
                self.agents[active].process.kill();
                load.progress(WRITES).await;
                let flags = [&FLAGS[..], &[&self.recipient]].concat();
                self.agents[active] = self.archive.launch(&endpoints(&self.cluster), &flags);
            }
            2 => {
                self.cluster.network().part(&[leader], &others);
                self.cluster.leader_of(&others).await;
                load.progress(WRITES).await;
                self.cluster.network().heal();
            }
            3 => {
                self.archive.set_rules("write / 28");
                self.cluster.pause(others[0]);
                load.progress(WRITES).await;
                self.cluster.resume(others[0]);
                self.archive.set_rules("");
            }
            _ => {
                (0..3).for_each(|member| self.cluster.kill(member));
                (0..3).for_each(|member| self.cluster.launch(member));
                for member in 0..3 {
                    self.cluster.wait_ready(member).await;
                }
            }
        }
    }

    fn active(&mut self) -> usize {
        eventually("an active agent", || {
            self.agents.iter_mut().position(|agent| agent.metric("active") == 1.0)
        })
    }

    fn wait_revision(&mut self, revision: i64) {
        let is_stored = |agent: &mut Agent| agent.metric("revision") >= revision as f64;
        eventually("the archive to catch up", || {
            self.agents.iter_mut().any(is_stored).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn restores_to_100_random_revisions_equal_the_cluster_under_faults() {
    let seed = std::env::var("ETCD_FAULT_SEED").map_or(49, |text| text.parse().unwrap());
    let mut trial = Trial::start().await;
    let mut random = Rng::with_seed(seed);
    let load = Load::start(&trial.cluster, random.u64(..));
    let mut expected = Vec::new();
    let mut from = 1;
    for fault in 0..FAULTS {
        load.progress(WRITES).await;
        trial.inject(fault, &load).await;
        let to = load.progress(WRITES).await;
        trial.wait_revision(to);
        let client = trial.cluster.another_client(trial.cluster.leader().await);
        // The archive has been past this revision for a whole round.
        if fault > 0 {
            compact(&client, from).await;
        }
        let revisions = random.choose_multiple(from + 1..to, RESTORES / FAULTS);
        expected.extend(
            join_all(revisions.iter().map(|revision| History::at(&client, *revision))).await,
        );
        from = to;
    }
    load.end().await;
    let Trial { cluster, archive, agents, .. } = trial;
    drop((agents, cluster));

    assert_eq!(archive.timelines().len(), 1, "{}", archive.list());
    archive.succeeds(&["verify", "--identity=archive.key"]);
    assert_eq!(expected.len(), RESTORES);
    for history in expected {
        let revision = format!("--to-revision={}", history.revision);
        let restored = archive.restore(&[&revision, "--identity=archive.key"]).await;
        // The cluster's hash was taken later, after a further compaction.
        if History::of(&restored.client).await.compacted < history.compacted {
            compact(&restored.client, history.compacted).await;
        }
        assert_eq!(History::of(&restored.client).await, history, "{}", restored.printed);
    }
}
