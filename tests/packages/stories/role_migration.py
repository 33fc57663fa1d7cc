"""The role migrates a cluster of the Go etcd with its own certificates: db1 and db2 of Debian, and db3 of CentOS."""

import os

from go_hosts import install_centos_etcd, make_old_certificates, old_settings, use_old_gateway
from hosts import LAYERS, WIRE, WORK, eventually, power_on, require
from lab import CLIENT, Lab, Machine, chapter, copy
from role import ALL, INVENTORY, VERSION, changes, fails_with, make_like_centos, serve_repositories, write_inventory
from transition import enrol_writer, is_closed

MIGRATE = ("-e", "etcd_migrate=true")
FILES = {"CACERT": "ca.crt", "CERT": "writer.crt", "KEY": "writer.key"}


def new_debian_host(lab: Lab, number: int) -> None:
    host = lab.new_host(number)
    host.nspawn_options = [f"--bind-ro={os.environ['DEBIAN_ETCD_DIR']}:/srv/theirs"]
    power_on(host)
    host.run("dpkg --install /srv/theirs/*.deb && mkdir -p /etc/etcd")
    copy(host.path("/etc/etcd/ssl"), CLIENT)
    host.append("/etc/default/etcd", *old_settings(host, "TRUSTED_CA"), "ETCD_CLIENT_CERT_AUTH=true")
    host.run("chown -R etcd: /etc/etcd/ssl && systemctl enable etcd && systemctl start --no-block etcd")


def processes(lab: Lab) -> list[str]:
    return [host.run("systemctl show --property MainPID etcd") for host in lab.three()]


def runs(host: Machine, version: str) -> None:
    require(f", {version}" in host.ask("endpoint status"), f"{host.name} does not run etcd {version}")


@chapter
def touches_no_member_unless_all_pass(lab: Lab) -> None:
    before = processes(lab)
    fails_with(lab, "set etcd_migrate to true")
    changes(lab, ALL, "--check", *MIGRATE)
    settings = lab[2].path("/etc/default/etcd").read_text()
    lab[2].append("/etc/default/etcd", "ETCD_CONVERT_DATA_DIR=false")
    fails_with(lab, "--convert-data-dir is false", *MIGRATE)
    lab[2].write("/etc/default/etcd", settings)
    require(processes(lab) == before, "a member has been restarted")


@chapter
def stops_safely_after_one_member(lab: Lab) -> None:
    fails_with(lab, "etcdctl", "--limit", "db1", "-e", "etcd_timeout=5", *MIGRATE)
    lab[1].says("ready to convert*")
    lab[2].ask("put still serving")


@chapter
def migrates_and_goes_on_managing(lab: Lab) -> None:
    members = lab[2].ask("member list")
    changes(lab, "db2 db3", *MIGRATE)
    lab.is_whole(*lab.three())
    require(lab[1].ask("member list") == members, "the members have changed")
    for host in lab.three():
        runs(host, VERSION.partition("+")[0])
    changes(lab, "", *MIGRATE)
    lab[3].run("systemctl stop etcd")
    changes(lab, "db3")
    changes(lab, ALL, "-e", "{etcd_settings: {max-txn-ops: 200}}")
    lab.is_whole(*lab.three())


@chapter
def secures_with_one_variable(lab: Lab) -> None:
    offer, require_it = (("-e", f"etcd_mutual_tls={value}") for value in ("offer", "require"))
    before, old_tls = processes(lab), lab.tls
    changes(lab, ALL, "--check", *offer)
    require(processes(lab) == before, "check mode has restarted a member")
    fails_with(lab, f"{WIRE} with the old certificate", *require_it)
    changes(lab, "", *offer)
    enrol_writer(lab)
    changes(lab, "db1", *require_it, "-e", "etcd_seen_within=5s")
    is_closed(lab, old_tls)
    changes(lab, "", *require_it)
    lab.ends_well(*lab.three())


def migrate_by_role(lab: Lab) -> None:
    lab.layers = [LAYERS / "guest", LAYERS / "python-apt"]
    serve_repositories()
    write_inventory(WORK, ALL)
    environment = {f"ETCDCTL_{name}": f"/etc/etcd/ssl/{file}" for name, file in FILES.items()}
    INVENTORY.write_text(f"{INVENTORY.read_text()}[etcd:vars]\netcd_client_environment={environment}\n")
    make_old_certificates()
    lab.load_certificate()
    use_old_gateway(lab)
    new_debian_host(lab, 1)
    new_debian_host(lab, 2)
    install_centos_etcd(lab.new_host(3))
    make_like_centos(lab[3])
    eventually(lab[1].ask, "put first day")
    lab.write_to(*lab.three())
    lab.is_whole(*lab.three())
    touches_no_member_unless_all_pass(lab)
    stops_safely_after_one_member(lab)
    migrates_and_goes_on_managing(lab)
    secures_with_one_variable(lab)
