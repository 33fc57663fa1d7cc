"""A member's machine: an address, a host name, /etc and /var/lib of its own, so the manual's paths hold."""

import shutil

from support import WORK, Daemon, run


class Host:
    def __init__(self, name, address, network):
        self.name, self.address = name, address
        self.client_url, self.peer_url = f"https://{address}:2379", f"https://{address}:2380"
        self.root = WORK / name
        self.pki = self.root / "etc/etcd/pki"
        self.etcd = None
        # What /etc/etcd/etcd.conf would hold.
        self.settings = {}
        self.make_folders()
        for file in ("passwd", "group"):
            shutil.copy(f"/etc/{file}", self.root / "etc")
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{address} {name}\n")
        script = (
            f"mount --bind {self.root}/var/lib /var/lib && mount --bind {self.root}/etc /etc && "
            f"echo {name} >/proc/sys/kernel/hostname && echo booted && exec sleep infinity"
        )
        init = Daemon(name, f"unshare --net --mount --uts sh -c '{script}'")
        init.wait_for("booted")
        network.connect(address, init.pid)
        self.enter = f"nsenter --target {init.pid} --net --mount --uts env --chdir /var/lib/etcd"

    def make_folders(self):
        for folder in ("etc/etcd", "var/lib/etcd"):
            (self.root / folder).mkdir(mode=0o700, parents=True)

    def lose_disk(self):
        for folder in ("etc/etcd", "var/lib/etcd"):
            shutil.rmtree(self.root / folder)
        self.make_folders()
        self.settings = {}

    def run(self, command):
        return run(f"{self.enter} {command}")

    def spawn(self, name, command):
        return Daemon(f"{self.name}-{name}", f"{self.enter} {command}")

    def start_service(self):
        """Starts our etcd with the variables of systemd/etcd.service."""
        variables = {"PKI_DIR": "/etc/etcd/pki", "REQUIRE_TLS": "true", "ALLOW_LOOSE_MODES": "false", **self.settings}
        self.etcd = self.spawn("etcd", " ".join(f"ETCD_{name}={value}" for name, value in variables.items()) + " etcd")
