"""Three hosts with CentOS 7's etcd, TLS by its old variables, a writer, and a client that watches a key of API
version 2. They refuse a plain update, move in by the manual's blocks, and back."""

import itertools
import re
import threading

from client import Client
from hosts import LAYERS, WIRE, Host, eventually, power_on, require
from lab import BUILT, CLIENT, CLIENT_FILES, OUTSIDE, PROGRAMS, Lab, Machine, block, chapter, copy
from setups import CA_KEY_USAGE

NETWORK = "atomic.io/network/config"
CURL = f"curl --silent --noproxy '*' --max-time 5 --cacert {CLIENT}/ca.crt"


def v2_request(host: Machine, path: str, options: str = "") -> str:
    _, certificate, key = CLIENT_FILES
    return f"{CURL} --cert {certificate} --key {key} 'https://{host.address}:2379/v2/keys/{path}' {options}"


def v2_put(host: Machine, path: str, data: str) -> None:
    OUTSIDE.run(v2_request(host, path, f"--fail --request PUT --data '{data}'"))


def v2_nodes(host: Machine) -> str:
    nodes = OUTSIDE.run(v2_request(host, "?recursive=true&sorted=true&quorum=true", "--fail"))
    return re.sub(r'"ttl":\d*,', "", nodes)


class Watcher(threading.Thread):
    """As flannel does: it reads the key, watches from that index on, and begins anew elsewhere after any error."""

    def __init__(self, hosts: list[Machine]) -> None:
        super().__init__(daemon=True)
        self.hosts = hosts
        self.stopped = threading.Event()
        self.read = self.watched = ""
        # All nodes of API version 2, as they were after the last event.
        self.nodes = v2_nodes(hosts[1])

    def run(self) -> None:
        for host in itertools.cycle(self.hosts):
            if self.stopped.is_set():
                return
            response = OUTSIDE.attempt(v2_request(host, f"{NETWORK}?quorum=true", "--include"))
            if response.returncode:
                self.stopped.wait(0.3)
                continue
            self.read += f"{response.stdout}\n"
            index = re.search(r"(?im)^x-etcd-index: (\d+)", response.stdout)
            watch = f"{NETWORK}?wait=true&waitIndex={int(index[1]) + 1 if index else 1}"
            self.watched += OUTSIDE.attempt(v2_request(host, watch)).stdout

    def gets(self, value: str) -> None:
        def put() -> None:
            v2_put(self.hosts[1], NETWORK, f"value={value}")
            require(f'"value":"{value}"' in self.watched, f"the watcher has not got {value}")

        eventually(put)
        self.nodes = v2_nodes(self.hosts[1])

    def finds_its_nodes(self, host: Machine) -> None:
        nodes = v2_nodes(host)
        require(nodes == self.nodes, f"{host.name} has the nodes {nodes}, not {self.nodes}")


def use_old_gateway(lab: Lab) -> None:
    """etcd 3.3 serves its JSON API only under /v3beta."""
    connect = lab.connect

    def connect_to_old_gateway(host: Host, timeout: float) -> Client:
        client = connect(host, timeout)
        request = client.connection.request
        client.connection.request = lambda method, path, *rest: request(method, path.replace("v3", "v3beta"), *rest)
        return client

    lab.connect = connect_to_old_gateway


def make_old_certificates() -> None:
    new = "openssl req -x509 -newkey rsa:2048 -nodes -days 2"
    OUTSIDE.run(f"""mkdir {CLIENT} && cd {CLIENT} && {new} -subj /CN=ca {CA_KEY_USAGE} -keyout ca.key -out ca.crt &&
        {new} -subj /CN=etcd -CA ca.crt -CAkey ca.key -keyout writer.key -out writer.crt \
        -addext basicConstraints=CA:false -addext subjectAltName=IP:10.0.0.5,IP:10.0.0.6,IP:10.0.0.7,IP:{WIRE}""")


def old_settings(host: Machine, ca: str) -> list[str]:
    """`ca` is the part of the variables that name the CA, which differs between releases."""
    files = {ca: "ca.crt", "CERT": "writer.crt", "KEY": "writer.key"}
    settings = [
        f"NAME={host.name}",
        *(f"{use}_CLIENT_URLS=https://{host.address}:2379" for use in ("LISTEN", "ADVERTISE")),
        *(f"{use}_PEER_URLS=https://{host.address}:2380" for use in ("LISTEN", "INITIAL_ADVERTISE")),
        "INITIAL_CLUSTER=db1=https://10.0.0.5:2380,db2=https://10.0.0.6:2380,db3=https://10.0.0.7:2380",
        *(f"{side}{part}_FILE=/etc/etcd/ssl/{file}" for side in ("", "PEER_") for part, file in files.items()),
    ]
    return [f"ETCD_{setting}" for setting in settings]


def install_centos_etcd(host: Machine) -> None:
    mounts = {"/srv/etcd": BUILT / "first", "/srv/theirs": BUILT / "stand-ins/RPMS", "/root/etcd": PROGRAMS / "etcd"}
    host.nspawn_options = [f"--bind-ro={source}:{inside}" for inside, source in mounts.items()]
    host.write("/etc/yum.repos.d/base.repo", "[base]\nname=base\nbaseurl=file:///srv/theirs\ngpgcheck=0\n")
    power_on(host)
    host.run("yum --quiet install etcd")
    copy(host.path("/etc/etcd/ssl"), CLIENT)
    host.append("/etc/etcd/etcd.conf", *old_settings(host, "CA"), "ETCD_DEBUG=false", "ETCD_LOG_OUTPUT=default")
    host.run("chown -R etcd: /etc/etcd/ssl && systemctl daemon-reload && systemctl start --no-block etcd")


def new_centos_host(lab: Lab, number: int) -> Machine:
    host = lab.new_host(number)
    install_centos_etcd(host)
    host.write("/etc/yum.repos.d/etcd.repo", block("repository").read_text())
    return host


@chapter
def nothing_is_lost(lab: Lab, watcher: Watcher, members: str, version: str) -> None:
    lab.is_whole(*lab.three())
    for host in lab.three():
        require(f", {version}" in host.ask("endpoint status"), f"{host.name} does not run etcd {version}")
        eventually(watcher.finds_its_nodes, host)
        OUTSIDE.fails(f"{CURL} https://{host.address}:2379/version")
    require(lab[1].ask("member list") == members, "the members have changed")
    watcher.gets(f"from-{version}")


@chapter
def refuses_plain_update(host: Machine) -> None:
    installation = """rpm --query etcd && systemctl show --property MainPID etcd && systemctl cat etcd &&
        cksum /usr/bin/etcd /etc/etcd/etcd.conf"""
    before = host.run(installation)
    host.fails("grep -F .gopclntab /usr/bin/etcd")
    host.fails("yum update", "REPLACE_GO_ETCD=yes yum update etcd")
    require(host.run(installation) == before, f"{host.name} has another package, process, unit or setting")


def move_three_hosts(lab: Lab) -> None:
    lab.layers = [LAYERS / "guest"]
    make_old_certificates()
    lab.load_certificate()
    use_old_gateway(lab)
    hosts = [new_centos_host(lab, number) for number in (1, 2, 3)]
    first = hosts[0]
    eventually(first.ask, "put first day")
    v2_put(first, "atomic.io/network/subnets/a", "value=1&ttl=86400")
    v2_put(first, NETWORK, "value=first")
    lab.write_to(*hosts)
    lab.is_whole(*hosts)
    watcher = Watcher(hosts)
    watcher.start()
    members = first.ask("member list")

    for host in hosts:
        refuses_plain_update(host)
    nothing_is_lost(lab, watcher, members, "3.3")

    for host in hosts:
        # The manual shows Debian's data directory.
        host.play("preflight", compared=False)
        host.play("yum-replace")
        if host is first:
            eventually(first.says, "*must run etcd in Rust*")
            watcher.gets("meanwhile")
    nothing_is_lost(lab, watcher, members, "3.7")

    for host in hosts:
        host.run("systemctl stop etcd")
    for host in hosts:
        host.run("etcdutl revert --data-dir /var/lib/etcd/default.etcd")
        host.play("yum-back")
    nothing_is_lost(lab, watcher, members, "3.3.11")
    lab.stop_writer()
    watcher.stopped.set()
    watcher.join()
    for host in hosts:
        host.has_every_write()
    require(not re.search(r"(?m)^HTTP/[0-9.]+ 404", watcher.read), "the watcher has found its key missing")
