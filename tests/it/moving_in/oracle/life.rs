//! The random past of three members. It ends with every kind of entry, a Raft snapshot, and every kind
//! again.

use std::path::{Path, PathBuf};

use etcd::proto::etcdserverpb::{AuthUserChangePasswordRequest, TxnRequest};
use fastrand::Rng;
use prost::Message;
use prost::encoding::{bytes, uint64};

use super::super::past::OldCluster;
use super::super::v2;
use super::go_wal::GoWal;
use super::kinds::V2Request;
use crate::support::cluster::address::reserve;
use crate::support::cluster::requests::{put_op, rpc};
use crate::support::random::RngExt;
use crate::support::wait::{comes_true, eventually};

const RARELY: u64 = 100_000;

pub(super) struct Life<'a> {
    pub(super) old: OldCluster,
    random: &'a mut Rng,
    has_v2: bool,
}

impl<'a> Life<'a> {
    pub(super) async fn begin(release: &Path, has_v2: bool, random: &'a mut Rng) -> Self {
        let snapshots = format!("--snapshot-count={}", random.pick(&[20, RARELY]));
        let flags = [&*snapshots, "--enable-v2"];
        let old = OldCluster::start(release, 3, &flags[..=usize::from(has_v2)]).await;
        Self { old, random, has_v2 }
    }

    /// Has accidents, and is upgraded to each of the `later` releases.
    pub(super) async fn go_on(&mut self, later: &[PathBuf]) {
        let accidents = ["replace", "replace", "restore", "force", "kill"];
        let mut events = vec!["upgrade"; later.len()];
        events.extend([(); 2].map(|()| self.random.pick(&accidents)));
        self.random.shuffle(&mut events);
        let mut later = later.iter();
        for event in events {
            self.write();
            let member = self.random.usize(..3);
            eprintln!("{event} {member}");
            let old = &mut self.old;
            match event {
                "replace" => old.replace(member, false).await,
                "restore" => old.restore().await,
                "force" => {
                    // After a kill, the Go etcd may cut a write from its log that its database has, and
                    // the new members then differ from this one.
                    old.cluster.stop(member);
                    old.force(member).await;
                }
                "upgrade" => {
                    old.all().for_each(|member| old.cluster.stop(member));
                    old.release.clone_from(later.next().unwrap());
                    old.start_go().await;
                    old.wait_for_version();
                }
                _ => {
                    old.kill_all();
                    old.start_go().await;
                }
            }
        }
    }

    /// Member 0 keeps its log from here on. A learner that never starts is listed in the snapshot.
    pub(super) async fn end(&mut self, takes_snapshot: bool) {
        let has_learners = self.old.minor() >= 4;
        let add_learner = format!("member add idle --learner --peer-urls=http://{}", reserve());
        if takes_snapshot {
            self.do_everything().await;
            let learner = has_learners.then(|| self.old.ctl(0, &add_learner));
            let index = self.restart_with_rare_entries(1).await;
            let data = self.old.cluster.members[0].data();
            eventually("a Raft snapshot", || {
                self.old.ctl(0, "put k snapshot");
                (GoWal::read(&data).snapshot > index).then_some(())
            });
            self.restart_with_rare_entries(RARELY).await;
            if let Some(added) = learner {
                self.old.ctl(0, &format!("member remove {}", second_word(&added)));
            }
        } else {
            self.restart_with_rare_entries(RARELY).await;
        }
        self.do_everything().await;
        if has_learners && self.random.bool() {
            self.old.ctl(0, &add_learner);
        }
        self.settle();
    }

    pub(super) fn write(&mut self) {
        let member = self.random.usize(..3);
        if self.has_v2 {
            v2::write_at_random(&self.old.address(member), self.random.u64(..), 12);
        }
        for line in self.commands(member).iter().take(12) {
            self.old.ctl(member, line);
        }
        self.settle();
    }

    /// Until a later key is on its disk, a member of etcd 3.3 applies changes of users again at each
    /// start, and then differs from the others.
    fn settle(&self) {
        self.old.ctl(0, "put k last");
        for member in self.old.all() {
            self.old.ctl(member, "get k");
            self.old.ctl(member, "defrag");
        }
    }

    /// Every command about keys, leases, users and roles, in a random order. Many are refused.
    fn commands(&mut self, member: usize) -> Vec<String> {
        let [kept, revoked] =
            [(); 2].map(|()| second_word(&self.old.ctl(member, "lease grant 5000")));
        let templates = "put kA B;put kA B;put kAB 1 --lease=KEPT;put kAB 1 --lease=REVOKED;del kA;\
            lease revoke REVOKED;alarm list;auth status;user add A:pw;user add A:pw;user delete A;\
            user get A;user list;user grant-role A B;\
            user grant-role A B;user revoke-role A B;role add A;role add A;role delete A;role get A;\
            role list;role grant-permission A ACCESS c d;role grant-permission A ACCESS c;\
            role revoke-permission A c";
        let mut lines = Vec::from_iter(templates.split(';').map(|template| {
            let [name, other] = [(); 2].map(|()| self.random.pick(&["a", "b"]));
            let line = template.replace("ACCESS", self.random.pick(&["read", "write"]));
            let line = line.replace("KEPT", &kept).replace("REVOKED", &revoked);
            line.replace('A', name).replace('B', other)
        }));
        self.random.shuffle(&mut lines);
        lines
    }

    async fn do_everything(&mut self) {
        let mut parts = ["requests", "members", "v2"];
        self.random.shuffle(&mut parts);
        for part in parts {
            match part {
                "requests" => self.send_every_request().await,
                "members" => self.change_members().await,
                _ if self.has_v2 => self.send_every_v2_request(),
                _ => {}
            }
        }
    }

    async fn send_every_request(&mut self) {
        let member = self.random.usize(..3);
        let lines = self.commands(member);
        let (open, guarded) = lines.split_at(self.random.usize(lines.len() - 6..lines.len()));
        let old = &self.old;
        let root = ["user add root:pw", "user grant-role root root", "auth enable"];
        for line in open.iter().map(String::as_str).chain(root) {
            old.ctl(member, line);
        }
        old.ctl(member, "put kdenied 1 --user=a:pw");
        for line in guarded.iter().map(String::as_str).chain(["auth disable"]) {
            old.ctl(member, &format!("{line} --user=root:pw"));
        }
        let client = old.cluster.client(member);
        let name = self.random.pick(&["a", "b"]).to_owned();
        let change =
            AuthUserChangePasswordRequest { name, password: "new".into(), ..Default::default() };
        let _ = rpc(client.auth().user_change_password(change)).await;
        let txn = TxnRequest { success: vec![put_op("ktxn", "1")], ..TxnRequest::default() };
        let done = comes_true("a txn", async || rpc(client.kv().txn(txn.clone())).await.ok()).await;
        let revision = done.header.unwrap().revision - self.random.i64(0..2);
        old.ctl(member, &format!("compaction --physical {revision}"));
        old.ctl(member, &format!("role add r{revision}"));
        self.settle();
    }

    /// The log also has the changes that etcd refuses.
    async fn change_members(&mut self) {
        let member = self.random.usize(1..3);
        let old = &mut self.old;
        let id = old.cluster.id(member).await;
        let [own, taken] = [member, 0].map(|it| old.cluster.members[it].peer_url());
        for line in [
            format!("member update {id:x} --peer-urls={own}"),
            format!("member update {id:x} --peer-urls={taken}"),
            format!("member add twin --peer-urls={taken}"),
            "member remove 1".to_owned(),
        ] {
            old.ctl(0, &line);
        }
        old.replace(member, old.minor() >= 4).await;
    }

    fn send_every_v2_request(&mut self) {
        let address = self.old.address(self.random.usize(..3));
        v2::write_at_random(&address, self.random.u64(..), 12);
        v2::send(&address, "POST", "queue", "value=1");
        v2::send(&address, "DELETE", "b", "");
        v2::send(&address, "PUT", "brief?ttl=1", "value=1");
        eventually("the leader to expire a key", || {
            (v2::get(&address, "brief?quorum=true")["errorCode"] == 100).then_some(())
        });
    }

    /// Puts entries at the end of every log, for the Go etcd to apply. Returns the last one's index.
    async fn restart_with_rare_entries(&mut self, snapshot_count: u64) -> u64 {
        let requests = self.rare_requests().await;
        let old = &mut self.old;
        loop {
            old.all().for_each(|member| drop(old.ctl(member, "get k")));
            old.kill_all();
            let mut wals =
                Vec::from_iter(old.cluster.members.iter().map(|it| GoWal::read(&it.data())));
            let are_equal = wals.iter().all(|wal| wal.last() == wals[0].last());
            if are_equal {
                for wal in &mut wals {
                    requests.iter().for_each(|request| wal.append(request.clone()));
                }
                old.snapshot_count = Some(snapshot_count);
            }
            old.start_go().await;
            if are_equal {
                return wals[0].last().1;
            }
        }
    }

    /// What the release applies, but proposes only after minutes, once in its life, or never.
    async fn rare_requests(&self) -> Vec<Vec<u8>> {
        let minor = self.old.minor();
        let version = format!("3.{minor}.0");
        let lease = second_word(&self.old.ctl(0, "lease grant 5000"));
        let checkpoint = [number(1, u64::from_str_radix(&lease, 16).unwrap()), number(2, 4000)];
        let own = &self.old.cluster.members[0];
        let attributes = [field(1, &own.name), field(2, own.client_url())].concat();
        let member = [number(1, self.old.cluster.id(0).await), field(2, attributes)].concat();
        let v2_put = |path: &str, value: &str| {
            let method = "PUT".to_owned();
            V2Request { id: 1, method, path: path.to_owned(), value: value.into() }.encode_to_vec()
        };
        let requests = [
            (3..=5, v2_put("/0/version", &version)),
            (3..=5, field(2, v2_put("/1/wrapped", "1"))),
            (3..=7, field(3, field(1, "k"))),
            (4..=7, field(11, field(1, checkpoint.concat()))),
            (5..=7, field(1300, field(1, &version))),
            (5..=7, field(1301, member)),
            (5..=7, field(1302, number(1, 0))),
            (6..=7, field(9900, field(1, &version))),
        ];
        let known = requests.into_iter().filter(|(minors, _)| minors.contains(&minor));
        known.map(|(_, request)| [request, number(1, 1)].concat()).collect()
    }
}

fn field(tag: u32, value: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = Vec::new();
    bytes::encode(tag, &value.as_ref().to_vec(), &mut encoded);
    encoded
}

fn number(tag: u32, value: u64) -> Vec<u8> {
    let mut encoded = Vec::new();
    uint64::encode(tag, &value, &mut encoded);
    encoded
}

/// The ID in the output of `lease grant` and of `member add`.
fn second_word(output: &str) -> String {
    output.split_whitespace().nth(1).unwrap().to_owned()
}
