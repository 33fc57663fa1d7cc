"""Three members of the Go etcd, started by hand from /opt, are migrated and secured by the manual under Patroni.

Patroni and PostgreSQL run on the workstation. They get the certificates that `etcd join` has put on db2 and db3.
"""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from hosts import LAYERS, SOURCE, WIRE, WORK, Failure, eventually, power_on, require
from lab import BUILT, OUTSIDE, PROGRAMS, Lab, Machine, block, chapter, copy
from life import PATRONI_UNIT
from setups import token_in
from transition import OWN_SETTING, as_flags, is_refused, plaintext_settings

INSTALLED = "/opt/etcd-v3.5.8-linux-amd64"
DISCOVERY = f"http://{WIRE}:2379/v2/keys/discovery/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83"
NUMBERS = ["no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"]


class Patroni:
    """tests/patroni/bystander.py, which needs Patroni's own Python."""

    def __init__(self) -> None:
        self.folder = WORK / "patroni"
        self.folder.mkdir()
        variables = {name: os.environ[name] for name in ("PATRONI_DIR", "POSTGRES_DIR")}
        # PostgreSQL's processes become orphans, which a shell reaps as the first process.
        isolated = [
            "unshare",
            "--ipc",
            "--pid",
            "--mount-proc",
            "--fork",
            "--kill-child",
            "sh",
            "-c",
            '"$@"; exit',
            "-",
        ]
        self.process = subprocess.Popen(
            [*isolated, f"{variables['PATRONI_DIR']}/python3", "-B", "-u", SOURCE / "tests/patroni/bystander.py"],
            cwd=self.folder,
            env=variables | {"PATH": "/usr/sbin:/usr/bin", "HOME": str(self.folder)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def call(self, method: str, *arguments: object) -> None:
        print(json.dumps([method, *arguments]), file=self.process.stdin, flush=True)
        printed = ""
        for line in self.process.stdout:
            if line == "ok\n":
                return
            printed += line
        logs = OUTSIDE.attempt(f"tail --lines=40 {self.folder}/pg?.log").stdout
        raise Failure(f"Patroni fails in `{method}`: {printed}\n{logs}")


class Operator:
    """Plays blocks of the manual, and remembers their commands."""

    def __init__(self) -> None:
        self.commands: list[str] = []

    def play(self, host: Machine, name: str, token: str = "", edit: Callable[[str], str] = str) -> str:
        self.commands += block(name).read_text().splitlines()
        return host.play(name, token, edit=edit, compared=False)


def start_by_hand(host: Machine) -> None:
    settings = plaintext_settings(host) | {"data-dir": "/opt/etcd/data", "discovery": DISCOVERY}
    del settings["initial-cluster"], settings[OWN_SETTING]
    host.spawn("etcd", f"cd {INSTALLED} && exec ./etcd {as_flags(settings)}")


@chapter
def go_cluster_by_discovery(lab: Lab) -> None:
    """The discovery service is gone afterwards, but stays in the members' command lines."""
    theirs = Path(os.environ["ETCD_REFERENCE_DIR"])
    url = f"http://{WIRE}:2379"
    flags = ["--enable-v2", "--listen-client-urls", url, "--advertise-client-urls", url]
    with (WORK / "discovery.log").open("w") as log:
        service = subprocess.Popen([theirs / "etcd", *flags], cwd=WORK, env={}, stdout=log, stderr=log)
    lab.hosts[:] = [lab.new_host(number, LAYERS / "guest") for number in (1, 2, 3)]
    mounts = {f"/root/{name}": PROGRAMS / name for name in ("etcd", "etcdctl", "etcdutl")}
    mounts["/srv/etcd"] = BUILT / "first"
    for host in lab.three():
        host.nspawn_options = [f"--bind-ro={source}:{inside}" for inside, source in mounts.items()]
        host.path(INSTALLED).mkdir(parents=True)
        copy(host.path(INSTALLED), theirs / "etcd", theirs / "etcdctl")
    power_on(*lab.three())
    eventually(OUTSIDE.run, f"curl --silent --fail --noproxy '*' -X PUT {DISCOVERY}/_config/size -d value=3")
    for host in lab.three():
        start_by_hand(host)
    lab.wait_until_whole()
    service.kill()
    service.wait()


@chapter
def patroni_runs(lab: Lab) -> Patroni:
    patroni = Patroni()
    patroni.call("start", [host.address for host in lab.three()])
    return patroni


@chapter
def migrates(lab: Lab, patroni: Patroni) -> None:
    """docs/migrate/from-etcd.md. The tarball's programs are in /root."""
    lab[1].run(f"{INSTALLED}/etcdctl snapshot save before-migration.db")
    for host in lab.three():
        host.play("preflight", compared=False)
    for host in lab.three():
        # The block's last two lines stand for the member's usual command.
        host.play("exchange-by-hand", edit=lambda text: "\n".join(text.splitlines()[:-2]), compared=False)
        start_by_hand(host)
    lab.wait_until_whole()
    for host in lab.three():
        printed = host.play("running-binaries", compared=False)
        require(printed.strip().endswith(f"{INSTALLED}/etcd: etcd in Rust"), f"{host.name} runs {printed}")
    eventually(lambda: lab[1].play("cluster-health", edit=lambda text: f"PATH=/root:$PATH\n{text}", compared=False))
    patroni.call("check")


@chapter
def installs_the_package(lab: Lab) -> None:
    for host in lab.three():
        host.run("dpkg --install /srv/etcd/*.deb")
    lab[1].run("etcdctl snapshot save before-transition.db")


@chapter
def takes_the_members_over(lab: Lab, patroni: Patroni, operator: Operator) -> None:
    db1, *others = lab.three()
    operator.play(db1, "take-over")
    for host in others:
        printed = operator.play(db1, "take-over-token", edit=lambda text, name=host.name: text.replace("db2", name))
        operator.play(host, "take-over-join", token_in(printed))
    patroni.call("check")


@chapter
def moves_patroni(lab: Lab, patroni: Patroni) -> int:
    """Returns the Unix time from which no Patroni has its old settings."""
    nodes = {"pg1": lab[2], "pg2": lab[3]}
    token = token_in(lab[1].play("token-for-patroni", compared=False))
    for name, host in nodes.items():
        host.write("/etc/systemd/system/patroni.service", PATRONI_UNIT)
        host.run("useradd --create-home postgres && systemctl daemon-reload && systemctl start patroni")
        host.play("patroni", token, compared=False)
        copy(patroni.folder / f"{name}-pki", host.path("/etc/patroni/etcd"))
    patroni.call("patronictl", block("patroni-pause").read_text())
    for name in nodes:
        patroni.call("restart", name, block("patroni-settings").read_text(), f"{patroni.folder}/{name}-pki")
    moved = int(time.time())
    patroni.call("patronictl", block("patroni-resume").read_text())
    patroni.call("check")
    return moved


@chapter
def finishes_without_a_loss(lab: Lab, patroni: Patroni, operator: Operator, moved: int) -> None:
    # The command's own clock is later, so the period begins after Patroni's last use of plaintext.
    finish = f"finish --seen-within {int(time.time()) - moved}s"
    operator.play(lab[1], "transition-finish", edit=lambda text: text.replace("finish", finish))
    for host in lab.three():
        is_refused(lab, host, None, 2379)
    patroni.call("check")


def has_the_readmes_number(commands: list[str]) -> None:
    promised = re.search(r"(\w+) commands\s+\[secure ", (SOURCE / "README.md").read_text())
    require(promised, "README.md does not say how many commands secure a cluster")
    is_true = promised[1] in NUMBERS and NUMBERS.index(promised[1]) == len(commands)
    require(is_true, f"README.md promises {promised[1]} commands, but the members needed these: {commands}")


def secure_under_patroni(lab: Lab) -> None:
    go_cluster_by_discovery(lab)
    patroni = patroni_runs(lab)
    migrates(lab, patroni)
    installs_the_package(lab)
    operator = Operator()
    takes_the_members_over(lab, patroni, operator)
    finishes_without_a_loss(lab, patroni, operator, moves_patroni(lab, patroni))
    has_the_readmes_number(operator.commands)
