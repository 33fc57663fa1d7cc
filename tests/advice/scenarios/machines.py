"""Owners, modes, disks, clocks and open ports."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster import HostCluster
from hosts import Host, eventually, require
from scenario import scenario

LIBRARIES = Path(__file__).resolve().parents[2] / "it" / "support"


@contextmanager
def preloaded(cluster: HostCluster, host: Host, library: str, variables: str) -> Iterator[None]:
    """Runs the service with a library of the process tests."""
    file = f"/opt/{library}.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", host.path(file), LIBRARIES / f"{library}.c"], check=True)
    drop_in = "/etc/systemd/system/etcd.service.d/fault.conf"
    host.write(drop_in, f"[Service]\nEnvironment=LD_PRELOAD={file} ETCD_HARDEN_PROCESS=false {variables}\n")
    host.run("systemctl daemon-reload && systemctl restart etcd")
    cluster.wait_until_whole()
    yield
    host.run(f"rm {drop_in} && systemctl daemon-reload && systemctl restart etcd")


@scenario("own-files", "restart", where=lambda setup: setup.user != "root")
def files_of_root(cluster: HostCluster) -> None:
    """the store belongs to root, as after a start by hand"""
    db3 = cluster.hosts[2]
    cluster.setup.stop(db3)
    db3.run(f"chown -R root: {cluster.setup.data_dir(db3)}/member && ! systemctl start etcd")
    cluster.resolve(db3, "service", "own-files", "restart")


@scenario("protect-key", "restart", where=lambda setup: setup.has_unit and setup.has_tls)
def open_key(cluster: HostCluster) -> None:
    """the member's key belongs to root, and everybody can read it"""
    db3 = cluster.hosts[2]
    key = "/etc/etcd/pki/server.key" if cluster.setup.has_our_ca else cluster.setup.settings(db3)["key-file"]
    cluster.setup.stop(db3)
    db3.run(f"chown root: {key} && chmod 644 {key}")
    cluster.resolve(db3, "service", "protect-key", "restart")
    require(db3.path(key).stat().st_mode & 0o077 == 0, "others can still read the key")


@scenario("show-load", where=lambda setup: setup.has_unit)
def slow_disk(cluster: HostCluster) -> None:
    """a member's syncs are slow; the command only shows the clients"""
    db3 = cluster.hosts[2]
    with preloaded(cluster, db3, "shim", f"SHIM_ROOT={cluster.setup.data_dir(db3)} SHIM_SYNC_MS=50"):
        with cluster.following(db3, cluster.advised(db3, "disk-slow", "show-load")) as output:
            eventually(lambda: require("w/" in output.read_text(), f"the writer is not shown: {output.read_text()}"))
        cluster.wait_until_whole()
    cluster.wait_until_gone(db3, "disk-slow")


@scenario("sync-clock", where=lambda setup: setup.has_unit)
def wrong_clock(cluster: HostCluster) -> None:
    """a member's clock is ahead; the host's time service is a stand-in that ends the offset"""
    db1, _, db3 = cluster.hosts
    db3.write("/opt/offset", "200")
    unit = "[Service]\nExecStart=truncate --size=0 /opt/offset\n[Install]\nWantedBy=multi-user.target\n"
    db3.write("/etc/systemd/system/clock.service", unit)
    db3.write("/etc/systemd/ntp-units.d/clock.list", "clock.service\n")
    with preloaded(cluster, db3, "clock", "CLOCK_OFFSET=/opt/offset"):
        cluster.follow(db3, cluster.advised(db1, "clock", "sync-clock"))
        cluster.wait_until_gone(db1, "clock")


@scenario("enable-authentication", where=lambda setup: not setup.has_tls, is_final=True)
def open_access(cluster: HostCluster) -> None:
    """everybody may read and write"""
    db1 = cluster.hosts[0]
    cluster.follow(db1, cluster.advised(db1, "no-authentication", "enable-authentication"), typed="secret\nsecret\n")
    db1.run("! etcdctl get key")
    db1.variables["ETCDCTL_USER"] = "root:secret"
    eventually(lambda: cluster.log_in("root", "secret"))
    cluster.wait_until_gone(db1, "no-authentication")


@scenario(where=lambda setup: not setup.has_tls, is_final=True)
def plaintext(cluster: HostCluster) -> None:
    """the ports have no TLS; the operator changes the URLs, with certificates as in the runbook"""
    db1 = cluster.hosts[0]
    setup = cluster.setup
    cluster.wait_for_summary(db1, "Other machines can connect to etcd without TLS")
    db1.run("! etcd init")
    cluster.follow(db1, "etcd cert init")
    cluster.restart(db1)
    folder = "/etc/ssl/etcd"
    files = {}
    for prefix, purpose, ca in (("", "server", "client"), ("peer-", "peer", "peer")):
        names = {"cert-file": f"{purpose}.crt", "key-file": f"{purpose}.key", "trusted-ca-file": f"{ca}-ca.crt"}
        files |= {prefix + name: f"{folder}/{file}" for name, file in names.items()}
    for host in cluster.hosts:
        for purpose in ("server", "peer"):
            db1.run(f"etcd cert issue {purpose} {host.name} --san {host.address} --out {host.name}")
        db1.run(f"cp /etc/etcd/pki/ca.crt /etc/etcd/pki/clients/admin.* {host.name}")
        shutil.copytree(db1.path(f"/root/{host.name}"), host.path(folder))
        host.run(f"chown -R {setup.user} {folder}")
    cluster.configure(files, *cluster.hosts)
    setup.has_tls = True
    for host in cluster.hosts:
        url = setup.url(host, 2380)
        db1.run(f"etcdctl member update {cluster.member_id(host):x} --peer-urls {url}")
        cluster.configure({"listen-peer-urls": url, "initial-advertise-peer-urls": url}, host)
    for host in cluster.hosts:
        setup.configure(host, {"listen-client-urls": setup.url(host), "advertise-client-urls": setup.url(host)})
        setup.export_connection(host)
        setup.stop(host)
        setup.start(host)
    cluster.load_certificate()
    cluster.wait_until_gone(db1, "plaintext")
