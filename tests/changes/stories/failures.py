"""Failures beside the member reach the journal and doctor."""

from checks import FIRST_KEY, stays_well
from hosts import eventually
from machine import ARCHIVE, BACKUP, ISSUER, MEMBER, RENEW, Machine
from room import Room
from story import story

LOGS = ("/var/log/etcd/etcd.log", "/var/log/etcd/audit.log")
ISSUER_LOG = "/var/log/etcd-issuer/audit.log"


def rotate(host: Machine, unit: str, file: str, owner: str, mode: str) -> None:
    """As logrotate does with `create`, `compress` and a reload."""
    host.run(f"mv {file} {file}.1 && install -o {owner} -g {owner} -m {mode} /dev/null {file}")
    host.attempt(f"systemctl reload {unit}")
    host.run(f"gzip --force {file}.1")


def is_written(host: Machine, file: str) -> None:
    """A reload is logged, and a write is audited."""
    host.run(f"systemctl reload etcd && etcdctl put rotated rotated && test -s {file}")


@story
def logs_rotated(room: Room) -> None:
    """logrotate creates the new logs for the service's user, and then for root"""
    host = room.member()
    host.edit(f"LOG_OUTPUTS={LOGS[0]}", f"AUDIT_LOG_OUTPUT={LOGS[1]}")
    host.put("/etc/etcd/issuer.conf", f'ISSUER_OPTIONS="--audit-log-output {ISSUER_LOG}"')
    host.run("systemctl restart etcd")
    for file in LOGS:
        rotate(host, MEMBER, file, "etcd", "600")
        eventually(is_written, host, file)
        host.has_no_finding("log-failing")
        since = host.now()
        rotate(host, MEMBER, file, "root", "644")
        eventually(host.has_logged, MEMBER, since, "cannot reopen", file)
        eventually(host.has_finding, "log", "log-failing")
        host.run(f"chown etcd: {file} && chmod 600 {file} && systemctl reload etcd")
        eventually(host.has_no_finding, "log-failing")
        eventually(is_written, host, file)
    since = host.now()
    rotate(host, ISSUER, ISSUER_LOG, "root", "644")
    eventually(host.has_logged, ISSUER, since, "cannot reopen", ISSUER_LOG)


@story
def helpers_fail(room: Room) -> None:
    """a timer's service, or the archive, cannot start"""
    host = room.member()
    host.enable(ARCHIVE)
    host.run(f"systemctl start {ARCHIVE}")
    eventually(host.has_no_finding, "backup")
    for unit in (RENEW, ARCHIVE, BACKUP):
        host.drop_in("ExecStartPre=/bin/false", "Restart=no", unit=unit)
        host.attempt(f"systemctl restart {unit}")
        eventually(host.shows, "ActiveState", "failed", unit)
        eventually(host.has_finding, unit, "unit-failed", "backup")
        host.run(f"rm -r /etc/systemd/system/{unit}.d && systemctl daemon-reload && systemctl restart {unit}")
        eventually(host.has_no_finding, "unit-failed", "backup")


@story
def failed_preparation(room: Room) -> None:
    """the step before the start keeps its error, beside a pending reload and behind a script"""
    host = room.member()
    host.stop()
    host.put("/usr/local/bin/start-etcd", "#!/bin/sh", "exec /usr/bin/etcd")
    host.run("chmod 755 /usr/local/bin/start-etcd")
    host.edit("HEARTBEAT_INTERVAL=often")
    host.drop_in("Restart=no")
    host.put(f"/etc/systemd/system/{MEMBER}.d/override.conf", "Nice=1")
    since = host.now()
    host.fails("systemctl start etcd")
    host.has_logged(MEMBER, since, "daemon-reload", "Preparing the start has failed", "often")
    host.exec_start(program="/usr/local/bin/start-etcd")
    since = host.now()
    host.fails("systemctl start etcd")
    host.has_logged(MEMBER, since, "the unit runs a script", "often")


@story
def data_in_private_tmp(room: Room) -> None:
    """a store in /var/tmp is refused, and served with BindPaths="""
    host = room.member()
    host.stop()
    host.run(f"mv {host.data} /var/tmp/data")
    host.edit("DATA_DIR=/var/tmp/data")
    words = ("private temporary directory of etcd.service", "BindPaths=/var/tmp/data")
    host.fails("etcd config check /etc/etcd/etcd.conf", words[0])
    since = host.now()
    host.fails("systemctl restart etcd")
    host.has_logged(MEMBER, since, *words)
    host.drop_in(words[1])
    host.run("systemctl restart etcd")
    host.holds(FIRST_KEY)
    stays_well(host, host, set())
