"""The worst days of a packaged cluster with users, from the blocks of the runbooks and the recovery reference."""

import re
import shutil
from collections.abc import Callable
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from pathlib import Path

from hosts import WORK, eventually, power_off, power_on, require
from lab import OUTSIDE, Lab, Machine, block, chapter, copy
from life import archive_goes_on, five_commands, is_only_member, one_node_with_data, users_on
from setups import token_in

# What the operator keeps away from the machines.
SAFE = WORK / "safe"


def recover_on(host: Machine, name: str, edit: Callable[[str], str] = str, *, compared: bool = True) -> None:
    """A block is played without a terminal, so the confirmation is a flag."""
    host.play(name, edit=lambda text: re.sub(r"(?m)^etcd recover.*", r"\g<0> --yes", edit(text)), compared=compared)
    is_only_member(host)
    host.fails("grep -Ei '^[^#]*(force.new|standby)' /etc/etcd/etcd.conf /etc/etcd/etcd.conf.yml")


def serves_nothing(host: Machine) -> None:
    eventually(host.has_logged, "has replaced the cluster")
    OUTSIDE.fails(host.etcdctl("--command-timeout=1s get first --consistency=s"))


def switch_on(*hosts: Machine) -> None:
    for host in hosts:
        host.set_link("up")
    power_on(*hosts)


def join_new_host(lab: Lab, number: int, issuer: Machine) -> Machine:
    (host,) = lab.booted(number)
    host.run(f"etcd cert join {issuer.token(f'--role member --name {host.name} --can-issue')} --now")
    return host


def new_host_with(lab: Lab, number: int, *files: str) -> Machine:
    host = lab.new_host(number)
    copy(host.path("/root"), *(SAFE / file for file in files))
    power_on(host)
    return host


def backups_of(host: Machine, pattern: str = "etcd-*.db") -> list[Path]:
    return sorted(host.path("/var/backups/etcd-daily").glob(pattern))


def save_trust_of(host: Machine) -> None:
    copy(SAFE, host.path("/etc/etcd/pki/client-ca.crt"), host.path("/etc/etcd/pki/client.crl"))


@chapter
def go_back_before_mistake(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    archive_goes_on(db3)
    moment = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    db1.ask("del --prefix w/")
    archive_goes_on(db3)
    seen = db1.revision_after("get first")
    db3.fails("etcd recover --yes", "a quorum still serves")
    recover_on(db3, "recover-archive", lambda text: text.replace("10m ago", moment))
    require(db3.revision_after("get first") >= seen + 1_000_000_000, "the revision has not moved ahead")
    for host in (db1, db2):
        serves_nothing(host)
    for host in (db1, db2):
        host.play("rejoin")
    lab.is_whole_again()
    archive_goes_on(db3)


@chapter
def lose_two_machines(lab: Lab) -> None:
    _, db2, db3 = lab.three()
    db2.run("systemctl start etcd-backup")
    for host in lab.three():
        host.crash()
    switch_on(db2)
    eventually(db2.fails, "etcdctl doctor", "etcd recover")
    recover_on(db2, "recover-store")
    eventually(db2.fails, "etcdctl doctor", "since it was recovered or restored")
    db2.run("echo BACKUP_KEEP=0 >/etc/etcd/backup.conf; systemctl start etcd-backup || rm /etc/etcd/backup.conf")
    eventually(db2.fails, "etcdctl doctor", "etcd-backup.service has failed")
    db2.run("etcd recover | grep 'already the only member'")
    join_new_host(lab, 1, db2)
    switch_on(db3)
    serves_nothing(db3)
    db3.run("systemctl stop etcd-archive && echo BACKUP_KEEP=0 >/etc/etcd/backup.conf")
    db3.run("systemctl start --job-mode=ignore-dependencies etcd-backup || rm /etc/etcd/backup.conf")
    db3.play("rejoin")
    db3.fails("systemctl is-failed etcd-backup")
    eventually(db3.run, "systemctl is-active etcd-archive")
    lab.is_whole_again()


def shows_standby(host: Machine) -> None:
    report = host.attempt("etcdctl doctor").stdout
    require(fnmatchcase(report, "1 machine may fail*The standby dr1 is up to date*"), f"on {host.name}: {report}")


@chapter
def lose_first_site(lab: Lab) -> None:
    db1 = lab[1]
    (standby,) = lab.booted(4)
    standby.run(f"etcd cert join {token_in(db1.play('token-for-standby'))} --now")
    for host in (db1, standby):
        eventually(shows_standby, host)
    for host in lab.three():
        host.crash()
    recover_on(standby, "recover-store")
    standby.ask("put site second")
    switch_on(*lab.three())
    for host in lab.three():
        serves_nothing(host)
        require("ready to serve" not in host.log_since_boot(), f"{host.name} has served since its boot")
    for host in lab.three():
        host.play("rejoin")
    standby.play("rejoin-by-token", token_in(db1.play("token-for-standby")))
    eventually(shows_standby, db1)
    db1.holds("site", "second")


@chapter
def recover_in_steps(lab: Lab) -> None:
    host = new_host_with(lab, 2, "backup.db", "root.key", "client-ca.crt", "client.crl")
    first, later = block("recover-in-steps").read_text().split("\n", 1)
    host.run(first)
    # A machine that has only the CAs must not start empty.
    host.fails("systemctl start etcd")
    eventually(host.fails, "etcdctl doctor", "etcd recover BACKUP")
    recover_on(host, "recover-in-steps", lambda _: later.replace(lab[1].address, host.address), compared=False)
    host.crash()


def has_backups(host: Machine, count: int) -> None:
    require(len(backups_of(host)) >= count, f"{host.name} has fewer than {count} backups")


@chapter
def recover_after_early_start(lab: Lab) -> None:
    host = new_host_with(lab, 3, "backup.db", "root.key")
    host.run("systemctl start etcd")
    eventually(host.run, "etcdctl get first")
    eventually(has_backups, host, 1)
    recover_on(host, "recover-all", lambda text: text.replace(lab[1].address, host.address), compared=False)
    # The backup of the empty store must not stand for the recovered data.
    eventually(has_backups, host, 2)
    host.crash()


@chapter
def lose_all_machines(lab: Lab) -> None:
    lab[2].run("systemctl start etcd-backup.service")
    shutil.copy(backups_of(lab[2])[-1], SAFE / "backup.db")
    save_trust_of(lab[2])
    for host in lab.machines.values():
        host.crash()
    recover_in_steps(lab)
    recover_after_early_start(lab)
    db1 = new_host_with(lab, 1, "backup.db", "root.key")
    db1.fails("etcd recover /root/backup.db --yes", "add --root-key")
    require(block("recover-all").read_text().count("\n") == 1, "the manual has not one command")
    recover_on(db1, "recover-all")
    db1.run("etcdctl user list && systemctl start etcd-backup.service")
    for number in (2, 3):
        join_new_host(lab, number, db1)
    power_off(*lab.three())
    power_on(*lab.three())
    lab.is_whole_again()
    lab[3].holds("site", "second")


def survive_disasters(lab: Lab) -> None:
    db1, db2, db3 = one_node_with_data(lab)
    five_commands(lab)
    users_on(lab)
    db3.run("systemctl enable --now etcd-archive")
    lab.ends_well(db1, db2, db3)
    SAFE.mkdir()
    shutil.move(db1.path("/root/root.key"), SAFE)
    go_back_before_mistake(lab)
    lose_two_machines(lab)
    lose_first_site(lab)
    lose_all_machines(lab)
