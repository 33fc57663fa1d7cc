"""The machines of one side of a scenario: their settings, and what the operator knows of them."""

import asyncio
import signal
from dataclasses import dataclass, field
from pathlib import Path

from certificates import HOSTS, Certificates
from gateway import Gateway
from processes import Failure, Service
from scenario import Settings
from writer import Writer


@dataclass(frozen=True)
class Side:
    programs: Path
    certificates: Certificates
    is_reference: bool


@dataclass
class Facts:
    """What has happened to a member. These facts decide whether it may be refused."""

    has_served: bool = False
    is_emptied: bool = False
    is_older: bool = False
    is_moved: bool = False
    is_overlaid: bool = False


@dataclass(eq=False)
class Member:
    name: str
    directory: Path
    service: Service
    gateway: Gateway
    client_port: int
    peer_port: int
    peer_scheme: str
    has_peer_files: bool
    host: str = HOSTS[0]
    certificate: str = "first"
    trusted: str = "first-ca"
    state: str = "new"
    is_learner: bool = False
    is_forced: bool = False
    # The peer URL in the cluster's member list, which a change of the settings does not reach.
    listed_url: str = ""
    proxy: asyncio.Server | None = None
    facts: Facts = field(default_factory=Facts)
    # The keys that its directory, and the cold backup of it, are known to hold.
    keys: frozenset[str] = frozenset()
    backup_keys: frozenset[str] = frozenset()

    @property
    def peer_url(self) -> str:
        return f"{self.peer_scheme}://{self.host}:{self.peer_port}"

    async def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self.is_forced = False
        if self.proxy:
            self.proxy.close()
        await self.service.stop(how)


class ProcessCluster:
    def __init__(self, side: Side, settings: Settings, folder: Path, ports: range) -> None:
        self.side = side
        self.settings = settings
        self.folder = folder
        self.ports = iter(ports)
        self.tls = side.certificates.client if settings.tls else None
        self.machines: dict[str, Member] = {}
        self.members = [self.machine(f"m{number + 1}") for number in range(settings.members)]
        self.writer = Writer()
        self.given_up: frozenset[str] = frozenset()
        self.last_step_seconds = 0.0
        self.snapshot_keys: frozenset[str] = frozenset()
        self.refusals: list[str] = []
        self.deadline = (30 if side.is_reference else 60) + 6 * settings.election_seconds

    def free_port(self) -> int:
        if port := next(self.ports, None):
            return port
        raise Failure("the scenario needs too many ports")

    def machine(self, name: str) -> Member:
        if name not in self.machines:
            client_port = self.free_port()
            member = Member(
                name=name,
                directory=self.folder / "data" / name,
                service=Service(self.folder / f"{name}.log"),
                gateway=Gateway(HOSTS[0], client_port, self.tls),
                client_port=client_port,
                peer_port=self.free_port(),
                peer_scheme="https" if self.tls else "http",
                has_peer_files=self.settings.tls,
            )
            member.listed_url = member.peer_url
            self.machines[name] = member
        return self.machines[name]

    def voters(self) -> list[Member]:
        return [member for member in self.members if not member.is_learner]

    def started_voters(self) -> list[Member]:
        return [member for member in self.voters() if member.service.is_started]

    def identity(self, member: Member) -> dict[str, str]:
        """The settings that a start and a restore have in common."""
        return {
            "name": member.name,
            "data-dir": str(member.directory),
            "initial-advertise-peer-urls": member.peer_url,
            "initial-cluster": ",".join(f"{other.name}={other.peer_url}" for other in self.members),
        }

    def tls_files(self, prefix: str, certificate: str, trusted: str) -> dict[str, str]:
        return {
            f"{prefix}cert-file": str(self.side.certificates.certificate(certificate)),
            f"{prefix}key-file": str(self.side.certificates.key(certificate)),
            f"{prefix}trusted-ca-file": str(self.side.certificates.certificate(trusted)),
            f"{prefix}client-cert-auth": "true",
        }

    def configuration(self, member: Member) -> dict[str, str]:
        settings = self.identity(member) | {
            "initial-cluster-state": member.state,
            "listen-peer-urls": member.peer_url,
            "listen-client-urls": member.gateway.url,
            "advertise-client-urls": member.gateway.url,
            "election-timeout": str(1000 * self.settings.election_seconds),
            # Heartbeats take most of the CPU time of a scenario.
            "heartbeat-interval": "200" if self.settings.election_seconds == 1 else "500",
        }
        if self.tls:
            settings |= self.tls_files("", "first", "first-ca")
        if member.has_peer_files:
            settings |= self.tls_files("peer-", member.certificate, member.trusted)
        if member.is_forced:
            settings["force-new-cluster"] = "true"
        return settings

    async def start(self, member: Member, overrides: dict[str, str] | None = None) -> None:
        if member.service.is_started:
            return
        if member.proxy:
            member.proxy.close()
        member.gateway = Gateway(member.host, member.client_port, self.tls)
        settings = self.configuration(member) | (overrides or {})
        await member.service.start([str(self.side.programs / "etcd"), *as_flags(settings)])


def as_flags(settings: dict[str, str]) -> list[str]:
    return [f"--{name}={value}" for name, value in settings.items()]
