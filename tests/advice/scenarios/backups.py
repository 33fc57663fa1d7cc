"""Backups that are missing, old or failing."""

from cluster import HostCluster
from hosts import require
from scenario import scenario

DIRECTORY = "/var/backups/etcd-daily"


@scenario("enable-backups", where=lambda setup: setup.is_packaged)
def old_backup(cluster: HostCluster) -> None:
    """the timer has been off for days"""
    db2 = cluster.hosts[1]
    db2.run("systemctl stop etcd-backup.timer etcd-backup-first.timer && systemctl start etcd-backup")
    db2.run(f"touch --date='3 days ago' {DIRECTORY}/*")
    cluster.resolve(db2, "backup", "enable-backups")
    db2.run("systemctl is-active etcd-backup.timer")


@scenario("make-backup", "read-backup-log", where=lambda setup: setup.is_packaged)
def failed_backup(cluster: HostCluster) -> None:
    """the timer's last run has failed"""
    db1 = cluster.hosts[0]
    db1.run("systemctl start etcd-backup")
    db1.write("/etc/etcd/backup.conf", "BACKUP_KEEP=several\n")
    db1.run("! systemctl start etcd-backup && rm /etc/etcd/backup.conf")
    log = cluster.follow(db1, cluster.advised(db1, "backup", "read-backup-log"))
    require("BACKUP_KEEP" in log, f"the log lacks the cause: {log}")
    cluster.resolve(db1, "backup", "make-backup")


@scenario("start-archive", where=lambda setup: setup.is_packaged)
def stopped_archive(cluster: HostCluster) -> None:
    """the archive's service is enabled, and does not run"""
    db2 = cluster.hosts[1]
    db2.run("systemctl enable etcd-archive")
    cluster.resolve(db2, "backup", "start-archive")
    db2.run("systemctl disable --now etcd-archive && rm -r /var/lib/etcd-archive/*")


@scenario("save-backup", takes_go_etcd=True)
def no_snapshot(cluster: HostCluster) -> None:
    """the directory that doctor is given has no snapshot"""
    cluster.doctor_flags = "--backup-dir '/root/our backups'"
    cluster.resolve(cluster.hosts[0], "backup", "save-backup")


@scenario("run-archive")
def no_archive(cluster: HostCluster) -> None:
    """the archive that doctor is given is empty"""
    db1 = cluster.hosts[0]
    cluster.doctor_flags = "--archive /root/archive"
    with cluster.following(db1, cluster.advised(db1, "backup", "run-archive")):
        cluster.wait_until_gone(db1, "backup")


@scenario("forget-backup", where=lambda setup: not setup.is_packaged)
def orphaned_record(cluster: HostCluster) -> None:
    """the last recorded backup is on a machine that is down"""
    db1, _, db3 = cluster.hosts
    db3.run("etcdctl snapshot backup /root/backups")
    cluster.setup.stop(db3)
    cluster.resolve(db1, "backup", "forget-backup")
    cluster.setup.start(db3)
