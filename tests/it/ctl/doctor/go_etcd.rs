//! Clusters of the Go etcd, whose members do not compare themselves.

use super::{Operator, assert_has, assert_lacks, finding};
use crate::moving_in::exchange::{go_cluster, launch_go};
use crate::moving_in::go_etcd::releases;
use crate::support::cluster::{Cluster, Plan};
use crate::support::reference;
use crate::support::wait::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn each_release_gets_the_truth_or_is_listed_as_not_checked() {
    for release in releases() {
        let cluster =
            go_cluster(&release, Plan::of(3).flags(&["--quota-backend-bytes=500000"])).await;
        let operator = Operator::of(&cluster, 0);
        let shows_alarms = !cluster.status(0).await.version.starts_with("3.3.");
        // Some releases refuse to hash the revision at which they have compacted.
        operator.succeed("etcdctl put key value");
        let revision = cluster.status(0).await.header.unwrap().revision;
        operator.succeed(&format!("etcdctl compaction {revision}"));
        let status = if shows_alarms { "ok" } else { "unknown" };
        let report = operator.until("no finding", |report| {
            report["status"] == status && report["checked"].to_string().contains("hashes")
        });
        assert_eq!(report["members_may_fail"], 1);
        assert_has(&report["checked"], "quota");

        eventually("the alarm", || {
            let ended = operator.run("head -c 600000 /dev/urandom | etcdctl put key");
            ended.stderr.contains("space exceeded").then_some(())
        });
        if shows_alarms {
            operator.finds("alarm", "NOSPACE");
        } else {
            let report = operator.report();
            assert_ne!(report["status"], "ok");
            for subject in ["alarms", "links"] {
                assert_lacks(&report["checked"], subject);
                assert_has(&report["not_checked"], subject);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn members_at_different_revisions_with_a_compaction_between_them() {
    let release = reference::folder();
    let source = go_cluster(&release, Plan::of(1)).await;
    let mut operator = Operator::of(&source, 0);
    for (puts, file) in [(21, "old.db"), (10, "new.db")] {
        operator.succeed(&format!("for n in $(seq {puts}); do etcdctl put key $n; done"));
        operator.succeed(&format!("etcdctl snapshot save {file}"));
    }
    let mut cluster = Cluster::found(Plan::of(3));
    for (member, file) in ["new.db", "new.db", "old.db"].into_iter().enumerate() {
        operator.succeed(&format!(
            "{}/etcdutl snapshot restore {file} --name=m{member} --data-dir={} --initial-cluster={} \
             --initial-advertise-peer-urls={}",
            release.display(),
            cluster.members[member].data().display(),
            cluster.entries(0..3),
            cluster.members[member].peer_url()
        ));
        launch_go(&mut cluster, member, &release);
    }
    cluster.leader().await;
    operator.set("ETCDCTL_ENDPOINTS", &cluster.members[0].client_url());
    operator.succeed("etcdctl compaction 28");
    let report = operator.until("the difference", |report| {
        assert_ne!(report["status"], "ok");
        finding(report, "data-differs", "Remove m2").is_some()
    });
    assert_eq!((&report["status"], &report["members_may_fail"]), (&"critical".into(), &0.into()));
    assert_has(&report["findings"], "m2 is at revision 22");
    assert_lacks(&report["checked"], "hashes");
    operator.follow(&finding(&report, "data-differs", "").unwrap(), "snapshot save");
    assert_has(&operator.succeed("etcdutl snapshot status -w json member-*.db"), "\"revision\":22");
}
