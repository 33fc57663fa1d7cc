"""What the services ask of their machine."""

import re

from checks import FIRST_KEY, stays_well
from hosts import eventually, power_off, power_on, require
from machine import ARCHIVE, DISCOVERY, ISSUER
from room import Room
from story import story

# The score of `systemd-analyze security etcd.service` under systemd 252. Lower is better.
MAX_EXPOSURE = 1.4
MAX_DATA_MIB = 400


@story
def boot_without_peers(room: Room) -> None:
    """a member whose peers are down lets the boot end, and joins when they return"""
    host, *peers = room.cluster()
    host.drop_in("TimeoutStartSec=5")
    power_off(host, *peers)
    power_on(host)
    eventually(host.is_active, "multi-user.target")
    host.fails("systemctl is-active etcd")
    power_on(*peers)
    eventually(host.is_active)
    eventually(host.run, "etcdctl put joined joined")
    host.holds(FIRST_KEY)


@story
def unchanged(room: Room) -> None:
    """the services as they are shipped: their exposure, and the memory that they reserve"""
    host = room.member()
    report = host.run("systemd-analyze security --no-pager etcd.service")
    exposure = float(re.search(r"exposure level for etcd.service: ([\d.]+)", report)[1])
    room.transcript.append(f"exposure {exposure}")
    require(exposure <= MAX_EXPOSURE, f"the exposure is above {MAX_EXPOSURE}:\n{report}")
    for unit in (ARCHIVE, DISCOVERY):
        host.enable(unit)
        host.run(f"systemctl start {unit}")
    stays_well(host, host, set())
    for unit in sorted({*host.services, ISSUER}):
        size = int(host.run(f"grep VmData /proc/{host.show('MainPID', unit)}/status").split()[1]) // 1024
        room.transcript.append(f"{unit} maps {size} MiB")
        require(size < MAX_DATA_MIB, f"{unit} has {size} MiB of writable private mappings")
