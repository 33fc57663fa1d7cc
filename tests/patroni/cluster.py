"""What the operator does to the three members, in the steps of the manual."""

import json
import shutil

import database
import go_etcd
from support import WORK, eventually, fails, require, run

ROOT = "--user root:rootpw"
GO_ETCDCTL = f"{go_etcd.PROGRAMS}/etcdctl {go_etcd.CLIENT_FLAGS}"
PKI = "/etc/etcd/pki"
OUR_ETCDCTL = f"etcdctl --cacert {PKI}/ca.crt --cert {PKI}/clients/admin.crt --key {PKI}/clients/admin.key"


class PatroniEtcd:
    def __init__(self, hosts):
        self.hosts = hosts
        # It has the CA.
        self.first = hosts[0]
        self.endpoints = "--endpoints " + ",".join(host.client_url for host in hosts)
        self.issuer_url = f"https://{self.first.address}:2382"
        self.program = GO_ETCDCTL

    def etcdctl(self, arguments):
        return self.first.run(f"{self.program} {self.endpoints} --dial-timeout 20s --command-timeout 20s {arguments}")

    def identity(self, host):
        members = ",".join(f"{member.name}={member.peer_url}" for member in self.hosts)
        return f"--name {host.name} --initial-cluster {members} --initial-advertise-peer-urls {host.peer_url}"

    def members(self):
        return json.loads(self.etcdctl(f"{ROOT} member list -w json"))["members"]

    def wait_until_healthy(self):
        eventually("all members are healthy", lambda: self.etcdctl(f"{ROOT} endpoint health") is not None)

    def stop(self):
        for host in self.hosts:
            host.etcd.crash()

    def give_patroni_its_certificate(self):
        pki = self.first.pki
        database.install_certificates(pki / "ca.crt", pki / "clients/patroni.crt", pki / "clients/patroni.key")

    def begin_as_go_etcd(self):
        go_etcd.make_certificates(self.hosts)
        for host in self.hosts:
            go_etcd.start(host, f"{self.identity(host)} --data-dir /var/lib/etcd/default")
        self.wait_until_healthy()
        for command in (
            "user add root:rootpw",
            "user grant-role root root",
            "role add patroni",
            f"role grant-permission patroni --prefix=true readwrite {database.NAMESPACE}",
            f"user add {database.USER}:{database.PASSWORD}",
            f"user grant-role {database.USER} patroni",
            "auth enable",
        ):
            self.etcdctl(command)
        database.install_certificates(*go_etcd.CLIENT_FILES)

    def make_certificates(self):
        """docs/reference/certificates.md: Issue certificates without a join token."""
        self.first.run(f"etcd cert init --san {self.first.address}")
        self.first.run("etcd cert issue client patroni")
        for host in self.hosts[1:]:
            for kind in ("server", "peer"):
                self.first.run(f"etcd cert issue {kind} {host.name} --san {host.address} --issuer {self.issuer_url}")
            shutil.copytree(self.first.pki / "nodes" / host.name, host.pki)

    def move_in(self):
        """docs/migrate/alternatives.md: Follow a running cluster."""
        self.make_certificates()
        old = f"{self.endpoints} {go_etcd.CLIENT_FLAGS} {ROOT}"
        followers = [
            host.spawn("follow", f"etcdctl follow {old} --data-dir /var/lib/etcd/new {self.identity(host)}")
            for host in self.hosts
        ]
        for follower in followers:
            follower.wait_for("hands over")
        self.first.run(f"etcdctl freeze {old}")
        for follower in followers:
            eventually("follow has ended", lambda follower=follower: follower.poll() is not None)
            require(follower.returncode == 0, f"follow has failed:\n{follower.log.read_text()}")
        self.stop()
        self.give_patroni_its_certificate()
        for host in self.hosts:
            host.settings = {
                "NAME": host.name,
                "DATA_DIR": "/var/lib/etcd/new",
                "LISTEN_CLIENT_URLS": "https://0.0.0.0:2379",
                "ADVERTISE_CLIENT_URLS": host.client_url,
                "LISTEN_PEER_URLS": host.peer_url,
                "INITIAL_ADVERTISE_PEER_URLS": host.peer_url,
            }
            host.start_service()
        self.program = OUR_ETCDCTL
        self.wait_until_healthy()

    def start_issuer(self):
        self.first.spawn("issuer", f"etcd cert serve {self.endpoints}")

    def replace_member(self):
        """docs/reference/clustering.md: Change members."""
        self.start_issuer()
        host = self.hosts[-1]
        (old,) = [member["ID"] for member in self.members() if member["name"] == host.name]
        # The death of the leader is the harder case.
        self.etcdctl(f"{ROOT} move-leader {old:x}")
        host.etcd.crash()
        host.lose_disk()
        replace = f"{ROOT} member replace {old:x} --peer-urls={host.peer_url}"
        eventually("the member is replaced", lambda: self.etcdctl(replace))
        self.first.run(f"etcd cert revoke {host.name}")
        token = self.first.run(f"etcd cert token create --role member --name {host.name} --issuer {self.issuer_url}")
        host.run(f"etcd cert join {token}")
        host.start_service()

        def voters():
            return {member["ID"] for member in self.members() if not member.get("isLearner")}

        eventually("the new member votes", lambda: len(voters() - {old}) == len(self.hosts))
        require(old not in voters(), "the dead member still votes")
        self.wait_until_healthy()

    def rotate_ca(self):
        """docs/operate/replace-cas.md: Replace the CAs."""
        old = shutil.copytree(database.PKI, WORK / "pki-before-rotation")
        self.first.run("etcd cert rotate-ca start")
        self.give_patroni_its_certificate()
        # Patroni is not restarted, so the members close its old connections after the timeout.
        finish = "etcd cert rotate-ca finish --timeout 10s"
        eventually("the old CAs are dropped", lambda: self.first.run(finish))
        # From now on its ca.crt has the new root alone.
        self.give_patroni_its_certificate()
        for host in self.hosts:
            get = f"etcdctl --endpoints {host.client_url} {ROOT} --cacert {database.PKI}/ca.crt get any"
            eventually(
                f"{host.name} refuses a certificate of the old CA",
                lambda get=get: fails(f"{get} --cert {old}/client.crt --key {old}/client.key"),
            )
            run(f"{get} --cert {database.PKI}/client.crt --key {database.PKI}/client.key")

    def back_up(self):
        self.etcdctl(f"{ROOT} put marker saved")
        self.save("backup.db")
        self.etcdctl(f"{ROOT} put marker unsaved")

    def save(self, name):
        self.first.run(f"{OUR_ETCDCTL} --endpoints {self.first.client_url} {ROOT} snapshot save {WORK / name}")

    def restore(self):
        """docs/reference/snapshots.md: Restore a cluster. The members are stopped."""
        for host in self.hosts:
            host.run(
                f"etcdutl snapshot restore {WORK}/backup.db --data-dir /var/lib/etcd/restored {self.identity(host)} "
                "--bump-revision 1000000000 --mark-compacted"
            )
            host.settings["DATA_DIR"] = "/var/lib/etcd/restored"
        for host in self.hosts:
            host.start_service()
        self.wait_until_healthy()
        self.require_marker("saved")

    def move_back(self):
        """docs/reference/migration.md: Other ways to go back."""
        self.etcdctl(f"{ROOT} put marker last")
        self.etcdctl(f"{ROOT} freeze")
        self.save("last.db")
        self.stop()
        database.install_certificates(*go_etcd.CLIENT_FILES)
        for host in self.hosts:
            host.run(
                f"{go_etcd.PROGRAMS}/etcdutl snapshot restore {WORK}/last.db --data-dir /var/lib/etcd/back "
                f"{self.identity(host)} --initial-cluster-token back"
            )
        for host in self.hosts:
            go_etcd.start(host, f"--name {host.name} --data-dir /var/lib/etcd/back {go_etcd.SIGNED_TOKENS}")
        self.program = GO_ETCDCTL
        self.wait_until_healthy()
        self.require_marker("last")

    def require_marker(self, expected):
        found = self.etcdctl(f"{ROOT} get marker --print-value-only").strip()
        require(found == expected, f"the key marker is '{found}', not '{expected}'")
