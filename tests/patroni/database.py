"""Two PostgreSQL nodes under Patroni, whose timing is the default and whose replication is synchronous."""

import json
import os
import shutil
import tempfile
import time
import urllib.request

from support import WORK, Daemon, eventually, require

USER, PASSWORD, NAMESPACE = "patroni", "patronipw", "/service/"
PORTS = {"pg1": 5432, "pg2": 5433}
API_PORTS = {"pg1": 8008, "pg2": 8009}
PKI = WORK / "patroni-pki"


def install_certificates(ca, certificate, key):
    """Replaces the three files at once. Patroni reads them for each new connection."""
    folder = tempfile.mkdtemp(prefix="patroni-pki-", dir=WORK)
    for source, name in ((ca, "ca.crt"), (certificate, "client.crt"), (key, "client.key")):
        shutil.copy(source, f"{folder}/{name}")
    os.symlink(folder, f"{PKI}.new")
    os.replace(f"{PKI}.new", PKI)


def settings_with_login(hosts):
    """How Patroni reaches these members with the files of `install_certificates`."""
    return {
        "protocol": "https",
        "hosts": [f"{host.address}:2379" for host in hosts],
        "username": USER,
        "password": PASSWORD,
        "cacert": f"{PKI}/ca.crt",
        "cert": f"{PKI}/client.crt",
        "key": f"{PKI}/client.key",
    }


def configuration(name, etcd3):
    api, postgres = f"127.0.0.1:{API_PORTS[name]}", f"127.0.0.1:{PORTS[name]}"
    return {
        "scope": "shop",
        "namespace": NAMESPACE,
        "name": name,
        "restapi": {"listen": api, "connect_address": api},
        "etcd3": etcd3,
        "bootstrap": {"dcs": {"synchronous_mode": True}, "initdb": ["no-sync", "data-checksums"]},
        "postgresql": {
            "listen": postgres,
            "connect_address": postgres,
            "data_dir": f"{WORK}/{name}",
            "bin_dir": os.environ["POSTGRES_DIR"],
            "pgpass": f"{WORK}/{name}.pgpass",
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
            "parameters": {"unix_socket_directories": "", "shared_buffers": "16MB", "fsync": "off"},
            "basebackup": {"checkpoint": "fast"},
        },
        "watchdog": {"mode": "off"},
    }


def api(name, path, body=None):
    data = json.dumps(body).encode() if body else None
    with urllib.request.urlopen(f"http://127.0.0.1:{API_PORTS[name]}{path}", data, timeout=60) as response:
        return response.read()


def states():
    return {name: json.loads(api(name, "/patroni")) for name in PORTS}


def start_patroni(name, etcd3):
    file = WORK / f"{name}.yml"
    file.write_text(json.dumps(configuration(name, etcd3)))
    # PostgreSQL refuses to run as root.
    as_nobody = "unshare --user --map-user=65534 --map-group=65534"
    return Daemon(name, f"{as_nobody} {os.environ['PATRONI_DIR']}/patroni {file}")


class Database:
    def __init__(self, etcd3):
        self.daemons = {name: start_patroni(name, etcd3) for name in PORTS}

    def restart(self, name, etcd3):
        """Only Patroni gets the signal, as under a unit with KillMode=process."""
        self.daemons[name].terminate()
        eventually(f"the Patroni of {name} has ended", lambda: self.daemons[name].poll() is not None)
        since = time.time()
        self.daemons[name] = start_patroni(name, etcd3)
        eventually(f"{name} has read etcd", lambda: json.loads(api(name, "/patroni"))["dcs_last_seen"] >= int(since))

    def settle(self):
        """Waits until both nodes have read etcd anew and agree on their roles. Returns primary and standby."""
        since = time.time()

        def roles():
            nodes = states()
            primaries = [name for name, state in nodes.items() if state["role"] == "primary"]
            standbys = [name for name, state in nodes.items() if state.get("sync_standby")]
            is_current = all(state["dcs_last_seen"] > since for state in nodes.values())
            is_running = all(state["state"] == "running" for state in nodes.values())
            return is_current and is_running and len(primaries) == len(standbys) == 1 and (*primaries, *standbys)

        result = eventually("Patroni has a primary and a synchronous standby", roles)
        require(all(daemon.poll() is None for daemon in self.daemons.values()), "a Patroni has ended")
        return result

    def switch_over(self):
        """Takes reads, transactions, leases and watches of both nodes, so it shows that etcd serves them."""
        primary, standby = self.settle()
        api(primary, "/switchover", {"leader": primary, "candidate": standby})
        require(self.settle() == (standby, primary), f"{standby} has not taken over from {primary}")

    def wait_for_demotion(self):
        eventually("the primary has demoted itself", lambda: all(s["role"] == "replica" for s in states().values()))
