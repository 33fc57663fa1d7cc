"""Settings that name other places for data, logs and backups."""

from pathlib import Path

from change import NEW, USED, Denial, change
from machine import ARCHIVE, BACKUP, DISK, ISSUER, Machine

READ_ONLY = "ProtectSystem=strict"


def move_data(host: Machine, directory: str) -> None:
    """A member without data gets an empty directory."""
    host.stop()
    host.run(f"mkdir -p {Path(directory).parent}")
    host.run(f"if [ -e {host.data} ]; then mv {host.data} {directory}; else mkdir -m 700 {directory}; fi")
    host.run(f"chown -R {host.user}: {directory}")
    host.data = directory


def make_directory(host: Machine, directory: str) -> None:
    host.run(f"mkdir -p {directory} && chown {host.user}: {directory} && chmod 700 {directory}")


def restore_as_root(host: Machine, directory: str) -> None:
    peer = "https://localhost:2380"
    host.run("etcdctl snapshot save saved.db")
    host.stop()
    cluster = f"--initial-cluster default={peer} --initial-advertise-peer-urls {peer}"
    host.run(f"rm -r {host.data} && etcdutl snapshot restore saved.db --data-dir {directory} {cluster}")
    host.edit(f"DATA_DIR={directory}")


@change("data")
def data_renamed(host: Machine) -> None:
    """the data is in /var/lib/etcd/data"""
    move_data(host, "/var/lib/etcd/data")
    host.config_set(f"data-dir={host.data}")


@change("data", (NEW,))
def data_at_the_top(host: Machine) -> None:
    """the data directory is /var/lib/etcd itself"""
    host.edit("DATA_DIR=/var/lib/etcd")


@change("data", denied=Denial("/srv/etcd-data", (READ_ONLY,)))
def data_in_srv(host: Machine) -> None:
    """the data is in /srv"""
    move_data(host, "/srv/etcd-data")
    host.config_set(f"data-dir={host.data}")


@change("data", (NEW,), denied=Denial("/opt/etcd/data", (READ_ONLY,)))
def data_in_missing_directory(host: Machine) -> None:
    """the data is to be in /opt/etcd/data, and /opt/etcd does not exist"""
    host.config_set("data-dir=/opt/etcd/data")


@change("data permissions", (NEW,), denied=Denial("/data/etcd", (READ_ONLY, "root")))
def data_in_directory_of_root(host: Machine) -> None:
    """the data is to be in a directory that root has made"""
    host.run("mkdir -p /data/etcd")
    host.edit("DATA_DIR=/data/etcd")


@change("data command", denied=Denial(f"{DISK}/data", (READ_ONLY,)))
def data_in_flags(host: Machine) -> None:
    """--data-dir in ExecStart= names another disk"""
    move_data(host, f"{DISK}/data")
    host.exec_start(f"--data-dir {host.data}")


@change("data home", denied=Denial("/home/etcd-data", ("ProtectHome=true",), gives_up=("ProtectHome",)))
def data_in_home(host: Machine) -> None:
    """the data is in /home"""
    move_data(host, "/home/etcd-data")
    host.config_set(f"data-dir={host.data}")


@change("data home", denied=Denial("/home/alice/etcd", ("ProtectHome=true",), gives_up=("ProtectHome",)))
def data_in_home_of_user(host: Machine) -> None:
    """the data is in a person's closed home directory"""
    host.run("useradd --create-home alice && chmod 700 /home/alice")
    move_data(host, "/home/alice/etcd")
    host.edit(f"DATA_DIR={host.data}")


@change("data permissions", denied=Denial("/srv/closed/data", (READ_ONLY, "750")))
def data_behind_closed_parent(host: Machine) -> None:
    """the parent of the data directory was made under umask 027"""
    host.run("mkdir -m 750 /srv/closed")
    move_data(host, "/srv/closed/data")
    host.config_set(f"data-dir={host.data}")


@change("data")
def data_allowed_by_drop_in(host: Machine) -> None:
    """the data is in /srv, and ReadWritePaths= has it already"""
    move_data(host, "/srv/allowed")
    host.drop_in("ReadWritePaths=/srv/allowed")
    host.config_set(f"data-dir={host.data}")


@change("all", (USED,), denied=Denial("/var/lib/etcd-from-backup", (READ_ONLY, "root")))
def restored_beside(host: Machine) -> None:
    """root restores a snapshot to /var/lib/etcd-from-backup, as Kubernetes' courses teach"""
    restore_as_root(host, "/var/lib/etcd-from-backup")


@change("wal", (NEW,), denied=Denial(f"{DISK}/wal", (READ_ONLY,)))
def wal_on_another_disk(host: Machine) -> None:
    """the write-ahead log is on another disk"""
    make_directory(host, f"{DISK}/wal")
    host.config_set(f"wal-dir={DISK}/wal")


@change("wal home", (NEW,), denied=Denial("/home/wal", ("ProtectHome=true",), gives_up=("ProtectHome",)))
def wal_in_home(host: Machine) -> None:
    """the write-ahead log is in /home"""
    make_directory(host, "/home/wal")
    host.edit("WAL_DIR=/home/wal")


@change("logs", denied=Denial("/var/log/etcd.log", (READ_ONLY, "etcd config set")))
def log_in_var_log(host: Machine) -> None:
    """the log is /var/log/etcd.log"""
    host.config_set("log-outputs=/var/log/etcd.log")
    host.proofs.append("test -s /var/log/etcd/etcd.log")


@change("logs", denied=Denial("/srv/audit", (READ_ONLY,)))
def audit_log_in_srv(host: Machine) -> None:
    """the audit log is in a directory of its own"""
    make_directory(host, "/srv/audit")
    host.edit("AUDIT_LOG_OUTPUT=/srv/audit/audit.log")
    host.proofs.append("grep -q restarted /srv/audit/audit.log")


@change("logs")
def output_appended_to_file(host: Machine) -> None:
    """systemd writes the output to /var/log/etcd.log"""
    host.drop_in("StandardOutput=append:/var/log/etcd.log", "StandardError=inherit")
    host.proofs.append("test -s /var/log/etcd.log")


@change("certificates", denied=Denial("/srv/issuer", (READ_ONLY,), ISSUER))
def issuer_log_in_srv(host: Machine) -> None:
    """the issuer's audit log is in a directory of its own"""
    host.run("install -d -m 700 -o etcd-issuer -g etcd-issuer /srv/issuer")
    host.put("/etc/etcd/issuer.conf", 'ISSUER_OPTIONS="--audit-log-output /srv/issuer/audit.log"')
    host.proofs.append("test -e /srv/issuer/audit.log")


def back_up_to(host: Machine, directory: str) -> None:
    host.put("/etc/etcd/backup.conf", f"BACKUP_DIR={directory}")
    host.run("systemctl daemon-reload")
    host.backups = directory


@change("backups")
def backups_renamed(host: Machine) -> None:
    """BACKUP_DIR is another directory in /var/lib/etcd"""
    back_up_to(host, "/var/lib/etcd/daily")


@change("backups", denied=Denial(f"{DISK}/backups", (READ_ONLY,), BACKUP))
def backups_on_another_disk(host: Machine) -> None:
    """BACKUP_DIR is on another disk"""
    make_directory(host, f"{DISK}/backups")
    back_up_to(host, f"{DISK}/backups")


@change("backups", denied=Denial("/var/backups/etcd", (READ_ONLY,), BACKUP))
def backups_in_missing_directory(host: Machine) -> None:
    """BACKUP_DIR is /var/backups/etcd, which does not exist"""
    back_up_to(host, "/var/backups/etcd")


@change("backups home", denied=Denial("/home/backups", ("ProtectHome=true",), BACKUP, ("ProtectHome",)))
def backups_in_home(host: Machine) -> None:
    """BACKUP_DIR is in /home"""
    make_directory(host, "/home/backups")
    back_up_to(host, "/home/backups")


@change("archive", denied=Denial(f"{DISK}/archive", (READ_ONLY,), ARCHIVE))
def archive_on_another_disk(host: Machine) -> None:
    """ETCDCTL_ARCHIVE is on another disk"""
    host.archive = f"{DISK}/archive"
    make_directory(host, host.archive)
    host.put("/etc/etcd/archive.conf", f"ETCDCTL_ARCHIVE={host.archive}")
    host.enable(ARCHIVE)
