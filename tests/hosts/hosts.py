"""Machines with a systemd of their own, on one network with this process.

`on_hosts` in tests/packages/hosts.sh sets the variables, and starts this process as the first in namespaces of its own.
"""

import os
import shutil
import signal
import subprocess
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

SOURCE = Path(__file__).resolve().parents[2]
WORK = Path(os.environ.get("HOSTS_WORK", ""))
LAYERS = Path(os.environ.get("HOSTS_LAYERS", ""))
TIMEOUT = int(os.environ.get("HOSTS_TIMEOUT", "90"))
# The address of this process.
WIRE = "10.0.0.254"


class Failure(Exception):
    """Something that must hold does not."""


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise Failure(otherwise)


def eventually[Value](attempt: Callable[..., Value], *arguments: Any) -> Value:
    deadline = time.monotonic() + TIMEOUT
    pause = 0.1
    while True:
        try:
            return attempt(*arguments)
        except Failure:
            if time.monotonic() > deadline:
                raise
        time.sleep(pause)
        pause = min(pause * 1.5, 1)


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def support(*call: str) -> list[str]:
    """The command that calls a function of the package tests, which boot single machines by the same means."""
    return ["bash", "-c", '. "$0" && "$@"', str(SOURCE / "tests/packages/support.sh"), *call]


def set_up_namespaces() -> None:
    # The kernel ends all other processes with this one.
    for interruption in (signal.SIGINT, signal.SIGTERM):
        signal.signal(interruption, lambda number, _frame: os._exit(128 + number))
    os.umask(0o022)
    subprocess.run(["mount", "-t", "tmpfs", "etcd-hosts", "/run"], check=True)
    ip("link add wire address 02:00:00:00:00:01 type bridge")
    ip(f"addr add {WIRE}/16 dev wire")
    ip("link set wire up")
    ip("link set lo up")


class Shell:
    """A place where command lines run."""

    name: str
    variables: dict[str, str]

    def entrance(self) -> list[str]:
        """The beginning of a command that runs there. It ends with `env` and its options."""
        raise NotImplementedError

    def attempt(self, command: str, typed: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a line in a shell of root. With `typed`, that has a terminal, at which the text is entered."""
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        shell = ["sh", "-c", command] if typed is None else ["script", "-qec", command, "/dev/null"]
        line = [*self.entrance(), *variables, "timeout", "--verbose", "--kill-after=5", str(TIMEOUT), *shell]
        return subprocess.run(line, input=typed or "", capture_output=True, text=True, errors="replace", check=False)

    def run(self, command: str, typed: str | None = None, exit_code: int = 0) -> str:
        result = self.attempt(command, typed)
        output = result.stdout + result.stderr
        require(
            result.returncode == exit_code, f"on {self.name}, `{command}` exits with {result.returncode}:\n{output}"
        )
        return result.stdout

    def fails(self, command: str, saying: str = "") -> str:
        result = self.attempt(command)
        output = result.stdout + result.stderr
        has_failed = result.returncode != 0 and "timeout: sending signal" not in output
        require(
            has_failed and saying in output,
            f"on {self.name}, `{command}` must fail and say {saying!r}, but exits with {result.returncode}:\n{output}",
        )
        return output


class Host(Shell):
    """Its disk is an overlay of the layers, the first of them uppermost, on the base system.

    In the subnet 0, the hosts have the manual's addresses.
    """

    container: subprocess.Popen[bytes] | None = None

    def __init__(self, layers: list[Path], subnet: int, number: int) -> None:
        self.layers = layers
        self.name = f"db{number}"
        self.label = f"host{10 * subnet + number}"
        self.folder = WORK / self.label
        self.root = self.folder / "root"
        self.variables = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root"}
        self.nspawn_options: list[str] = []
        self.systemd = ""
        for folder in ("root", "upper", "work"):
            (self.folder / folder).mkdir(parents=True)
        lower = ":".join(map(str, [*layers, LAYERS / "base"]))
        # Without redirect_dir, a directory of a lower layer cannot be renamed.
        options = f"redirect_dir=on,lowerdir={lower},upperdir={self.folder}/upper,workdir={self.folder}/work"
        subprocess.run(["mount", "-t", "overlay", "-o", options, "overlay", self.root], check=True)
        self.write("/etc/hostname", f"{self.label}\n")
        # A successor takes over the network card, whose hardware address the others remember.
        if not Path("/run/netns", self.label).exists():
            ip(f"netns add {self.label}")
            ip(f"link add {self.label} master wire type veth peer name host0 netns {self.label}")
            for device in ("lo", "host0"):
                ip(f"-n {self.label} link set {device} up")
        self.set_link("up")
        self.set_address(f"10.0.{subnet}.{4 + number}")

    def set_link(self, state: str) -> None:
        ip(f"link set {self.label} {state}")

    def set_address(self, address: str) -> None:
        self.address = address
        ip(f"-n {self.label} addr flush dev host0 scope global")
        ip(f"-n {self.label} addr add {address}/16 dev host0")

    def boot(self) -> None:
        group = f"{os.environ['HOSTS_GROUP']}/{self.label}"
        subprocess.run(support("remove_groups", group), check=True)
        options = ["--boot", f"--machine={self.label}", f"--directory={self.root}", "--resolv-conf=off"]
        options += ["--link-journal=no", f"--network-namespace-path=/run/netns/{self.label}", *self.nspawn_options]
        self.systemd = ""
        with (self.folder / "console").open("w") as console:
            self.container = subprocess.Popen(support("container", group, *options), stdout=console, stderr=console)

    def check_booted(self) -> None:
        find = support("first_process", str(self.container.pid))
        self.systemd = self.systemd or subprocess.run(find, capture_output=True, text=True, check=False).stdout.strip()
        require(self.systemd, f"{self.name} does not boot: {(self.folder / 'console').read_text()}")
        self.run("systemctl is-active basic.target")

    def is_on(self) -> bool:
        return self.container is not None and self.container.poll() is None

    def kill(self) -> None:
        if not self.is_on():
            return
        if self.systemd:
            os.kill(int(self.systemd), signal.SIGKILL)
        else:
            self.container.terminate()
        self.container.wait()

    def destroy(self, disk: Path | None = None) -> None:
        """What the host has written is moved to `disk`, where it can serve as a layer."""
        self.kill()
        subprocess.run(["umount", "--lazy", self.root], check=True)
        if disk:
            (self.folder / "upper").rename(disk)
        shutil.rmtree(self.folder)

    def image(self, name: str) -> Path:
        """A layer with a copy of what the host has written. Its clone has another machine ID."""
        layer = WORK / f"{self.label}-{name}"
        subprocess.run(["cp", "--archive", self.folder / "upper", layer], check=True)
        (layer / "etc/machine-id").write_text(f"{uuid.uuid4().hex}\n")
        return layer

    def entrance(self) -> list[str]:
        """Before its first boot, a host is entered by chroot."""
        if self.container:
            require(self.is_on(), f"{self.name} does not run")
        enter = ["nsenter", "--target", self.systemd, "--all"] if self.container else ["chroot", str(self.root)]
        return [*enter, "env", "--ignore-environment", "--chdir=/root"]

    def path(self, inside: str) -> Path:
        return self.root / inside.lstrip("/")

    def write(self, file: str, text: str) -> None:
        self.path(file).parent.mkdir(parents=True, exist_ok=True)
        self.path(file).write_text(text)

    def append(self, file: str, *lines: str) -> None:
        with self.path(file).open("a") as opened:
            opened.writelines(f"{line}\n" for line in lines)

    def spawn(self, job: str, command: str) -> None:
        """Runs a line that keeps its terminal. Its output goes to /root/JOB.log."""
        self.write(f"/root/{job}.sh", command)
        self.run(f"setsid sh {job}.sh </dev/null >>{job}.log 2>&1 & echo $! >{job}.pid")

    def check_ended(self, job: str) -> None:
        require(self.attempt(f"kill -0 -$(cat {job}.pid)").returncode, f"on {self.name}, {job} still runs")

    def end(self, job: str) -> None:
        if self.path(f"/root/{job}.pid").exists():
            self.attempt(f"kill -TERM -$(cat {job}.pid)")
            eventually(self.check_ended, job)


def power_on(*hosts: Host) -> None:
    """Returns when commands can be run there; etcd may still wait for other members."""
    for host in hosts:
        host.boot()
    for host in hosts:
        eventually(host.check_booted)


def power_off(*hosts: Host) -> None:
    for host in hosts:
        result = host.run("systemctl stop etcd && systemctl show --value --property Result etcd").strip()
        require(result == "success", f"etcd on {host.name} stops with the result {result}")
        # The shutdown may end this command too.
        host.attempt("systemctl --no-block poweroff")
    for host in hosts:
        require(host.container.wait(TIMEOUT) == 0, f"{host.name} does not power off")
