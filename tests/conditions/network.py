"""A switch between TUN devices, and two name servers. Not every kernel has netem, so the switch delays packets."""

import asyncio
import fcntl
import heapq
import ipaddress
import itertools
import os
import socket
import struct
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
MTU = 65000
ADDRESSES = {"m1": "10.9.0.1", "m2": "10.9.0.2", "m3": "10.9.0.3"}
DOMAIN = "cluster.test"
# These are also the client's addresses.
NAME_SERVERS = ["10.9.0.53", "10.9.0.54"]
DEAD_IPV4 = ["10.9.0.8", "10.9.0.9"]
DEAD_IPV6 = "2001:db8::dead"
RECORD_TYPES = {4: 1, 6: 28}


@dataclass
class Port:
    """A machine's connection to the switch, and what is wrong with it."""

    device: int
    round_trip: float = 0
    lookup_seconds: float = 0
    silent_name_servers: int = 0
    dead_addresses: list[str] = field(default_factory=list)


def ip(commands: list[str], *prefix: str) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def enter(name: str) -> list[str]:
    return ["nsenter", f"--net=/run/netns/{name}"]


class Network:
    """Needs a network namespace and a /run of its own."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.delayed: list[tuple[float, int, Port, bytes]] = []
        self.numbers = itertools.count()
        self.client = self.open("client")
        self.ports = dict.fromkeys(NAME_SERVERS, self.client)
        ip(configuration("client", NAME_SERVERS))
        for number, (name, address) in enumerate(ADDRESSES.items(), 1):
            self.ports[address] = self.open(name)
            ip([f"netns add {name}", f"link set {name} netns {name}"])
            ip([*configuration(name, [address]), f"address add 2001:db8::{number}/64 dev {name}"], *enter(name))
        for address in NAME_SERVERS:
            server = socket.socket(type=socket.SOCK_DGRAM)
            server.bind((address, 53))
            self.loop.add_reader(server, self.resolve, server, NAME_SERVERS.index(address))
        use_name_servers()

    def open(self, name: str) -> Port:
        port = Port(os.open("/dev/net/tun", os.O_RDWR))
        fcntl.ioctl(port.device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        self.loop.add_reader(port.device, self.forward, port)
        return port

    def forward(self, source: Port) -> None:
        packet = os.read(source.device, MTU)
        target = self.ports.get(socket.inet_ntoa(packet[16:20])) if packet[0] >> 4 == 4 else None
        if not target:
            return
        delay = max(source.round_trip, target.round_trip) / 2
        if not delay or self.client in (source, target):
            os.write(target.device, packet)
            return
        # The loop's timers do not keep the order of packets that are due at the same time.
        heapq.heappush(self.delayed, (self.loop.time() + delay, next(self.numbers), target, packet))
        self.loop.call_later(delay, self.deliver)

    def deliver(self) -> None:
        _, _, target, packet = heapq.heappop(self.delayed)
        os.write(target.device, packet)

    def resolve(self, server: socket.socket, position: int) -> None:
        query, sender = server.recvfrom(512)
        asker = self.ports[sender[0]]
        if position < asker.silent_name_servers:
            return
        question = query[12 : query.index(0, 12) + 5]
        own = ADDRESSES.get(question[1 : 1 + question[0]].decode())
        addresses = map(ipaddress.ip_address, [*self.ports[own].dead_addresses, own] if own else [])
        kind = int.from_bytes(question[-4:-2])
        found = [address.packed for address in addresses if RECORD_TYPES[address.version] == kind]
        records = [struct.pack(">HHHIH", 0xC00C, kind, 1, 1, len(address)) + address for address in found]
        header = query[:2] + struct.pack(">HHHHH", 0x8180 if own else 0x8183, 1, len(records), 0, 0)
        self.loop.call_later(asker.lookup_seconds, server.sendto, header + question + b"".join(records), sender)


def configuration(device: str, addresses: list[str]) -> list[str]:
    # Within a subnet, glibc would sort the addresses of a name by their likeness to the machine's own.
    commands = [f"address add {address}/32 dev {device}" for address in addresses]
    return [*commands, "link set lo up", f"link set {device} mtu {MTU} up", f"route add 10.9.0.0/24 dev {device}"]


def use_name_servers() -> None:
    own, system = Path("/run/resolv.conf"), Path("/etc/resolv.conf").resolve()
    own.write_text("".join(f"nameserver {address}\n" for address in NAME_SERVERS))
    if system.is_relative_to("/run"):
        system.parent.mkdir(parents=True, exist_ok=True)
        system.touch()
    subprocess.run(["mount", "--bind", own, system], check=True)
