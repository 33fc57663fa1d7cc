"""Each role and each waiting state outlasts several periods of a shortened watchdog."""

import time

from checks import FIRST_KEY
from hosts import eventually, require
from machine import ARCHIVE, CURL, DISCOVERY, ISSUER, MEMBER, Machine
from room import SHARE, Room
from setups import member_token
from story import story

PERIOD = 2
PERIODS = 3
Services = dict[str, tuple[Machine, str]]


def shorten(host: Machine, *units: str) -> None:
    for unit in units:
        host.drop_in(f"WatchdogSec={PERIOD}", unit=unit)


def outlast(room: Room, services: Services) -> None:
    """The keys say in which role or state each service is."""
    before = {role: host.show("MainPID", unit) for role, (host, unit) in services.items()}
    time.sleep(PERIOD * PERIODS)
    for role, (host, unit) in services.items():
        has_run = before[role] != "0" and host.show("MainPID", unit) == before[role]
        require(
            has_run and host.show("NRestarts", unit) == "0", f"{unit} on {host.name} does not keep running as {role}"
        )
    room.transcript.append(f"kept running: {', '.join(services)}")


def says(host: Machine, words: str) -> None:
    status = host.show("StatusText")
    require(words in status, f"{host.name} says {status!r}, not {words!r}")


def start_without_tls(host: Machine, *assignments: str) -> None:
    client, peer = f"http://{host.address}:2379", f"http://{host.address}:2380"
    host.edit("REQUIRE_TLS=false", "PKI_DIR=", f"NAME={host.name}", *assignments)
    host.edit("LISTEN_CLIENT_URLS=http://0.0.0.0:2379", f"ADVERTISE_CLIENT_URLS={client}")
    host.edit(f"LISTEN_PEER_URLS={peer}", f"INITIAL_ADVERTISE_PEER_URLS={peer}")
    host.variables["ETCDCTL_ENDPOINTS"] = client
    host.run("systemctl start --no-block etcd")


@story
def watchdog_of_members(room: Room) -> None:
    """leader and followers, issuers, and archives that write or stand by; a member without a quorum, and one that waits at its start"""
    hosts = first, *others = room.cluster()
    first.fails(f"systemctl cat {ARCHIVE} | grep ^WatchdogSec=")
    room.transcript.append(f"{ARCHIVE} has no watchdog, and must only keep running")
    services: Services = {}
    since = hosts[-1].now()
    for host in hosts:
        shorten(host, MEMBER, ISSUER)
        host.run(f"chown etcd: {SHARE} && chmod 700 {SHARE} && mount --bind {SHARE} {host.archive}")
        host.run(f"systemctl restart {MEMBER} {ARCHIVE}")
        eventually(host.run, f"etcdctl archive list --archive {host.archive} | grep restorable")
        services |= {
            f"{unit.removesuffix('.service')} of {host.name}": (host, unit) for unit in (MEMBER, ISSUER, ARCHIVE)
        }
    eventually(hosts[-1].has_logged, ARCHIVE, since, "stands by")
    outlast(room, services)

    def on_first(state: str) -> Services:
        return {f"{unit.removesuffix('.service')} {state}": (first, unit) for unit in (MEMBER, ISSUER, ARCHIVE)}

    for host in others:
        host.stop()
    eventually(says, first, "quorum")
    outlast(room, on_first("without a quorum"))
    first.run("systemctl stop etcd && systemctl start --no-block etcd")
    eventually(says, first, "quorum")
    outlast(room, on_first("waiting at the start"))
    others[0].run("systemctl start etcd")
    eventually(first.holds, FIRST_KEY)


@story
def watchdog_of_other_roles(room: Room) -> None:
    """the discovery service, a member that waits for it, a learner, and proxies with and without members"""
    hosts = first, second, extra, proxy, learner = room.installed(5)
    for host in hosts:
        shorten(host, MEMBER)
    shorten(first, DISCOVERY)
    first.run(f"systemctl start {DISCOVERY}")
    discovery = "DISCOVERY=" + first.run(f"{CURL} http://{first.address}:8087/new?size=2").strip()
    start_without_tls(first, discovery)
    start_without_tls(proxy, "PROXY=on", f"INITIAL_CLUSTER={first.name}=http://{first.address}:2380")
    eventually(says, first, "waiting")
    eventually(proxy.run, "test $(systemctl show --value --property MainPID etcd) != 0")
    waiting = {"member in discovery": (first, MEMBER), "proxy without members": (proxy, MEMBER)}
    outlast(room, {"discovery service": (first, DISCOVERY), **waiting})

    start_without_tls(second, discovery)
    eventually(second.is_active)
    start_without_tls(extra, discovery)
    added = eventually(
        first.run, f"etcdctl member add {learner.name} --learner --peer-urls http://{learner.address}:2380"
    )
    start_without_tls(learner, *(line.removeprefix("ETCD_") for line in added.splitlines() if line.startswith("ETCD_")))
    for host, role in ((extra, "proxy"), (proxy, "proxy"), (learner, "learner")):
        eventually(host.is_active)
        eventually(says, host, role)
    roles = {"member": first, "proxy beyond the size": extra, "proxy": proxy, "learner": learner}
    outlast(room, {role: (host, MEMBER) for role, host in roles.items()})


@story
def watchdog_of_standbys(room: Room) -> None:
    """a standby member, and an issuer that stands by for one that was started by hand"""
    first, standby = room.installed(2)
    for host in (first, standby):
        shorten(host, MEMBER, ISSUER)
    first.run(f"etcd init --name {first.name} --address {first.address} --now")
    standby.run(f"etcd join {member_token(first, standby, '--standby')} --now")
    eventually(says, standby, "standby")
    first.run(f"systemctl stop {ISSUER}")
    as_issuer = "setpriv --reuid=etcd-issuer --regid=etcd-issuer --clear-groups"
    first.spawn("issuer", f"cd / && {as_issuer} etcd cert serve --pki-dir /etc/etcd/pki-issuer")
    eventually(first.run, "grep 'serving certificates' issuer.log")
    first.run(f"systemctl start {ISSUER}")
    first.shows("StatusText", "another issuer", ISSUER)
    outlast(room, {"standby member": (standby, MEMBER), "issuer that stands by": (first, ISSUER)})


@story
def watchdog_on_full_disk(room: Room) -> None:
    """a member that waits for space at its start"""
    host = room.member()
    shorten(host, MEMBER)
    host.stop()
    host.run(f"mv {host.data} /root/data && mount -t tmpfs -o size=200m,mode=700 small /var/lib/etcd")
    host.run(f"mv /root/data {host.data} && chown etcd: /var/lib/etcd")
    host.fails("cat /dev/zero >/var/lib/etcd/ballast", "No space left")
    host.run("systemctl start --no-block etcd")
    eventually(says, host, "space")
    outlast(room, {"member without space": (host, MEMBER)})
    host.run("rm /var/lib/etcd/ballast")
    eventually(host.holds, FIRST_KEY)


@story
def watchdog_of_other_commands(room: Room) -> None:
    """the gateway and the gRPC proxy in ExecStart="""
    hosts = member, gateway, proxy = room.installed(3)
    start_without_tls(member)
    for host, command in ((gateway, "gateway"), (proxy, "grpc-proxy")):
        shorten(host, MEMBER)
        host.exec_start(f"{command} start --endpoints {member.address}:2379 --listen-addr {host.address}:2379")
        start_without_tls(host)
    for host in hosts:
        eventually(host.is_active)
        eventually(member.run, f"ETCDCTL_ENDPOINTS=http://{host.address}:2379 etcdctl put through {host.name}")
    outlast(room, {"gateway": (gateway, MEMBER), "gRPC proxy": (proxy, MEMBER)})
