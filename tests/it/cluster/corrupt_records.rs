//! Members that apply the same entries to different records, as after a restore from the wrong snapshot.

use etcd::client::Client;
use etcd::proto::etcdserverpb::CompactionRequest;
use tonic::Code;

use super::corruption::{EVERYTHING, KEPT, alarmed, alarms, corrupt, does_not_start};
use crate::support::cluster::requests::{delete, put, rpc, try_get};
use crate::support::cluster::{Cluster, Plan};
use crate::support::server::Kind;
use crate::support::wait::comes_true;

/// The member that is restored from another snapshot.
const THIRD: usize = 2;
const INITIAL: &str = "--feature-gates=InitialCorruptCheck=true";

async fn compact(client: &Client, revision: i64) {
    rpc(client.kv().compact(CompactionRequest { revision, physical: false })).await.unwrap();
}

/// A snapshot after one entry for each of `steps`: `KEY=VALUE` puts, `-KEY` deletes, a number compacts.
async fn snapshot(steps: &[&str]) -> Vec<u8> {
    let source = Cluster::start(Plan::of(1)).await;
    let client = source.client(0);
    for step in steps {
        if let Some((key, value)) = step.split_once('=') {
            put(&client, key, value).await;
        } else if let Some(key) = step.strip_prefix('-') {
            delete(&client, key).await;
        } else {
            compact(&client, step.parse().unwrap()).await;
        }
    }
    let file = source.members[0].home().join("s.db");
    source.etcdctl(0, &["snapshot", "save", file.to_str().unwrap()]);
    std::fs::read(file).unwrap()
}

/// Three restored members, of which the first two run.
async fn restored(plan: Plan, right: &[&str], wrong: &[&str]) -> Cluster {
    let (right, wrong) = tokio::join!(snapshot(right), snapshot(wrong));
    let mut cluster = Cluster::found(plan);
    for (member, snapshot) in cluster.members.iter().zip([&right, &right, &wrong]) {
        std::fs::write(member.home().join("s.db"), snapshot).unwrap();
        let mut restore = Kind::Ours.command("etcdutl");
        restore.current_dir(member.home()).args(["snapshot", "restore", "s.db"]).args([
            "--data-dir=data",
            "--initial-cluster-token=test-cluster",
            &format!("--name={}", member.name),
            &format!("--initial-cluster={}", cluster.entries(0..3)),
            &format!("--initial-advertise-peer-urls={}", member.peer_url()),
        ]);
        let output = restore.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        // As releases before 0.8.0 restore. With an origin, members at different revisions never meet.
        std::fs::remove_file(member.data().join("member/history")).unwrap();
    }
    cluster.launch(0);
    cluster.restart(1).await;
    cluster.wait_ready(0).await;
    cluster
}

/// Starts the third member and waits for a `CORRUPT` alarm that names it.
async fn third_is_named(cluster: &mut Cluster) {
    let url = cluster.members[THIRD].peer_url();
    let id = cluster.list(0).await.iter().find(|member| member.peer_ur_ls[0] == url).unwrap().id;
    cluster.launch(THIRD);
    alarmed(&cluster.client(0), &[corrupt(id)]).await;
}

/// Waits until a member has logged that the records of `members` members are equal at `revision`.
async fn records_compared(cluster: &Cluster, revision: i64, members: usize) {
    let what = format!("all keys at revision {revision}\"");
    let count = format!("\"compared\":{members}");
    let words = ["finished compaction hash check; no difference", &what, &count];
    comes_true("records to be compared", async || {
        let mut lines = cluster.members.iter().flat_map(|member| member.output());
        lines.any(|line| words.iter().all(|word| line.contains(word))).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_compact_hash_check_names_a_member_restored_with_other_values() {
    let plan = Plan::production().flags(&KEPT);
    let mut cluster = restored(plan, &["a=1", "b=1"], &["a=1", "b=2"]).await;
    third_is_named(&mut cluster).await;
    let refused = comes_true("the third to refuse reads", async || {
        let status = try_get(&cluster.client(THIRD), "b").await.unwrap_err();
        (status.code() == Code::DataLoss).then_some(status)
    })
    .await;
    assert_eq!(refused.message(), "etcdserver: corrupt cluster");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_compact_hash_check_reaches_a_member_that_missed_the_compaction() {
    let mut cluster = restored(Plan::of(3).flags(&KEPT), &["a=1"], &["a=2"]).await;
    compact(&cluster.client(0), 2).await;
    records_compared(&cluster, 2, 2).await;
    third_is_named(&mut cluster).await;
}

/// The differing value is in no hash of the latest revision, but is still served at the compacted
/// one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_and_periodic_checks_find_a_value_that_was_overwritten_after_the_compaction() {
    let right = ["a=1", "b=1", "3", "a=3"];
    let wrong = ["a=2", "b=1", "3", "a=3"];
    let mut cluster = restored(Plan::of(3), &right, &wrong).await;
    let said = ["found data inconsistency with peers: of all keys at revision 3"];
    does_not_start(&mut cluster, THIRD, INITIAL, &said);
    drop(cluster);
    third_is_named(&mut restored(Plan::of(3).flags(&EVERYTHING), &right, &wrong).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_periodic_check_names_a_member_that_lacks_the_newest_records() {
    let plan = Plan::of(3).flags(&EVERYTHING);
    third_is_named(&mut restored(plan, &["a=1", "b=1"], &["a=1", "-b"]).await).await;
}

/// With `ETCD_EARLIER_DIR`, the last member runs the programs there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_records_raise_no_alarm_however_far_a_compaction_has_got() {
    let mut cluster = Cluster::found(Plan::of(3).steady().flags(&KEPT).flags(&EVERYTHING));
    if let Ok(earlier) = std::env::var("ETCD_EARLIER_DIR") {
        let run = "shift && exec \"$0/etcd\" \"$@\"";
        cluster.members[THIRD].by = ["sh", "-c", run, &earlier].map(str::to_owned).into();
    }
    cluster.launch(0);
    // This member keeps compacted records long after the others have deleted them.
    cluster.launch_with(1, &["--compaction-batch-limit=1", "--compaction-sleep-interval=1s"]);
    cluster.wait_ready(0).await;
    // Last, so that this build leads and makes the comparison.
    cluster.restart(THIRD).await;
    let client = cluster.client(0);
    for _ in 0..3 {
        let mut revision = 0;
        for number in 0..15 {
            revision = put(&client, &format!("k{}", number % 7), &number.to_string()).await;
            delete(&client, &format!("k{}", number % 5)).await;
        }
        compact(&client, revision).await;
        put(&client, "k1", "newer").await;
        records_compared(&cluster, revision, 3).await;
    }
    assert_eq!(alarms(&client, 0, 0).await, []);
}
