"""A switch between TUN devices that delays packets, since not every kernel has netem."""

import collections
import fcntl
import os
import select
import socket
import struct
import threading
import time

from support import run

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
# Seconds, in each direction.
DELAY = 0.005


class Network:
    def __init__(self, addresses):
        self.ports = {socket.inet_aton(address): open_tun(device_of(address)) for address in addresses}
        threading.Thread(target=self.forward, daemon=True).start()

    def connect(self, address, pid):
        """Gives the address to the network namespace of a process."""
        device = device_of(address)
        run(f"ip link set {device} netns {pid}")
        for command in (f"address add {address}/24 dev {device}", f"link set {device} up", "link set lo up"):
            run(f"nsenter --target {pid} --net ip {command}")

    def forward(self):
        queue = collections.deque()
        while True:
            timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
            for source in select.select(self.ports.values(), [], [], timeout)[0]:
                packet = os.read(source, 65536)
                is_ipv4, destination = packet[0] >> 4 == 4, packet[16:20]
                if is_ipv4 and destination in self.ports:
                    queue.append((time.monotonic() + DELAY, self.ports[destination], packet))
            while queue and queue[0][0] <= time.monotonic():
                _, port, packet = queue.popleft()
                os.write(port, packet)


def device_of(address):
    return "tun" + address.rsplit(".", 1)[1]


def open_tun(name):
    port = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(port, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return port
