//! Wiped disks and second foundings. A member without its data must never help to elect a leader,
//! and two histories must never exchange an entry.

use std::path::Path;
use std::sync::Arc;

use tokio::time::{sleep, timeout};

use super::member::{Crash, ELECTION, Running};
use super::neighbours::Neighbours;
use super::run::{Cluster, LEADER};
use super::start::NoStart;
use super::world::World;
use crate::ConsensusError;
use crate::testing::put;
use etcd_lifecycle::{Refusal, Step};
use etcd_proto::etcdserverpb::RangeRequest;

/// The seed chooses the scenario by its remainder, and the victim and all timing at random.
pub(super) async fn play(seed: u64, dir: &Path) -> Result<String, String> {
    let world = Arc::new(World::new(seed));
    let played = async {
        let mut cluster = Cluster::new(&world, 3, dir);
        cluster.found_with_a_latecomer().await;
        match seed % 4 {
            0 => cluster.wiped_while_all_are_down().await,
            1 => cluster.wiped_while_the_others_run().await,
            2 => cluster.founded_again(1).await,
            _ => cluster.founded_again(2).await,
        }
        Ok(format!("{:?}", world.now()))
    };
    tokio::select! {
        biased;
        what = world.failed() => Err(what),
        played = played => played,
    }
}

async fn write(member: &Running, key: &str) {
    let written =
        async { while member.node.proposer().propose(put(key.to_owned(), "1")).await.is_err() {} };
    timeout(LEADER * 2, written).await.unwrap_or_else(|_| panic!("{key} is not written"));
}

fn has(member: &Running, key: &str) -> bool {
    let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
    !member.reader.range(&request).unwrap().kvs.is_empty()
}

impl Cluster {
    async fn found_with_a_latecomer(&self) {
        let late = self.world.below(3);
        for index in self.others(late) {
            self.start(index).await;
        }
        self.has_leader().await.unwrap();
        self.pause(0, 500).await;
        self.start(late).await;
        for index in self.indexes() {
            write(&self.running(index).unwrap(), "first").await;
        }
        self.pause(0, 300).await;
    }

    async fn stop_all(&mut self) {
        for index in self.indexes() {
            self.die(index).await;
        }
    }

    /// Starts a machine on an empty disk as one of `founders`. Its failure does not end the run, and
    /// it stays up, as a process does while it shuts down. Its start reaches nobody, so that only the
    /// rule for members that meet can stop it.
    async fn wipe(&mut self, index: usize, founders: usize) -> Arc<Running> {
        let slot = self.slots.get_mut(&index).unwrap();
        slot.wipe(founders);
        slot.start(&Neighbours::default()).await.unwrap()
    }

    /// Checks that a wiped member has taken nothing, knows what it has lost, and does not start again.
    async fn is_refused(&mut self, index: usize, wiped: &Running) {
        let failure = timeout(LEADER, wiped.failure()).await.expect("the loss is not noticed");
        assert!(failure.contains("has lost data"), "{failure}");
        sleep(LEADER).await;
        assert_eq!((wiped.node.status().leader, has(wiped, "first")), (None, false));
        assert!(wiped.node.vote().is_none_or(|vote| vote == wiped.node.id()), "it has voted");
        let slot = self.slots.get_mut(&index).unwrap();
        slot.crash(wiped, Crash::Power);
        match slot.start(&Neighbours::default()).await.err() {
            Some(NoStart::Failed(ConsensusError::LostData(_))) => {}
            Some(NoStart::Decided(step))
                if matches!(*step, Step::Refuse(Refusal::AlreadyBootstrapped(_))) => {}
            other => panic!("the loss is forgotten: {other:?}"),
        }
    }

    async fn wiped_while_all_are_down(&mut self) {
        self.stop_all().await;
        let victim = self.world.below(3);
        let terms = self.terms.count();
        let wiped = self.wipe(victim, 3).await;
        self.pause(0, 1000).await;
        let others = self.others(victim);
        self.start(others[0]).await;
        self.is_refused(victim, &wiped).await;
        assert_eq!(self.terms.count(), terms, "the wiped member has made a quorum");
        self.start(others[1]).await;
        let survivor = self.running(others[0]).unwrap();
        write(&survivor, "later").await;
        assert!(has(&survivor, "first"));
    }

    async fn wiped_while_the_others_run(&mut self) {
        let victim = self.world.below(3);
        self.die(victim).await;
        self.pause(0, 500).await;
        let wiped = self.wipe(victim, 3).await;
        self.is_refused(victim, &wiped).await;
        write(&self.running(self.others(victim)[0]).unwrap(), "later").await;
    }

    /// The first `count` machines found again under the same IDs, alone or as two of three.
    async fn founded_again(&mut self, count: usize) {
        self.stop_all().await;
        let mut second = Vec::new();
        for index in 0..count {
            second.push(self.wipe(index, if count == 1 { 1 } else { 3 }).await);
        }
        // Its log ends before or after that of the first history.
        for _ in 0..=self.world.below(10) {
            write(&second[0], "second").await;
        }
        sleep(ELECTION).await;
        for index in count..3 {
            self.start(index).await;
        }
        sleep(LEADER).await;
        write(&second[0], "second").await;
        assert!(second.iter().all(|member| !has(member, "first") && has(member, "second")));
        let first = self.running(2).unwrap();
        assert!(!has(&first, "second"));
        assert!(first.node.lineage().history != second[0].node.lineage().history);
        if count == 1 {
            write(&first, "later").await;
            assert!(has(&first, "first") && !has(&second[0], "later"));
        } else {
            assert_eq!(first.node.status().leader, None);
        }
    }
}
