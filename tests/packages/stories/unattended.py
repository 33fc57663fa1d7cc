"""Three machines set themselves up with the two commands of docs/deploy/unattended.md."""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from hosts import WORK, eventually, power_on, require
from lab import OUTSIDE, Lab, Machine, block, chapter, is_as_before, keep_transcript, state_of
from life import replace_db1
from members import change_members

JOIN = block("join-prepared").read_text().strip()


def prepare_cluster() -> Path:
    """On a workstation without a network. It returns the folder with the tokens."""
    printed = OUTSIDE.run(f"mkdir prepared && cd prepared && unshare --net bash -e {block('prepare')} 2>&1")
    keep_transcript(block("prepare"), printed)
    (token,) = WORK.glob("prepared/*/db1.token")
    token.with_name("root.key").unlink()
    return token.parent


def new_host_with_token(lab: Lab, number: int, prepared: Path) -> Machine:
    host = lab.new_host(number)
    file = host.path(re.search(r"--token-file (\S+)", JOIN)[1])
    shutil.copy(prepared / f"{host.name}.token", file)
    file.chmod(0o600)
    return host


@chapter
def join_on_all_at_once(hosts: list[Machine], changed: str) -> None:
    with ThreadPoolExecutor(len(hosts)) as pool:
        outputs = list(pool.map(lambda host: host.run(f"{JOIN} 2>&1"), reversed(hosts)))
    for printed in reversed(outputs):
        require(f'"changed": {changed}' in printed, f"changed is not {changed}: {printed}")
        keep_transcript(block("join-prepared"), printed)


def finds_at_most_a_slow_disk(host: Machine) -> None:
    """A stall on a busy machine counts as a slow commit, which a member remembers until it restarts."""
    result = host.attempt("etcdctl doctor")
    is_only_slow = result.returncode == 1 and set(re.findall("WARNING ([a-z-]*)", result.stdout)) == {"disk-slow"}
    require(result.returncode == 0 or is_only_slow, f"on {host.name}: {result.stdout}{result.stderr}")


def has_no_token(text: str) -> None:
    require(text and not re.search(r"etcd[0-9]\.[A-Za-z0-9_-]{20}", text), "a log is empty, or has a token")


def is_set_up(*hosts: Machine) -> None:
    for host in hosts:
        for unit in ("etcd-issuer.service", "etcd-renew.timer", "etcd-backup.timer"):
            eventually(host.run, f"systemctl is-active {unit}")
        host.run("systemctl is-enabled etcd")
        host.finds_nothing("/etc/etcd -name root.key")
        eventually(finds_at_most_a_slow_disk, host)
        has_no_token(host.run("journalctl --all"))


def has_no_member(host: Machine) -> None:
    host.fails("systemctl is-active etcd")
    host.fails("systemctl is-enabled etcd")
    host.finds_nothing("/var/lib/etcd -type f")


@chapter
def reimage_first_host(lab: Lab, prepared: Path) -> None:
    lab[1].crash()
    host = new_host_with_token(lab, 1, prepared)
    # The link stays up, but the others are silent.
    host.set_link("nomaster")
    power_on(host)
    host.fails(f"{JOIN} --timeout 2s", "no cluster was bootstrapped")
    has_no_member(host)
    host.set_link("master wire")
    host.fails(JOIN, "the cluster exists already")
    has_no_member(host)
    replace_db1(host, lab[2])
    eventually(lab[2].has_voters, 3)
    eventually(host.holds, "first", "day")


def set_up_unattended(lab: Lab) -> None:
    prepared = prepare_cluster()
    hosts = [new_host_with_token(lab, number, prepared) for number in (1, 2, 3)]
    power_on(*hosts)
    join_on_all_at_once(hosts, "true")
    is_set_up(*hosts)
    spent = hosts[0].path("/root/etcd.token").stat().st_size
    require(spent < 1000 < (prepared / "db1.token").stat().st_size, "the first token still has the CA keys")
    lab.make_client(lab[3])
    eventually(lab[1].has_voters, 3)
    before = state_of(*hosts)
    join_on_all_at_once(hosts, "false")
    is_as_before(before)
    reimage_first_host(lab, prepared)
    change_members(lab)
