//! Three members of the Go etcd get a random past. Then it starts on one copy of their directories,
//! and this program on another.

pub(super) mod go_wal;
mod kinds;
mod life;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use etcd::proto::etcdserverpb::{AlarmRequest, AlarmType};
use fastrand::Rng;
use parking_lot::Mutex;
use serde_json::Value;

use self::kinds::Kinds;
use self::life::Life;
use super::exchange::{WAITING, wait_log};
use super::go_etcd::{minor, releases, serves_v2};
use super::past::OldCluster;
use super::{assert_says, run, v2};
use crate::support::cluster::requests::{prefix, range, rpc};
use crate::support::http::post;
use crate::support::reference;
use crate::support::wait::comes_true;

/// How many pasts run at a time.
const PARALLEL: u64 = 4;

/// One release of each minor version that is at hand, by that version.
fn by_minor() -> BTreeMap<u32, PathBuf> {
    let all = [reference::oldest(), reference::newest()].into_iter().chain(releases());
    all.map(|release| (minor(&release), release)).collect()
}

/// What each member serves in version 3, and in version 2.
async fn facts(old: &mut OldCluster) -> (Vec<String>, Vec<BTreeMap<String, Value>>) {
    let is_guarded = old.ctl(0, "get k").contains("user name");
    if is_guarded {
        assert_says(&old.ctl(0, "auth disable --user=root:pw"), "Disabled");
    }
    old.wait_ready().await;
    let has_v2 = serves_v2(&old.release);
    let mut facts = Vec::new();
    for member in old.all() {
        let keys = range(&old.cluster.client(member), prefix("k")).await;
        let header = keys.header.unwrap();
        let mut lines = vec![format!("{is_guarded} {:x} {:?}", header.cluster_id, keys.kvs)];
        for line in
            "member list;lease list;alarm list;get k --rev=2;user list;user get a;user get b;\
            role list;role get a;role get b"
                .split(';')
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
    let nodes = |member| if has_v2 { v2::nodes(&old.address(member)) } else { BTreeMap::new() };
    (facts, old.all().map(nodes).collect())
}

/// Returns the past's last release, what its first member has, and whether a member was refused at
/// first.
#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn compare(seed: u64) -> (u32, Kinds, bool) {
    let mut random = Rng::with_seed(seed);
    let releases = by_minor();
    let last = *releases.keys().nth(usize::try_from(seed).unwrap() % releases.len()).unwrap();
    // A release starts only on the data of the one before it.
    let earlier = (0..last).rev().take_while(|minor| releases.contains_key(minor)).count();
    let first = last - random.u32(..=u32::try_from(earlier).unwrap());
    let path = Vec::from_iter(releases.range(first..=last).map(|(_, release)| release.clone()));
    // A past that ends with etcd 3.6 or later has no v2 keys, on which that would not start.
    let has_v2 = last <= 5;
    let mut life = Life::begin(&path[0], has_v2, &mut random).await;
    life.go_on(&path[1..]).await;
    life.end(!seed.is_multiple_of(7)).await;
    let mut old = life.old;
    old.cluster.kill(random.usize(1..3));
    old.cluster.leader().await;
    if has_v2 {
        v2::write_at_random(&old.address(0), seed, 10);
    }
    old.ctl(0, "put k late");
    if seed % 3 != 1 {
        let action = AlarmAction::Activate.into();
        let alarm = AlarmRequest { action, member_id: 1, alarm: AlarmType::Nospace.into() };
        let client = old.cluster.client(0);
        comes_true("an alarm", async || rpc(client.maintenance().alarm(alarm)).await.ok()).await;
        old.ctl(0, "put k refused");
        old.ctl(0, "defrag");
    }
    if random.bool() {
        old.ctl(0, "auth enable");
    }
    old.kill_all();
    let found = kinds::found(&old.cluster.members[0].data());
    (last, found, compare_copies(old, &mut random).await)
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

#[test]
#[ignore = "needs real etcd"]
fn after_any_past_both_programs_serve_the_same() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("ORACLE_FIRST", 1);
    // The seeds take the releases in turn, so fewer seeds than this cannot produce every kind.
    let releases = u64::try_from(by_minor().len()).unwrap();
    let count = number("ORACLE_SEEDS", releases);
    let seeds = Mutex::new(first..first + count);
    let next = || seeds.lock().next();
    let work = || {
        Vec::from_iter(std::iter::from_fn(next).map(|seed| {
            let repeat = format!("ORACLE_FIRST={seed} ORACLE_SEEDS=1");
            thread::Builder::new().name(repeat).spawn(move || compare(seed)).unwrap().join().ok()
        }))
    };
    let pasts = thread::scope(|scope| {
        let workers = Vec::from_iter((0..PARALLEL).map(|_| scope.spawn(work)));
        Vec::from_iter(workers.into_iter().flat_map(|worker| worker.join().unwrap()))
    });
    let pasts: Option<Vec<_>> = pasts.into_iter().collect();
    let pasts = pasts.expect("a past has failed; its thread has the variables that repeat it");
    for minor in by_minor().into_keys().filter(|_| count >= releases) {
        // An alarm of any release counts, so that some pasts can end without one.
        let found = pasts.iter().flat_map(|(last, kinds, _)| {
            kinds.iter().filter(move |kind| *last == minor || *kind == "database: alarm").cloned()
        });
        let missing = &kinds::defined(minor) - &found.collect();
        assert!(missing.is_empty(), "no past of etcd 3.{minor} has {missing:?}");
    }
    let refused = pasts.iter().filter(|(.., is_refused)| *is_refused).count();
    eprintln!("refused until the advice was followed: {refused} of {count}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_member_whose_database_lists_the_others_as_removed_waits_for_them() {
    let mut old = OldCluster::start(&reference::oldest(), 3, &[]).await;
    old.replace(1, false).await;
    old.replace(2, false).await;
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
    let mut life = Life::begin(&reference::oldest(), true, &mut random).await;
    life.write();
    let mut old = life.old;
    // The URL stays, so it makes no difference whether the next leader commits this.
    let url = old.cluster.members[0].peer_url();
    let change = format!(r#"{{"ID":"{}","peerURLs":["{url}"]}}"#, old.cluster.id(0).await);
    let leader = old.isolate_leader().await;
    let address = old.address(leader);
    let timeout = [("Grpc-Timeout", "2S")];
    assert_ne!(post(&address, "/v3beta/cluster/member/update", &timeout, &change).status, 200);
    assert!(compare_copies(old, &mut random).await, "nothing was refused");
}
