//! Three members of the Go etcd get a random past. Then it starts on one copy of their directories,
//! and this program on another.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use fastrand::Rng;
use serde_json::Value;

use super::exchange::{WAITING, wait_log};
use super::past::OldCluster;
use super::{assert_says, run, v2};
use crate::support::cluster::requests::{prefix, range};
use crate::support::http::post;
use crate::support::random::RngExt;
use crate::support::reference;

fn write(old: &OldCluster, random: &mut Rng) {
    let member = random.usize(..3);
    v2::write_at_random(&old.address(member), random.u64(..), 12);
    let lease = old.ctl(member, "lease grant 5000").split(' ').nth(1).unwrap().to_owned();
    for _ in 0..12 {
        let [name, other] = [(); 2].map(|()| random.char('a'..='b'));
        let access = random.pick(&["read", "write"]);
        let lines = [
            (3, format!("put k{name} {other}")),
            (2, format!("put k{name}{other} 1 --lease={lease}")),
            (1, format!("del k{name}")),
            (1, format!("lease revoke {lease}")),
            (1, format!("user add {name}:pw")),
            (1, format!("user delete {name}")),
            (2, format!("user grant-role {name} {other}")),
            (3, format!("role add {name}")),
            (1, format!("role delete {name}")),
            (2, format!("role grant-permission {name} {access} c d")),
            (2, format!("role grant-permission {name} {access} c")),
        ];
        old.ctl(member, &random.weighted(&lines));
    }
    // Until a later key is on its disk, a member of etcd 3.3 applies changes of users again at each
    // start, and then differs from the others.
    old.ctl(member, "put k last");
    for member in old.all() {
        old.ctl(member, "get k");
        old.ctl(member, "defrag");
    }
}

async fn live(random: &mut Rng) -> OldCluster {
    let snapshots = format!("--snapshot-count={}", random.pick(&[20, 100_000]));
    let mut old = OldCluster::start(&reference::oldest(), 3, &["--enable-v2", &snapshots]).await;
    // A release starts only on the data of the one before it.
    let mut later =
        reference::others().into_iter().take(1).flat_map(|it| [it, reference::patched()]);
    for _ in 0..4 {
        write(&old, random);
        let member = random.usize(..3);
        let event = random.pick(&["replace", "replace", "restore", "force", "upgrade", "kill"]);
        eprintln!("{event} {member}");
        match event {
            "replace" => old.replace(member).await,
            "restore" => old.restore().await,
            "force" => {
                // After a kill, the Go etcd may cut a write from its log that its database has, and the
                // new members then differ from this one.
                old.cluster.stop(member);
                old.force(member).await;
            }
            "upgrade" => {
                old.all().for_each(|member| old.cluster.stop(member));
                old.release = later.next().unwrap_or(old.release);
                old.start_go().await;
                old.wait_for_version();
            }
            _ => {
                old.kill_all();
                old.start_go().await;
            }
        }
    }
    write(&old, random);
    old
}

/// What each member serves in version 3, and in version 2.
async fn facts(old: &mut OldCluster) -> (Vec<String>, Vec<BTreeMap<String, Value>>) {
    let is_guarded = old.ctl(0, "get k").contains("user name");
    if is_guarded {
        assert_says(&old.ctl(0, "auth disable --user=root:pw"), "Disabled");
    }
    old.wait_ready().await;
    let mut facts = Vec::new();
    for member in old.all() {
        let keys = range(&old.cluster.client(member), prefix("k")).await;
        let header = keys.header.unwrap();
        let mut lines = vec![format!("{is_guarded} {:x} {:?}", header.cluster_id, keys.kvs)];
        for line in
            ["member list", "lease list", "user get a", "user get b", "role get a", "role get b"]
        {
            // The TTLs of version 2 are leases here.
            let is_fact = |it: &&str| {
                !["{", "found ", "7632746c", "hint"].iter().any(|noise| it.starts_with(noise))
            };
            lines.extend(
                old.ctl(member, line).lines().filter(is_fact).map(|it| format!("{line}: {it}")),
            );
        }
        lines.sort();
        facts.push(lines.join("\n"));
    }
    (facts, old.all().map(|member| v2::nodes(&old.address(member))).collect())
}

/// Returns whether a member was refused at first.
async fn compare(seed: u64) -> bool {
    eprintln!("to repeat this: ORACLE_FIRST={seed} ORACLE_SEEDS=1");
    let mut random = Rng::with_seed(seed);
    let mut old = live(&mut random).await;
    old.cluster.kill(random.usize(1..3));
    old.cluster.leader().await;
    v2::write_at_random(&old.address(0), seed, 10);
    old.ctl(0, "put k late");
    if random.bool() {
        for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
            old.ctl(0, line);
        }
    }
    compare_copies(old, &mut random).await
}

async fn compare_copies(mut old: OldCluster, random: &mut Rng) -> bool {
    old.kill_all();
    for member in &old.cluster.members {
        assert!(
            run(Command::new("/bin/cp").current_dir(member.home()).args(["-a", "data", "copy"])).0
        );
    }
    old.all().for_each(|member| old.launch_go(member));
    let (expected, expected_v2) = facts(&mut old).await;
    assert!(expected.iter().all(|it| *it == expected[0]), "the Go members differ: {expected:#?}");
    old.kill_all();
    for member in &old.cluster.members {
        fs::remove_dir_all(member.data()).unwrap();
        fs::rename(member.home().join("copy"), member.data()).unwrap();
    }

    let refusal = old.all().map(|member| old.preflight(member)).find(|it| it.code != Some(0));
    if let Some(refusal) = &refusal {
        refusal.refuses("start the Go etcd on this directory once more");
        old.all().for_each(|member| old.launch_go(member));
        old.all().for_each(|member| drop(old.ctl(member, "put other 1 --user=root:pw")));
        old.all().for_each(|member| old.cluster.stop(member));
    }
    let mut order = [0, 1, 2];
    random.shuffle(&mut order);
    order[..2].iter().for_each(|member| old.cluster.launch(*member));
    wait_log(&mut old.cluster.members[order[0]], &["ready to serve client requests"]);
    old.cluster.launch(order[2]);
    let (got, got_v2) = facts(&mut old).await;
    assert_eq!(got, expected);
    let status = old.ctl(0, "auth status");
    assert_says(&status, "AuthRevision");
    old.all().for_each(|member| assert_eq!(old.ctl(member, "auth status"), status));
    // An upgrade to 3.5 can give the Go etcd's members different indexes.
    assert!(
        expected_v2.iter().any(|it| got_v2.iter().all(|got| got == it)),
        "{got_v2:?}\n{expected_v2:?}"
    );
    refusal.is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn after_any_past_both_programs_serve_the_same() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("ORACLE_FIRST", 1);
    let count = number("ORACLE_SEEDS", 3);
    let mut refused = 0;
    for seed in first..first + count {
        refused += u64::from(compare(seed).await);
    }
    eprintln!("refused until the advice was followed: {refused} of {count}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_whose_database_lists_the_others_as_removed_waits_for_them() {
    let mut old = OldCluster::start(&reference::oldest(), 3, &[]).await;
    old.replace(1).await;
    old.replace(2).await;
    old.restore().await;
    old.cluster.kill(0);
    old.preflight(0).passes(&["members: 3"]);
    old.cluster.launch(0);
    wait_log(&mut old.cluster.members[0], &[WAITING]);
    old.ctl(1, "put k 1");
    for member in [1, 2] {
        old.cluster.kill(member);
        old.cluster.restart(member).await;
    }
    assert_eq!(old.ctl(0, "get k"), "k\n1\n");
    assert_eq!(old.cluster.list(0).await.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_cluster_that_died_in_a_change_of_members_converts_by_the_advice() {
    let mut random = Rng::with_seed(1);
    let mut old = OldCluster::start(&reference::oldest(), 3, &[]).await;
    write(&old, &mut random);
    // The URL stays, so it makes no difference whether the next leader commits this.
    let url = old.cluster.members[0].peer_url();
    let change = format!(r#"{{"ID":"{}","peerURLs":["{url}"]}}"#, old.cluster.id(0).await);
    let leader = old.isolate_leader().await;
    let address = old.address(leader);
    let timeout = [("Grpc-Timeout", "2S")];
    assert_ne!(post(&address, "/v3beta/cluster/member/update", &timeout, &change).status, 200);
    assert!(compare_copies(old, &mut random).await, "nothing was refused");
}
