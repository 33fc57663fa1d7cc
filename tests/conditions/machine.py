"""A machine with a volume, a network namespace and one member."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from network import ADDRESSES, DOMAIN, Network, enter
from processes import Service
from syncs import Syncs

VOLUME_BYTES = 1 << 30


class Machine:
    def __init__(self, name: str, network: Network, programs: Path, certificates: Path | None, logs: Path) -> None:
        self.name = name
        self.address = ADDRESSES[name]
        self.port = network.ports[self.address]
        self.programs = programs
        self.certificates = certificates
        self.service = Service(logs / f"{name}.log")
        self.volume = make_volume(Path("/run") / name)
        self.syncs = Syncs(Path(f"/run/{name}.syncs"))

    def settings(self) -> dict[str, object]:
        scheme = "https" if self.certificates else "http"
        settings: dict[str, object] = {
            "name": self.name,
            "data-dir": self.volume / "data",
            "listen-client-urls": f"{scheme}://{self.address}:2379",
            "advertise-client-urls": f"{scheme}://{self.address}:2379",
            "listen-peer-urls": f"{scheme}://{self.address}:2380",
            "initial-advertise-peer-urls": f"{scheme}://{self.name}.{DOMAIN}:2380",
            "initial-cluster": ",".join(f"{name}={scheme}://{name}.{DOMAIN}:2380" for name in ADDRESSES),
        }
        if self.certificates:
            for prefix in ("", "peer-"):
                settings[f"{prefix}cert-file"] = self.certificates / "first.crt"
                settings[f"{prefix}key-file"] = self.certificates / "first.key"
                settings[f"{prefix}trusted-ca-file"] = self.certificates / "first-ca.crt"
                settings[f"{prefix}client-cert-auth"] = "true"
        return settings

    async def start(self) -> None:
        if not self.service.is_started:
            flags = [f"--{name}={value}" for name, value in self.settings().items()]
            command = self.syncs.wrap([str(self.programs / "etcd"), *flags])
            await self.service.start([*enter(self.name), "setpriv", "--pdeathsig", "KILL", *command])

    def signal(self, number: signal.Signals) -> None:
        if self.service.process and self.service.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.service.process.pid, number)


def make_volume(folder: Path) -> Path:
    """The image is in memory, so that the syncs of one trial do not slow down those of another."""
    image = folder.with_suffix(".ext4")
    with image.open("wb") as file:
        file.truncate(VOLUME_BYTES)
    folder.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-m0", "-E", "lazy_itable_init=1,lazy_journal_init=1", image], check=True)
    subprocess.run(["mount", "-o", "loop,noinit_itable", image, folder], check=True)
    return folder
