"""Runs the blocks of docs/tutorial.md in order on three hosts, and checks what the reader ends up with."""

from fnmatch import fnmatchcase
from pathlib import Path

from hosts import eventually, require
from lab import Lab, Machine, block, chapter, copy, keep_transcript
from life import ROOT_KEY
from setups import token_in

# A reader pauses between steps. The test instead repeats the idempotent blocks until the hosts have caught up.
# These are words in such a block, and what it must print.
REPEATED = {
    "member list": "*started*false*started*false*started*false",
    "archive list": "*restorable: revision*",
    "archive history": "*DELETE*DELETE*",
    "doctor ||": "*2 of 3*member-down*db3*etcd rejoin*exit code 2",
    "doctor |": "1 machine*3 of 3*",
    " put ": "*",
    " get ": "*",
}


def host_of(lab: Lab, file: Path) -> Machine:
    return lab[int(file.name[-1])]


def block_prints(host: Machine, file: Path, pattern: str) -> None:
    printed = host.play_text(file.read_text())
    require(fnmatchcase(printed.rstrip("\n"), pattern), f"on {host.name}, {file.read_text()} prints: {printed}")
    keep_transcript(file, printed)


@chapter
def play_the_blocks(lab: Lab) -> None:
    token = ""
    for file in sorted(block("tutorial").iterdir()):
        patterns = [pattern for words, pattern in REPEATED.items() if words in file.read_text()]
        if patterns:
            eventually(block_prints, host_of(lab, file), file, patterns[0])
        elif "etcd1." in (printed := host_of(lab, file).play(f"tutorial/{file.name}", token)):
            token = token_in(printed)


def has_tutorial_keys(host: Machine) -> None:
    for key, value in (("greeting", "hello"), ("shop/currency", "EUR"), ("shop/status", "open")):
        host.holds(key, value)


@chapter
def recover_lost_issuers(lab: Lab) -> None:
    """The tutorial leaves the root CA's key on db1, which is enough to recover from the loss of every issuer."""
    db1, db2, db3 = lab.three()
    copy(db2.path("/root"), db1.path(ROOT_KEY))
    for host in lab.three():
        host.run("systemctl stop etcd-issuer && find /etc/etcd/pki-issuer -mindepth 1 -delete")
    db2.play("recover")
    eventually(db3.run, "etcd cert renew --force")
    eventually(has_tutorial_keys, db3)


def follow_the_tutorial(lab: Lab) -> None:
    db1, db2, db3 = lab.booted(1, 2, 3)
    play_the_blocks(lab)
    pki = db2.path("/etc/shop/etcd")
    lab.become_client(pki / "ca.crt", pki / "clients/shop.crt", pki / "clients/shop.key")
    eventually(db3.has_voters, 3)
    for host in lab.three():
        eventually(has_tutorial_keys, host)
        host.run("systemctl is-enabled etcd")
    eventually(db1.has_equal_hashes)
    db2.run("systemctl is-active etcd-applications.timer")
    eventually(db1.run, "etcdctl archive verify --archive /var/lib/etcd-archive")
    recover_lost_issuers(lab)
