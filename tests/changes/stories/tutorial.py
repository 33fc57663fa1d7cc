"""The commands of the deployment tutorials that people bring along, on machines that have the package."""

import os
import re
import shutil
from pathlib import Path

from checks import FIRST_KEY
from hosts import eventually, power_off, power_on, require
from machine import CURL, DISCOVERY, MEMBER, Machine
from room import BUILT, Room
from story import story

UNIT = """[Unit]
After=network.target network-online.target
Wants=network-online.target
[Service]
Type=notify
ExecStart={program}
Restart=on-failure
RestartSec=5
LimitNOFILE=65536
[Install]
WantedBy=multi-user.target"""
MEMBERS = """\
8211f1d0f64f3269, started, infra1, http://127.0.0.1:12380, http://127.0.0.1:12379, false
91bc3c398fb3c146, started, infra2, http://127.0.0.1:22380, http://127.0.0.1:22379, false
fd422379fda50e48, started, infra3, http://127.0.0.1:32380, http://127.0.0.1:32379, false
"""


def prints(host: Machine, command: str, expected: str) -> None:
    printed = host.run(command)
    require(printed == expected, f"`{command}` prints {printed!r}, not {expected!r}")


def puts_and_gets(host: Machine, etcdctl: str) -> None:
    eventually(prints, host, f"{etcdctl} put foo bar", "OK\n")
    prints(host, f"{etcdctl} get foo", "foo\nbar\n")


def run_one_node(host: Machine) -> str:
    """Gives the directory of the unpacked tarball."""
    tarball = next(BUILT.glob("first/etcd-v*-linux-amd64.tar.gz"))
    shutil.copy(tarball, host.path("/opt"))
    folder = f"/opt/{tarball.name.removesuffix('.tar.gz')}"
    host.run(f"cd /opt && tar -xzf {tarball.name} && rm {tarball.name}")
    host.spawn("node", f"cd {folder} && nohup ./etcd > /root/etcd.log 2>&1")
    puts_and_gets(host, f"cd {folder} && ./etcdctl --endpoints=localhost:2379")
    host.run(f"test -d {folder}/default.etcd && cp {folder}/etcdctl /usr/local/bin/")
    puts_and_gets(host, "etcdctl")
    host.end("node")
    return folder


def write_unit_over_ours(host: Machine, program: str) -> None:
    host.run(f"rm /usr/lib/systemd/system/{MEMBER}")
    host.put(f"/usr/lib/systemd/system/{MEMBER}", UNIT.format(program=program))
    host.run("systemctl daemon-reload && systemctl start etcd && systemctl enable etcd")
    for _ in ("now", "after a reboot"):
        eventually(host.is_active)
        puts_and_gets(host, "etcdctl")
        prints(host, "systemctl show --value --property DropInPaths etcd", "\n")
        prints(host, "systemctl show --property Wants,Requires etcd | grep etcd-; :", "")
        prints(host, "stat --format=%U /var/lib/etcd && ls -d /default.etcd", "etcd\n/default.etcd\n")
        prints(host, "systemctl list-units --failed --plain --no-legend 'etcd*'", "")
        power_off(host)
        power_on(host)


@story
def tutorial_one_node(room: Room) -> None:
    """the tarball in /opt, and then a unit for it that is written over the package's"""
    (host,) = room.installed()
    write_unit_over_ours(host, f"{run_one_node(host)}/etcd")


@story
def tutorial_after_our_service(room: Room) -> None:
    """the same where the package's service has run, with the package's program in the unit"""
    host = room.member()
    host.run("systemctl disable --now etcd")
    run_one_node(host)
    write_unit_over_ours(host, "/usr/bin/etcd")


def procfile(token: str) -> dict[str, str]:
    cluster = ",".join(f"infra{number}=http://127.0.0.1:{number}2380" for number in (1, 2, 3))
    return {
        f"etcd{number}": f"etcd --name infra{number} "
        f"--listen-client-urls http://127.0.0.1:{number}2379 --advertise-client-urls http://127.0.0.1:{number}2379 "
        f"--listen-peer-urls http://127.0.0.1:{number}2380 --initial-advertise-peer-urls http://127.0.0.1:{number}2380 "
        f'--initial-cluster-token {token} --initial-cluster "{cluster}" --initial-cluster-state new '
        "--enable-pprof --logger=zap --log-outputs=stderr"
        for number in (1, 2, 3)
    }


def started_members(host: Machine, endpoint: str, count: int) -> str:
    members = host.run(f"etcdctl {endpoint} member list")
    require(members.count(", started, ") == count, f"{host.name} has the members {members}")
    return members


@story
def tutorial_three_on_one_machine(room: Room) -> None:
    """a Procfile with three members, beside the package's service"""
    host = room.member()
    goreman = Path(os.environ["ETCD_TOOLS_DIR"], "goreman")
    if goreman.exists():
        host.copy_program(goreman)
    else:
        room.transcript.append("a shell stands in for goreman, which `.ci/run compat` builds")
    for token in ("etcd-cluster-1", "etcd-cluster-2"):
        lines = procfile(token)
        host.put(f"/root/{token}/procfile", *(f"{name}: {command}" for name, command in lines.items()))
        start = "goreman -f procfile start" if goreman.exists() else " & ".join([*lines.values(), "wait"])
        host.spawn(token, f"cd {token} || exit\n{start}")
        members = eventually(started_members, host, "--endpoints=http://localhost:22379", 3)
        same = set(members.splitlines()) & set(MEMBERS.splitlines())
        require(members == MEMBERS if token == "etcd-cluster-1" else not same, f"{token} has the members {members}")
        host.end(token)
        eventually(host.fails, "grep --text --quiet 'name.infr[a]' /proc/[0-9]*/cmdline")
    host.holds(FIRST_KEY)


def start_by_hand(host: Machine, flags: str) -> None:
    client, peer = f"http://{host.address}:2379", f"http://{host.address}:2380"
    urls = f"--listen-client-urls {client},http://127.0.0.1:2379 --advertise-client-urls {client}"
    urls += f" --initial-advertise-peer-urls {peer} --listen-peer-urls {peer}"
    host.spawn("member", f"etcd --name {host.name} {urls} --data-dir /opt/etcd/data {flags}")


def discover(hosts: list[Machine], url: str) -> None:
    for host in hosts:
        start_by_hand(host, f"--discovery {url}")
    eventually(started_members, hosts[0], "", 3)
    endpoints = ",".join(f"http://{host.address}:2379" for host in hosts)
    health = eventually(hosts[0].run, f'etcdctl --endpoints="{endpoints}" endpoint health 2>&1')
    healthy = re.findall(r"^http://\S+ is healthy: successfully committed proposal: took = \S+$", health, re.MULTILINE)
    require(len(healthy) == 3, f"the health is {health}")


def wipe(*hosts: Machine) -> None:
    for host in hosts:
        host.end("member")
        host.run("rm -r /opt/etcd/data")


@story
def tutorial_discovery(room: Room) -> None:
    """three machines find each other through the package's discovery service, and then through an etcd"""
    *three, fourth = room.installed(4)
    fourth.run(f"systemctl enable --now {DISCOVERY}")
    url = three[0].run(f"{CURL} http://{fourth.address}:8087/new?size=3").strip()
    discover(three, url)
    start_by_hand(fourth, f"--discovery {url}")
    eventually(fourth.run, "grep -q proxy member.log")
    eventually(fourth.run, f"{CURL} http://127.0.0.1:2379/version")
    started_members(three[0], "", 3)
    wipe(fourth)
    added = eventually(three[0].run, f"etcdctl member add {fourth.name} --peer-urls http://{fourth.address}:2380")
    cluster = re.search(r"ETCD_INITIAL_CLUSTER=(\S+)", added)[1]
    start_by_hand(fourth, f"--initial-cluster {cluster} --initial-cluster-state existing")
    eventually(started_members, fourth, "", 4)
    wipe(*three, fourth)

    start_by_hand(fourth, "--enable-v2")
    url = f"http://{fourth.address}:2379/v2/keys/discovery/6c007a14875d53d9bf0ef5a6fc0257c817f0fb83"
    eventually(three[0].run, f"{CURL} {url}/_config/size value=3")
    discover(three, url)
