//! Members whose files are damaged: they turn unhealthy, give up the lead, and are repaired.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd::proto::etcdserverpb::{CompactionRequest, DefragmentRequest, StatusRequest};

use super::{MEMBER_FILE, NO_RECONFIG_CHECK, has_not_logged, logs, write};
use crate::durability::damage::{flip, flip_all};
use crate::support::cluster::requests::{
    get, local, move_leader, prefix, put, range, rpc, rpc_briefly, try_get,
};
use crate::support::cluster::{Cluster, Plan};
use crate::support::server::Kind;
use crate::support::wait::{comes_true, eventually};
use crate::support::{http, session};

const REJOIN: &str = "--rejoin-on-damage";
const SCRUB: &str = "--scrub-interval=200ms";
const FOUND: &str = "found damage in the store";
const KEPT: &str = "etcd_rs_damaged_stores_set_aside";
const TABLES: &str = "keyspaces/1/tables/";
/// A part of the path of each kind of file.
const KINDS: [&str; 8] = [
    "member/format",
    ".wal",
    "wal/STORE",
    "state/CURRENT",
    ".jnl",
    TABLES,
    "keyspaces/1/current",
    "member/history",
];
const KEYS: u64 = 60;

/// It compresses poorly, so that tables have several blocks.
fn value(number: u64) -> String {
    let mut rng = fastrand::Rng::with_seed(number);
    (0..2000).map(|_| rng.digit(16)).collect()
}

fn key(number: u64) -> String {
    format!("key/{number:06}")
}

/// Writes the keys, and restarts `member`, which then has them in a table and not in memory.
async fn write_and_flush(cluster: &mut Cluster, member: usize) {
    let client = cluster.client(cluster.leader().await);
    for number in 0..KEYS {
        put(&client, &key(number), &value(number)).await;
    }
    cluster.same_everywhere().await;
    cluster.stop(member);
    cluster.restart(member).await;
}

fn probe(cluster: &Cluster, member: usize, path: &str) -> (u16, String) {
    let response = http::request(&cluster.members[member].http_address(), "GET", path);
    (response.status, response.body)
}

fn is_unhealthy(cluster: &Cluster, member: usize) -> bool {
    probe(cluster, member, "/health").1.contains("STORE DAMAGED")
}

/// Restarts the member whenever it fails, as a service manager does, until it votes under a new ID
/// and the others know that.
async fn is_replaced(cluster: &mut Cluster, member: usize, old: u64) {
    let client = cluster.client(member);
    comes_true("the member to be replaced", async || {
        if cluster.members[member].has_ended() {
            let status = cluster.members[member].wait_end();
            assert_eq!(status.code(), Some(1), "{}", cluster.members[member].output().join("\n"));
            cluster.launch(member);
        }
        let status = rpc_briefly(client.maintenance().status(StatusRequest {})).await.ok()?;
        (!status.is_learner && status.header?.member_id != old).then_some(())
    })
    .await;
    cluster.wait_ready(member).await;
    comes_true("three voters", async || {
        let listed = cluster.list(member).await;
        (listed.len() == 3 && listed.iter().all(|it| !it.is_learner && it.id != old)).then_some(())
    })
    .await;
}

async fn repairs(cases: impl Iterator<Item = (&'static str, usize)>) {
    let plan = Plan::production().flags(&[REJOIN, SCRUB, MEMBER_FILE, NO_RECONFIG_CHECK]);
    let mut cluster = Cluster::start(plan).await;
    write_and_flush(&mut cluster, 0).await;
    let is_over = Arc::new(AtomicBool::new(false));
    let stops = Arc::clone(&is_over);
    let mut client = cluster.retrying_client(0);
    #[expect(clippy::disallowed_methods, reason = "the test owns the task, and awaits it")]
    let writer = tokio::spawn(async move {
        let mut count = KEYS;
        while !stops.load(Ordering::Relaxed) {
            let request = session::put_request(&key(count), &value(count));
            match client.attempt(|it| async move { it.kv().put(request).await }).await {
                Ok(_) => count += 1,
                Err(_) => client.switch_to(client.member() + 1),
            }
        }
        count
    });
    let mut kept = [0.0; 3];
    for (kind, member) in cases {
        eprintln!("damaging {kind} of m{member}");
        let old = cluster.id(member).await;
        // The journal of a member that has received a snapshot may still be empty.
        let revision = async || local(&cluster.client(member), prefix("x")).await.header;
        let before = revision().await.unwrap().revision;
        comes_true("writes", async || (revision().await?.revision > before + 5).then_some(()))
            .await;
        cluster.stop(member);
        flip_all(&cluster.members[member].data(), kind);
        cluster.launch(member);
        is_replaced(&mut cluster, member, old).await;
        kept[member] += 1.0;
        assert_eq!([0, 1, 2].map(|member| cluster.metric(member, KEPT).unwrap()), kept);
    }
    is_over.store(true, Ordering::Relaxed);
    let count = writer.await.unwrap();
    cluster.same_everywhere().await;
    for member in 0..3 {
        assert!(!is_unhealthy(&cluster, member));
        let client = cluster.client(member);
        for first in (0..count).step_by(1000) {
            let mut page = prefix("key/");
            page.key = key(first).into();
            page.limit = 1000;
            let kvs = range(&client, page).await.kvs;
            for (at, number) in (first..count.min(first + 1000)).enumerate() {
                assert_eq!(kvs[at].key, key(number), "m{member}");
                assert_eq!(kvs[at].value, value(number), "m{member}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_damaged_file_is_repaired_under_a_writer_without_an_operator() {
    repairs(KINDS.into_iter().zip((0..3).cycle())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: .ci/run lives"]
async fn many_repairs_of_each_kind_of_file_on_each_member_lose_nothing() {
    repairs(KINDS.into_iter().flat_map(|kind| [0, 1, 2].map(|member| (kind, member)))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_leader_is_unhealthy_and_gives_up_the_lead_until_the_damage_is_gone() {
    let mut cluster = Cluster::start(Plan::of(3).steady().flags(&[SCRUB])).await;
    write_and_flush(&mut cluster, 0).await;
    let id = cluster.id(0).await;
    comes_true("m0 to lead", async || {
        move_leader(&cluster.client(cluster.leader().await), id).await.ok()
    })
    .await;
    let flipped = flip_all(&cluster.members[0].data(), TABLES);
    eventually("bad health", || is_unhealthy(&cluster, 0).then_some(()));
    let (status, body) = probe(&cluster, 0, "/readyz");
    assert!(status == 503 && body.contains("[-]store_damage failed"), "{body}");
    eventually("the metric", || cluster.metric(0, "etcd_rs_store_damaged").filter(|it| *it == 1.0));
    comes_true("another leader", async || (cluster.leader().await != 0).then_some(())).await;
    logs(&cluster, 0, TABLES);
    let mut health = Kind::Ours.command("etcdctl");
    health.args(["endpoint", "health", "--endpoints", &cluster.members[0].client_url()]);
    let health = health.output().unwrap();
    let said = String::from_utf8_lossy(&health.stderr);
    assert!(!health.status.success() && said.contains("NOT_SERVING"), "{health:?}");
    flipped.iter().for_each(|(path, offset)| flip(path, *offset, 0));
    eventually("good health", || (probe(&cluster, 0, "/health").0 == 200).then_some(()));
    assert!(!cluster.members[0].data().join("member/damaged").exists());
    assert_eq!(cluster.id(0).await, id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_member_keeps_voting_while_the_quorum_needs_it() {
    let plan = Plan::of(3).flags(&[REJOIN, SCRUB, NO_RECONFIG_CHECK]);
    let mut cluster = Cluster::start(plan).await;
    write_and_flush(&mut cluster, 0).await;
    let old = cluster.id(0).await;
    cluster.stop(2);
    flip_all(&cluster.members[0].data(), TABLES);
    logs(&cluster, 0, "the damaged store cannot be replaced yet");
    write(&cluster, 1, "with two").await;
    assert!(!cluster.members[0].has_ended());
    cluster.launch(2);
    is_replaced(&mut cluster, 0, old).await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_member_is_unhealthy_after_a_failed_read_and_sets_nothing_aside() {
    let flags = ["--auto-rejoin", "--scrub-interval=0", MEMBER_FILE];
    let mut cluster = Cluster::start(Plan::of(1).flags(&flags)).await;
    write_and_flush(&mut cluster, 0).await;
    cluster.stop(0);
    let data = cluster.members[0].data();
    flip_all(&data, TABLES);
    cluster.restart(0).await;
    assert_eq!(probe(&cluster, 0, "/health").0, 200);
    let mut failed = 0;
    for number in 0..KEYS {
        match try_get(&cluster.client(0), &key(number)).await {
            Ok(found) => assert_eq!(found, Some(value(number))),
            Err(_) => failed += 1,
        }
    }
    assert!((1..KEYS).contains(&failed) && is_unhealthy(&cluster, 0), "{failed} reads failed");
    cluster.stop(0);
    cluster.restart(0).await;
    assert!(is_unhealthy(&cluster, 0));
    cluster.stop(0);
    flip_all(&data, "member/format");
    super::exits_with(&mut cluster, 0, &[], "member/format is damaged");
    assert!(!data.join("set-aside").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrubs_beside_compactions_defragmentations_and_a_snapshot_find_nothing() {
    let flags = ["--scrub-interval=20ms", "--snapshot-count=20", "--snapshot-catchup-entries=5"];
    let plan = Plan::of(3).steady().flags(&flags).variable("STORAGE_SCALE", "256");
    let mut cluster = Cluster::start(plan).await;
    let leader = cluster.leader().await;
    let absent = cluster.follower().await;
    let client = cluster.client(leader);
    cluster.stop(absent);
    for round in 0..6 {
        let mut revision = 0;
        for number in 0..KEYS {
            revision = put(&client, &key(number), &value(number + round).repeat(4)).await;
        }
        rpc(client.kv().compact(CompactionRequest { revision, physical: true })).await.unwrap();
        rpc(client.maintenance().defragment(DefragmentRequest {})).await.unwrap();
        if round == 2 {
            cluster.restart(absent).await;
        }
    }
    cluster.same_everywhere().await;
    for member in 0..3 {
        let scrubs = || cluster.metric(member, "etcd_rs_scrubs_total");
        let before = scrubs().unwrap();
        eventually("a whole scrub", || scrubs().filter(|count| *count > before + 1.0));
        has_not_logged(&cluster, member, FOUND);
        has_not_logged(&cluster, member, "failed to check the whole store");
        assert_eq!(get(&cluster.client(member), &key(0)).await, Some(value(5).repeat(4)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_history_file_is_named_at_every_start() {
    let mut cluster = Cluster::start(Plan::production()).await;
    write(&cluster, 0, "key").await;
    cluster.same_everywhere().await;
    cluster.stop(2);
    flip_all(&cluster.members[2].data(), "member/history");
    for _ in 0..2 {
        cluster.launch(2);
        assert_eq!(cluster.members[2].wait_end().code(), Some(1));
        let said = cluster.members[2].output();
        let fatal =
            said.iter().rfind(|line| line.contains("the other members no longer recognise"));
        assert!(fatal.is_some_and(|line| line.contains("member/history")), "{said:#?}");
    }
}
