"""Holders of client certificates on the workstation, and whether the hosts' members and proxies serve them."""

import shutil

from hosts import WORK, eventually
from lab import OUTSIDE, Machine, chapter, copy

HOLDERS = WORK / "holders"


class Holder:
    """One certificate in a PKI directory, which has the same name unless another is given."""

    def __init__(self, name: str, directory: str = "") -> None:
        self.name = name
        self.directory = HOLDERS / (directory or name)
        self.certificate = self.directory / f"clients/{name}.crt"
        self.files = (self.directory / "ca.crt", self.certificate, self.certificate.with_suffix(".key"))

    def renewal(self, issuer: Machine | None = None) -> str:
        flag = f"--issuer https://{issuer.address}:2382" if issuer else ""
        return f"etcd cert renew {self.name} --force --pki-dir {self.directory} {flag}"

    def is_served(self, *hosts: Machine) -> None:
        for host in hosts:
            eventually(OUTSIDE.run, host.etcdctl("member list", self.files))

    def is_shut_out(self, *hosts: Machine) -> None:
        """By the TLS alert, so that a host which is only slow or down does not count."""
        for host in hosts:
            eventually(OUTSIDE.fails, host.etcdctl("--command-timeout=1s member list", self.files), "revoked")

    def has_ended(self, *hosts: Machine) -> None:
        self.is_shut_out(*hosts)
        OUTSIDE.fails(self.renewal(hosts[0]), "revoked")

    def put_by_proxy(self, host: Machine, flags: str = "") -> str:
        return host.etcdctl(f"--user visitor:secret {flags} put proxied {self.name}", self.files, 23790)


def new_client(name: str, issuer: Machine) -> Holder:
    holder = Holder(name)
    HOLDERS.mkdir(exist_ok=True)
    issuer.add_root_user(name)
    OUTSIDE.run(f"etcd cert join {issuer.token(f'--role client --name {name}')} --pki-dir {holder.directory}")
    return holder


def issue_client(name: str, issuer: Machine) -> Holder:
    """It has the default validity, however short the issuers' is."""
    holder = Holder(name)
    issuer.run(f"etcd cert issue client {name} --out /root/{name}")
    holder.directory.mkdir(parents=True)
    shutil.move(issuer.path(f"/root/{name}"), holder.directory / "clients")
    shutil.move(holder.directory / "clients/ca.crt", holder.directory)
    return holder


def copy_disk(host: Machine, directory: str) -> None:
    """The client certificates on a host's disk, without the keys of any CA."""
    (HOLDERS / directory).mkdir(parents=True)
    copy(HOLDERS / directory, *(host.path(f"/etc/etcd/pki/{name}") for name in ("ca.crt", "issuer.json", "clients")))


def start_proxy(host: Machine, issuer: Machine) -> None:
    """Beside a member, as its user, and without a flag for the revocation list."""
    pki, own = "/etc/etcd/pki", "/etc/etcd/proxy"
    issuer.run("etcd cert issue client proxy --no-common-name --out /root/proxy")
    shutil.move(issuer.path("/root/proxy"), host.path(own))
    host.run(f"""chown -R etcd {own} &&
        systemd-run --unit etcd-proxy --uid etcd etcd grpc-proxy start --listen-addr {host.address}:23790 \
        --endpoints https://{host.address}:2379 --cacert {pki}/ca.crt --cert {own}/proxy.crt --key {own}/proxy.key \
        --cert-file {pki}/server.crt --key-file {pki}/server.key --trusted-ca-file {pki}/client-ca.crt""")


@chapter
def revoke_behind_proxies(revoking: Machine, *proxies: Machine) -> None:
    revoking.run("etcdctl user add visitor:secret && etcdctl user grant-role visitor root")
    stolen, honest = issue_client("stolen", revoking), issue_client("honest", revoking)
    for host in proxies:
        start_proxy(host, revoking)
        eventually(OUTSIDE.run, stolen.put_by_proxy(host))
    revoking.run("etcd cert revoke stolen")
    stolen.is_shut_out(*proxies)
    for host in proxies:
        eventually(OUTSIDE.fails, stolen.put_by_proxy(host, "--command-timeout=1s"), "revoked")
        eventually(OUTSIDE.run, honest.put_by_proxy(host))
        host.run("systemctl stop etcd-proxy")
