"""Clusters that are formed on changed services."""

from certificates import own_certificates
from checks import FIRST_KEY, stays_well
from hosts import eventually
from room import Room
from setups import as_flags, member_token
from story import story
from table import CHANGES


@story
def cluster_in_flags(room: Room) -> None:
    """three members whose ExecStart= has their own certificates and --initial-cluster"""
    hosts = room.installed(3)
    cluster = ",".join(f"{host.name}=https://{host.address}:2380" for host in hosts)
    for host in hosts:
        host.ip = host.address
        settings = own_certificates(host, "/etc/ssl/etcd") | {"name": host.name, "initial-cluster": cluster}
        settings |= dict.fromkeys(("listen-client-urls", "advertise-client-urls"), f"https://{host.ip}:2379")
        settings |= dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), f"https://{host.ip}:2380")
        host.exec_start(*as_flags(settings))
        host.run("systemctl enable etcd && systemctl start --no-block etcd")
    eventually(hosts[0].run, f"etcdctl put {FIRST_KEY} {FIRST_KEY}")
    stays_well(hosts[1], hosts[0], set())


@story
def join_after_changes(room: Room) -> None:
    """the issuer adds a member through a client port that only a drop-in of mode 640 names"""
    first, second = room.installed(2)
    first.run(f"etcd init --name {first.name} --address {first.address} --now && etcdctl put {FIRST_KEY} {FIRST_KEY}")
    first.ip = first.address
    for name in ("umask-027", "port-in-flags"):
        CHANGES[name].steps(first)
    first.run("systemctl restart etcd")
    CHANGES["another-user"].steps(second)
    second.run(f"etcd join {member_token(first, second)} --now")
    stays_well(second, first, set())
