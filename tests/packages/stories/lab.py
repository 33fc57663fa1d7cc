"""Machines at the manual's addresses, on which the manual's blocks are played, and a workstation on their network."""

import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import wraps
from pathlib import Path
from typing import Any

from client import tls_context
from cluster import HostCluster
from hosts import LAYERS, SOURCE, WORK, Failure, Host, Shell, eventually, power_on, require
from setups import Package, token_in
from writer import Writer

# What tests/packages/run has built and extracted.
BUILT = Path(os.environ["PACKAGES_WORK"])
BLOCKS = BUILT / "blocks"
PROGRAMS = next(BUILT.glob("etcd-v*-linux-amd64"))
IS_WHOLE_LIFE = os.environ.get("LIFE") == "whole"
# The workstation keeps the certificate that it was first given.
CLIENT = WORK / "client"
CLIENT_FILES = (CLIENT / "ca.crt", CLIENT / "writer.crt", CLIENT / "writer.key")


def chapter(function: Callable[..., Any]) -> Callable[..., Any]:
    """Reports each call of the function that has passed."""

    @wraps(function)
    def report(*arguments: Any) -> Any:
        began = time.monotonic()
        result = function(*arguments)
        print(f"ok: {function.__name__.replace('_', ' ')}, {time.monotonic() - began:.0f} s")
        return result

    return report


def block(name: str) -> Path:
    return BLOCKS / name


def keep_transcript(file: Path, printed: str) -> None:
    keep = ["sh", "-c", '. "$0" && keep_transcript "$@"', SOURCE / "tests/manual/transcript.sh"]
    subprocess.run([*keep, os.environ["PACKAGES_TRANSCRIPTS"], file], input=printed, text=True, check=True)


def copy(destination: Path, *sources: Path) -> None:
    subprocess.run(["cp", "--recursive", *sources, destination], check=True)


class Workstation(Shell):
    def __init__(self) -> None:
        self.name = "the workstation"
        self.variables = {"PATH": f"{PROGRAMS}:/usr/sbin:/usr/bin"}

    def entrance(self) -> list[str]:
        return ["env", "--ignore-environment", f"--chdir={WORK}"]


OUTSIDE = Workstation()


class Machine(Host):
    def __init__(self, lab: Lab, number: int, layers: list[Path]) -> None:
        super().__init__(layers, 0, number)
        self.lab = lab

    def play_text(self, text: str) -> str:
        self.write("/guest/block", text)
        return self.run("bash /guest/play.sh /guest/block")

    def play(self, name: str, token: str = "", *, edit: Callable[[str], str] = str, compared: bool = True) -> str:
        """Plays a block of the manual as root. It is not `compared` in a situation that the manual does not show."""
        text = edit(block(name).read_text())
        if token:
            text = re.sub(r"(?m)^(?=etcd (join|rejoin -))", f"echo {token} | ", text)
        printed = self.play_text(text)
        if compared:
            keep_transcript(block(name), printed)
        return printed

    def token(self, flags: str) -> str:
        return token_in(self.run(f"etcd cert token create {flags}"))

    def add_root_user(self, name: str) -> None:
        self.run(f"etcdctl user add {name} --no-password && etcdctl user grant-role {name} root")

    def etcdctl(self, arguments: str, files: tuple[Path, ...] = CLIENT_FILES, port: int = 2379) -> str:
        """The line with which the workstation sends a request here."""
        identity = "--cacert {} --cert {} --key {}".format(*files)
        endpoint = f"https://{self.address}:{port}"
        return f"etcdctl --command-timeout=10s --dial-timeout=2s {identity} --endpoints {endpoint} {arguments}"

    def ask(self, arguments: str) -> str:
        return OUTSIDE.run(self.etcdctl(arguments))

    def revision_after(self, request: str) -> int:
        return int(self.ask(f"{request} --write-out=fields").split('"Revision" : ')[1].split()[0])

    def holds(self, key: str, value: str) -> None:
        found = self.ask(f"get --print-value-only {key}").strip()
        require(found == value, f"on {self.name}, {key} is {found!r}, not {value!r}")

    def has_every_write(self) -> None:
        self.lab.check_writes(self)
        self.holds("first", "day")

    def has_voters(self, count: int) -> None:
        members = self.ask("member list").splitlines()
        voters = [line for line in members if ", started," in line and line.endswith("false")]
        require(len(members) == len(voters) == count, f"{self.name} has not {count} voters, but: {members}")

    def has_equal_hashes(self) -> None:
        lines = self.ask("endpoint hashkv --cluster").splitlines()
        require(len(lines) == 3 and len({line.split(",")[1] for line in lines}) == 1, f"the hashes are {lines}")

    def status(self) -> str:
        return self.run("systemctl show --value --property StatusText etcd").strip()

    def says(self, pattern: str) -> None:
        status = self.status()
        require(fnmatchcase(status, pattern), f"{self.name} says {status!r}, not {pattern!r}")

    def log_since_boot(self) -> str:
        return self.run("journalctl --boot --unit=etcd --output=cat")

    def has_logged(self, text: str) -> None:
        require(text in self.log_since_boot(), f"{self.name} has not logged {text!r}")

    def finds_nothing(self, arguments: str) -> None:
        found = self.run(f"find {arguments}")
        require(not found, f"on {self.name}, `find {arguments}` finds {found}")

    def certificates(self) -> list[bytes]:
        return [self.path(f"/etc/etcd/pki/{name}.crt").read_bytes() for name in ("server", "peer", "clients/admin")]

    def state(self) -> list[object]:
        """What a restart, a new certificate or another setting would change."""
        settings = [self.path(f"/etc/etcd/{name}").read_text() for name in ("etcd.conf", "etcd.conf.yml")]
        return [self.run("systemctl show --property MainPID etcd"), *self.certificates(), *settings]

    def crash(self) -> None:
        """The machine is gone at once, and its address is silent."""
        self.set_link("down")
        self.kill()


def state_of(*hosts: Machine) -> dict[Machine, list[object]]:
    return {host: host.state() for host in hosts}


def is_as_before(states: dict[Machine, list[object]]) -> None:
    for host, before in states.items():
        require(host.state() == before, f"{host.name} has another process, certificate or setting")


class Lab(HostCluster):
    """Its `hosts` are those that the writer writes to. The machines with a number are all that there are."""

    def __init__(self) -> None:
        super().__init__(Package, 0)
        self.machines: dict[int, Machine] = {}
        self.layers = [LAYERS / "guest", LAYERS / "package"]
        # What happens to each new machine before its first boot.
        self.install: Callable[[Machine], None] = lambda _: None

    def __getitem__(self, number: int) -> Machine:
        return self.machines[number]

    def three(self) -> list[Machine]:
        return [self[number] for number in (1, 2, 3)]

    def new_host(self, number: int, *layers: Path) -> Machine:
        """It takes the place of any other with this number, and is still off."""
        if number in self.machines:
            self.machines.pop(number).destroy()
        self.machines[number] = Machine(self, number, list(layers) or self.layers)
        self.install(self[number])
        return self[number]

    def booted(self, *numbers: int) -> list[Machine]:
        hosts = [self.new_host(number) for number in numbers]
        power_on(*hosts)
        return hosts

    def become_client(self, ca: Path, certificate: Path, key: Path) -> None:
        CLIENT.mkdir(exist_ok=True)
        for source, destination in zip((ca, certificate, key), CLIENT_FILES, strict=True):
            shutil.copy(source, destination)
        self.load_certificate()

    def load_certificate(self) -> None:
        self.tls = tls_context(*CLIENT_FILES)

    def make_client(self, issuer: Machine) -> None:
        issuer.run("etcdctl put first day && etcd cert issue client writer --out /root/writer")
        self.become_client(*(issuer.path(f"/root/writer/{file.name}") for file in CLIENT_FILES))

    def write_to(self, *hosts: Machine) -> None:
        """Starts a new writer, which knows of no earlier writes."""
        self.writer.stopped.set()
        self.writer = Writer()
        self.hosts[:] = hosts
        self.start_writer()

    def is_whole(self, *hosts: Machine) -> None:
        """These hosts are the whole cluster, and serve the writer."""
        self.hosts[:] = hosts
        self.wait_until_whole()
        for host in hosts:
            eventually(host.holds, "first", "day")
        count = len(self.writer.acknowledged)
        eventually(lambda: require(len(self.writer.acknowledged) > count, f"the writer gets {self.writer.last_error}"))

    def stop_writer(self) -> None:
        # The lock is kept, so no write is under way or follows.
        self.writer.paused.acquire()

    def ends_well(self, *hosts: Machine) -> None:
        self.is_whole(*hosts)
        self.stop_writer()
        for host in hosts:
            host.has_every_write()
        eventually(hosts[0].has_equal_hashes)

    def is_whole_again(self) -> None:
        """For the first three machines, once the writer has stopped."""
        eventually(self[1].has_voters, 3)
        for host in self.three():
            eventually(host.has_every_write)
        eventually(self[1].has_equal_hashes)

    def tell(self) -> None:
        for host in self.machines.values():
            with suppress(Failure):
                print(f"---- {host.label}: {host.status()}")
                print(host.run("journalctl --no-pager --output=cat --lines=25 --unit='etcd*' | cut -c 1-500"))
