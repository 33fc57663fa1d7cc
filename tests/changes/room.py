"""A subnet in which one trial after the other gets new machines. Their disks are made once, and serve as layers."""

import os
import shutil
import threading
from collections.abc import Callable
from pathlib import Path

from checks import FIRST_KEY, has_backup
from hosts import LAYERS, WORK, eventually, power_off, power_on
from machine import Machine
from setups import Package

BUILT = Path(os.environ.get("PACKAGES_WORK", ""))
# The files that each format installs, and the command for that.
INSTALLATIONS = {
    "deb": (["first/*.deb"], "apt-get -qq -o Dpkg::Use-Pty=0 install /srv/*.deb"),
    "rpm": (["first/*.rpm", "stand-ins/RPMS/noarch/centos7-base-*.rpm"], "rpm --install /srv/*.rpm"),
}
# A directory that all machines of a trial have in common.
SHARE = "/mnt/share"
MAKING_SHARED_DISK = threading.RLock()


class Room:
    def __init__(self, subnet: int, package_format: str) -> None:
        self.subnet = subnet
        self.format = package_format
        self.machines: list[Machine] = []
        # What is printed with the result of the trial.
        self.transcript: list[str] = []

    def add(self, layers: list[Path]) -> Machine:
        host = Machine(layers, self.subnet, len(self.machines) + 1)
        self.machines.append(host)
        share = self.machines[0].folder / "share"
        share.mkdir(exist_ok=True)
        host.nspawn_options.append(f"--bind={share}:{SHARE}")
        return host

    def clear(self) -> None:
        while self.machines:
            self.machines.pop().destroy()

    def install(self, host: Machine) -> None:
        patterns, command = INSTALLATIONS[self.format]
        for pattern in patterns:
            shutil.copy(next(BUILT.glob(pattern)), host.path("/srv"))
        host.run(f"{command} && rm /srv/*.{self.format}")

    def shared_disk(self, name: str, layers: list[Path], fill: Callable[[Machine], None]) -> list[Path]:
        disk = WORK / f"{self.format}-{name}"
        with MAKING_SHARED_DISK:
            if not disk.exists():
                host = self.add(layers)
                power_on(host)
                fill(host)
                power_off(host)
                # Each copy is another machine.
                host.write("/etc/machine-id", "")
                self.machines.pop().destroy(disk)
        return [disk, *layers]

    def package_layers(self) -> list[Path]:
        return [LAYERS / "package"] if self.format == "deb" else self.shared_disk("package", [], self.install)

    def boot(self, layers: list[Path], count: int = 1) -> list[Machine]:
        hosts = [self.add(layers) for _ in range(count)]
        power_on(*hosts)
        return hosts

    def installed(self, count: int = 1) -> list[Machine]:
        """Machines on which etcd has never run."""
        return self.boot(self.package_layers(), count)

    def member(self) -> Machine:
        """A single member on localhost that serves, and has data."""

        def fill(host: Machine) -> None:
            host.run(f"systemctl enable --now etcd && etcdctl put {FIRST_KEY} {FIRST_KEY}")
            eventually(has_backup, host)

        (host,) = self.boot(self.shared_disk("member", self.package_layers(), fill))
        eventually(host.is_active)
        return host

    def cluster(self) -> list[Machine]:
        """Three members that were grown with tokens, with authentication. Their disks hold their addresses."""
        disks = [WORK / f"{self.format}-cluster-{self.subnet}-{number}" for number in (1, 2, 3)]
        if not disks[0].exists():
            hosts = self.installed(3)
            Package(hosts).bootstrap()
            hosts[0].run(f"etcdctl put {FIRST_KEY} {FIRST_KEY}")
            for host in hosts:
                eventually(has_backup, host)
            power_off(*hosts)
            for disk in disks:
                self.machines.pop(0).destroy(disk)
        hosts = [self.add([disk, *self.package_layers()]) for disk in disks]
        power_on(*hosts)
        for host in hosts:
            host.ip, host.data = host.address, f"/var/lib/etcd/{host.name}"
            eventually(host.is_active)
        return hosts
