//! The daily backups: their space, their key, and what the cluster knows of them.

use super::{Operator, assert_has, finding};
use crate::support::allowed::own_disk;
use crate::support::backup_unit;
use crate::support::cluster::{Cluster, Plan};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};

const UNIT: &str = include_str!("../../../../systemd/etcd-backup.service");

impl Operator {
    /// Installs the backup's units. `settings` are in the file `backup.conf`.
    fn with_timer(self, settings: &str) -> Self {
        let dir = self.path("backups");
        let file = self.write(
            "backup.conf",
            &format!("BACKUP_KEEP=7\nBACKUP_DIR={}\n{settings}", dir.display()),
        );
        self.write(
            "etcd-backup.service",
            &format!("{UNIT}EnvironmentFile=\nEnvironmentFile={}\n", file.display()),
        );
        self.write("etcd-backup.timer", "[Timer]\n");
        self
    }
}

/// What `etcd-backup.service` runs.
fn service() -> String {
    let arguments = backup_unit::arguments("backups".as_ref()).join(" ");
    format!("set -a; . ./backup.conf; etcdctl {arguments}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_knows_the_backup_of_a_learner_also_when_that_is_lost() {
    let mut cluster = Cluster::start(Plan::of(1).steady()).await;
    let learner = cluster.add(0, true).await;
    cluster.restart(learner.node).await;
    let operator = Operator::beside(&cluster, 0).with_timer("");
    operator.finds("no-backup", "");
    let other = Operator::of(&cluster, learner.node).with_timer("");
    let saved = other.succeed(&service());
    let path = saved.strip_prefix("Snapshot saved at ").unwrap();
    assert_has(&operator.loses(&["backup", "no-backup"])["checked"], path);
    assert_eq!(cluster.status(0).await.header.unwrap().revision, 1);
    assert_eq!(cluster.list(0).await.len(), 2);

    cluster.kill(learner.node);
    operator.succeed(&format!("etcdctl member remove {:x}", learner.id));
    cluster.kill(0);
    cluster.restart(0).await;
    let lost = operator.finds("backup", path);
    assert_eq!(lost["severity"], "warning");
    operator.follow_to_systemd(&lost, "systemctl", "start etcd-backup");
    operator.succeed(&service());
    operator.loses(&["backup"]);
    operator.succeed("rm -r backups; etcdctl snapshot backup --forget");
    operator.finds("no-backup", "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turning_encryption_on_leaves_doctor_only_the_earlier_timeline_to_report() {
    let mut cluster = Cluster::start(Plan::of(1).steady()).await;
    let operator = Operator::beside(&cluster, 0).with_timer("BACKUP_BY_DEFAULT=true\n");
    assert_has(
        &operator.loses(&["backup", "no-backup"])["not_checked"],
        "the first backup is taken after the member has started",
    );
    let settings = format!("ETCDCTL_ARCHIVE={}\n", operator.path("archive").display());
    let file = operator.write("archive.conf", &settings);
    operator
        .write("etcd-archive.service", &format!("[Service]\nEnvironmentFile={}\n", file.display()));
    let _agent =
        Process::start(&mut operator.shell("set -a; . ./archive.conf; exec etcdctl archive run"));
    let report = operator.until("the archive", |report| {
        report["checked"].to_string().contains("/archive (the last")
    });
    assert!(finding(&report, "archive-plaintext", "").is_none());

    operator.succeed("etcdutl encryption keygen key");
    cluster.stop(0);
    cluster.launch_with(0, &[&format!("--encryption-key={}", operator.path("key").display())]);
    cluster.wait_ready(0).await;
    operator.succeed(&service());
    operator.follow(&operator.finds("archive-plaintext", "archive prune"), "etcdctl archive prune");
    operator.loses(&["archive-plaintext", "backup"]);
    operator.succeed("etcdctl archive verify --archive archive --encryption-key key");
}

#[test]
fn backups_keep_their_share_and_never_fill_the_disk() {
    let server = Server::start(&Kind::Ours);
    let operator = Operator::new(&server.url(), &[]).with_timer("BACKUP_MAX_DISK_PERCENT=25\n");
    if !own_disk() {
        return;
    }
    operator.succeed("mkdir backups; head -c 1000000 /dev/zero | etcdctl put large");
    // Of 20 MiB the backups may take 5, and a new one needs about 6 free.
    for (others, left) in [
        (1, "saved etcd-04.db etcd-05.db etcd-06.db"),
        (11, "saved etcd-05.db etcd-06.db"),
        (13, "etcd-01.db etcd-02.db etcd-03.db etcd-04.db etcd-05.db etcd-06.db"),
    ] {
        let script = format!(
            "mount -t tmpfs -o size=20m small backups
             for n in 1 2 3 4 5 6; do fallocate -l 1150k backups/etcd-2001010${{n}}T000000Z.db; done
             fallocate -l {others}m backups/others; echo killed >backups/etcd-20010107T000000Z.db.part
             ({}) >&2 && echo saved; ls backups | grep -e etcd-2001 -e part |
             sed 's/200101//; s/T000000Z//'",
            service()
        );
        operator.write("disk.sh", &script);
        let ended = operator.run("unshare -m sh -e disk.sh | xargs");
        assert_eq!(ended.stdout.trim(), left, "{ended:?}");
    }
}

#[test]
fn backups_in_the_data_directory_do_not_keep_a_restore_out() {
    let server = Server::start(&Kind::Ours);
    let operator = Operator::new(&server.url(), &[]);
    operator.succeed("etcdctl snapshot backup data/backups");
    operator.succeed("etcdutl snapshot restore data/backups/etcd-*.db --data-dir data");
    operator.succeed("etcdutl snapshot status data/backups/etcd-*.db");
}

#[test]
fn files_with_other_names_or_future_dates_are_neither_counted_nor_removed() {
    let server = Server::start(&Kind::Ours);
    let operator = Operator::new(&server.url(), &[]);
    let kept = "etcd-1.db etcd-before-upgrade.db etcd-29990101T000000Z.db etcd-20020101T000000Z.db";
    let oldest = "etcd-20010101T000000Z.db";
    operator.succeed(&format!("mkdir backups && cd backups && touch {kept} {oldest}"));
    operator.succeed("etcdctl snapshot backup backups --keep 2 --max-disk-percent 0");
    operator.succeed(&format!("cd backups && ls {kept} && test ! -e {oldest}"));
}
