"""Three members of the Go etcd, grown by promoted learners as kubeadm does it, serve a real kube-apiserver. They migrate
by nothing but the manual's `install` and a blocking restart in turn, and go back."""

import json
import os
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

from go_hosts import make_old_certificates
from hosts import LAYERS, WIRE, WORK, Failure, eventually, power_on, require
from lab import CLIENT, CLIENT_FILES, OUTSIDE, PROGRAMS, Lab, Machine, chapter, copy

UNIT = """[Service]
Type=notify
EnvironmentFile=/etc/etcd.env
ExecStart=/usr/bin/etcd
Restart=always
RestartSec=10s

[Install]
WantedBy=multi-user.target
"""
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
# Kubernetes' controllers give up their leader lease after this many seconds without a write.
LEASE = 10


class Controller(threading.Thread):
    """Creates one ConfigMap after the other, with the timeout that controllers have for their lease."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.context = ssl.create_default_context(cafile=CLIENT / "ca.crt")
        self.created: list[str] = []
        self.longest_pause = 0.0

    def call(self, path: str, body: dict | None = None) -> dict:
        headers = {"Authorization": "Bearer test", "Content-Type": "application/json"}
        request = urllib.request.Request(f"https://{WIRE}:6443{path}", body and json.dumps(body).encode(), headers)
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.context)
        )
        try:
            with opener.open(request, timeout=LEASE / 2) as response:
                return json.load(response)
        except (urllib.error.URLError, OSError) as error:
            raise Failure(f"the API server: {error}") from error

    def create(self) -> None:
        created = self.call(CONFIG_MAPS, {"metadata": {"generateName": f"at-{time.monotonic_ns()}-"}})
        self.created.append(created["metadata"]["name"])

    def run(self) -> None:
        last = time.monotonic()
        while True:
            time.sleep(0.05)
            try:
                self.create()
            except Failure:
                continue
            self.longest_pause = max(self.longest_pause, time.monotonic() - last)
            last = time.monotonic()

    def goes_on(self) -> None:
        count = len(self.created) + 10
        eventually(lambda: require(len(self.created) > count, "the API server takes no writes"))

    def has_lost_nothing(self, hosts: list[Machine]) -> None:
        self.goes_on()
        created = set(self.created)
        for host in hosts:
            keys = eventually(host.ask, "get --prefix --keys-only /registry/configmaps/default/").split()
            lost = created - {key.rpartition("/")[2] for key in keys}
            require(not lost, f"{host.name} has lost {lost}")
        cached = eventually(self.call, f"{CONFIG_MAPS}?resourceVersion=0")["items"]
        require(created <= {item["metadata"]["name"] for item in cached}, "the API server's watch has missed events")


def peer_url(host: Machine) -> str:
    return f"https://{host.address}:2380"


def start_go_member(lab: Lab, number: int) -> None:
    host = lab.new_host(number)
    go_etcd = Path(os.environ["ETCD_NEWEST_REFERENCE_DIR"], "etcd")
    mounts = {"/root/go-etcd": go_etcd, "/root/etcd": PROGRAMS / "etcd", "/root/etcdutl": PROGRAMS / "etcdutl"}
    host.nspawn_options = [f"--bind-ro={source}:{inside}" for inside, source in mounts.items()]
    power_on(host)
    copy(host.path("/etc/etcd-ssl"), CLIENT)
    files = {"TRUSTED_CA": "ca.crt", "CERT": "writer.crt", "KEY": "writer.key"}
    settings = [
        f"NAME={host.name}",
        "DATA_DIR=/var/lib/etcd",
        *(f"{use}_CLIENT_URLS=https://{host.address}:2379" for use in ("LISTEN", "ADVERTISE")),
        *(f"{use}_PEER_URLS={peer_url(host)}" for use in ("LISTEN", "INITIAL_ADVERTISE")),
        "INITIAL_CLUSTER=" + ",".join(f"{known.name}={peer_url(known)}" for known in lab.machines.values()),
        f"INITIAL_CLUSTER_STATE={'new' if number == 1 else 'existing'}",
        *(f"{side}{part}_FILE=/etc/etcd-ssl/{file}" for side in ("", "PEER_") for part, file in files.items()),
        *(f"{side}CLIENT_CERT_AUTH=true" for side in ("", "PEER_")),
    ]
    host.write("/etc/etcd.env", "".join(f"ETCD_{setting}\n" for setting in settings))
    host.write("/etc/systemd/system/etcd.service", UNIT)
    added = number > 1 and eventually(lab[1].ask, f"member add {host.name} --learner --peer-urls {peer_url(host)}")
    host.run("install /root/go-etcd /usr/bin/etcd && systemctl daemon-reload && systemctl enable --now etcd")
    if added:
        eventually(lab[1].ask, f"member promote {added.split()[1]}")


def start_api_server(hosts: list[Machine]) -> None:
    ca, certificate, key = CLIENT_FILES
    (WORK / "tokens").write_text("test,admin,1,system:masters\n")
    flags = {
        "etcd-servers": ",".join(f"https://{host.address}:2379" for host in hosts),
        "etcd-cafile": ca,
        "etcd-certfile": certificate,
        "etcd-keyfile": key,
        "tls-cert-file": certificate,
        "tls-private-key-file": key,
        "advertise-address": WIRE,
        "token-auth-file": WORK / "tokens",
        "service-account-key-file": key,
        "service-account-signing-key-file": key,
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-cluster-ip-range": "10.96.0.0/16",
    }
    program = Path(os.environ["KUBERNETES_DIR"], "kube-apiserver")
    words = [f"--{name}={value}" for name, value in flags.items()]
    subprocess.Popen([program, *words], env={}, stderr=(WORK / "kube-apiserver.log").open("w"))


@chapter
def migrate_in_turn(lab: Lab, controller: Controller) -> None:
    for host in lab.three():
        host.play("preflight", compared=False)
    controller.longest_pause = 0
    for host in lab.three():
        host.play("exchange")
        host.says("ready to convert*" if host is lab[1] else "serving*")
    controller.has_lost_nothing(lab.three())
    print(f"the longest pause of the API server's writes was {controller.longest_pause:.1f} s")


@chapter
def go_back(lab: Lab, controller: Controller) -> None:
    for host in lab.three():
        host.run("systemctl stop etcd")
    for host in lab.three():
        host.run("/root/etcdutl revert --data-dir /var/lib/etcd")
        host.run("install /root/go-etcd /usr/bin/etcd && systemctl start --no-block etcd")
    controller.has_lost_nothing(lab.three())


def roll_out(lab: Lab) -> None:
    lab.layers = [LAYERS / "guest"]
    make_old_certificates()
    for number in (1, 2, 3):
        start_go_member(lab, number)
    members = OUTSIDE.run(lab[1].etcdctl("member list"))
    start_api_server(lab.three())
    controller = Controller()
    eventually(controller.create)
    controller.start()
    controller.goes_on()
    for step in (migrate_in_turn, go_back):
        step(lab, controller)
        require(lab[3].ask("member list") == members, "the members have changed")
