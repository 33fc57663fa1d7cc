"""Machines with a systemd of their own, on one network with this process."""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

SUPPORT = Path(__file__).resolve().parent.parent / "packages" / "support.sh"
TIMEOUT = int(os.environ.get("ADVICE_TIMEOUT", "90"))
Value = TypeVar("Value")


class Failure(Exception):
    """Something that must hold does not."""


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise Failure(otherwise)


def eventually(attempt: Callable[[], Value], timeout: float = TIMEOUT) -> Value:
    deadline = time.monotonic() + timeout
    pause = 0.1
    while True:
        try:
            return attempt()
        except Failure:
            if time.monotonic() > deadline:
                raise
        time.sleep(pause)
        pause = min(pause * 1.5, 2)


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def make_network() -> None:
    ip("link add wire address 02:00:00:00:00:01 type bridge")
    ip("addr add 10.0.0.254/16 dev wire")
    ip("link set wire up")


class Host:
    def __init__(self, work: Path, layer: str, cluster: int, number: int) -> None:
        self.name = f"db{number}"
        self.address = f"10.0.{cluster}.{number}"
        self.label = f"host{cluster}-{number}"
        self.folder = work / self.label
        self.root = self.folder / "root"
        self.variables = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root"}
        self.systemd = ""
        for folder in ("root", "upper", "work"):
            (self.folder / folder).mkdir(parents=True)
        layers = f"lowerdir={work / layer}:{work}/base,upperdir={self.folder}/upper,workdir={self.folder}/work"
        subprocess.run(["mount", "-t", "overlay", "-o", layers, "overlay", self.root], check=True)
        self.write("/etc/hostname", f"{self.label}\n")
        names = "".join(f"10.0.{cluster}.{each} host{cluster}-{each}\n" for each in range(1, 5))
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{names}")
        ip(f"netns add {self.label}")
        ip(f"link add {self.label} up master wire type veth peer name host0 netns {self.label}")
        for command in ("link set lo up", "link set host0 up", f"addr add {self.address}/16 dev host0"):
            ip(f"-n {self.label} {command}")
        boot = ["bash", "-c", '. "$0" && container "$@"', str(SUPPORT), f"{work.name}/{self.label}", "--boot"]
        boot += [f"--machine={self.label}", f"--directory={self.root}", "--resolv-conf=off", "--link-journal=no"]
        boot += [f"--network-namespace-path=/run/netns/{self.label}"]
        with (self.folder / "console").open("w") as console:
            self.container = subprocess.Popen(boot, stdout=console, stderr=console)

    def check_booted(self) -> None:
        find = ["bash", "-c", '. "$0" && first_process "$1"', str(SUPPORT), str(self.container.pid)]
        self.systemd = self.systemd or subprocess.run(find, capture_output=True, text=True, check=False).stdout.strip()
        require(self.systemd, f"{self.name} does not boot: {(self.folder / 'console').read_text()}")
        self.run("systemctl is-active basic.target")

    def destroy(self) -> None:
        if self.systemd and self.container.poll() is None:
            os.kill(int(self.systemd), signal.SIGKILL)
        else:
            self.container.terminate()
        self.container.wait()
        subprocess.run(["umount", "--lazy", self.root], check=True)
        shutil.rmtree(self.folder / "upper")

    def path(self, inside: str) -> Path:
        return self.root / inside.lstrip("/")

    def write(self, file: str, text: str) -> None:
        self.path(file).parent.mkdir(parents=True, exist_ok=True)
        self.path(file).write_text(text)

    def attempt(self, command: str, typed: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a line in a shell of root. With `typed`, that has a terminal, at which the text is entered."""
        enter = ["nsenter", "--target", self.systemd, "--all", "env", "--ignore-environment", "--chdir=/root"]
        enter += [f"{name}={value}" for name, value in self.variables.items()]
        shell = ["sh", "-c", command] if typed is None else ["script", "-qec", command, "/dev/null"]
        line = [*enter, "timeout", "--verbose", "--kill-after=5", str(TIMEOUT), *shell]
        return subprocess.run(line, input=typed or "", capture_output=True, text=True, check=False)

    def run(self, command: str, typed: str | None = None, exit_code: int = 0) -> str:
        result = self.attempt(command, typed)
        output = result.stdout + result.stderr
        require(
            result.returncode == exit_code, f"on {self.name}, `{command}` exits with {result.returncode}:\n{output}"
        )
        return result.stdout

    def spawn(self, job: str, command: str) -> None:
        """Runs a line that keeps its terminal. Its output goes to /root/JOB.log."""
        self.write(f"/root/{job}.sh", command)
        self.run(f"setsid sh {job}.sh </dev/null >>{job}.log 2>&1 & echo $! >{job}.pid")

    def check_ended(self, job: str) -> None:
        require(self.attempt(f"kill -0 -$(cat {job}.pid)").returncode, f"on {self.name}, {job} still runs")

    def end(self, job: str) -> None:
        if self.path(f"/root/{job}.pid").exists():
            self.attempt(f"kill -TERM -$(cat {job}.pid)")
            eventually(lambda: self.check_ended(job))
