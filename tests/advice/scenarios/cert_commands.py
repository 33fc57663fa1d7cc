"""What the commands for certificates advise in their output and in their errors."""

import json
import re
import shutil

from cluster import HostCluster
from hosts import Host, eventually, require
from scenario import scenario
from setups import Setup, fed_with, token_in

ROOT_KEY = "/etc/etcd/pki-issuer/ca/root.key"


def has_our_package(setup: type[Setup]) -> bool:
    return setup.is_packaged and setup.has_our_ca


def enrol_application(issuer: Host, host: Host) -> None:
    token = token_in(issuer.run("etcd cert token create --role client --name app"))
    host.run(f"etcd join {token} --pki-dir /etc/app --owner daemon")


@scenario(
    "cert-list",
    "cert-list-tokens",
    "cert-join",
    "cert-renew",
    "cert-revoke",
    "cert-renew-now",
    where=lambda setup: setup.has_our_ca,
    is_final=True,
)
def mistaken_revocations(cluster: HostCluster) -> None:
    """a name and a token are mistyped, a used token is revoked, and then this machine's own certificate"""
    db1 = cluster.hosts[0]
    pki = cluster.setup.pki_flag
    printed = db1.run(f"etcd cert token create --role client --name app {pki} 2>&1")
    join = cluster.command_in(printed, "cert-join", "etcd join")
    # Where the package's units are found, a timer renews the certificate, and no command is advised.
    join = f"SYSTEMD_UNIT_PATH=/nonexistent {join} --pki-dir /root/app"
    printed = cluster.follow(db1, fed_with(token_in(printed), join))
    renew = cluster.command_in(printed, "cert-renew", "etcd cert renew")
    cluster.follow(db1, renew)

    refusal = db1.fails(f"etcd cert revoke ap {pki}")
    listed = cluster.follow(db1, cluster.command_in(refusal, "cert-list", "etcd cert list"))
    require(" app " in listed, f"app is not among: {listed}")
    refusal = db1.fails(f"etcd cert token revoke 00 {pki}")
    tokens = cluster.follow(db1, cluster.command_in(refusal, "cert-list-tokens", "etcd cert token list"))
    token = next(line.split()[0] for line in tokens.splitlines() if " app " in line)
    printed = db1.run(f"etcd cert token revoke {token} {pki}")
    cluster.follow(db1, cluster.command_in(printed, "cert-revoke", "etcd cert revoke"))
    db1.fails(f"{renew} --force", "revoked")

    refusal = db1.fails(f"etcd cert revoke {cluster.setup.client_files[1]} --yes {pki}")
    cluster.follow(db1, cluster.command_in(refusal, "cert-renew-now", "etcd cert renew"))
    cluster.follow(db1, cluster.command_in(refusal, "cert-revoke", "etcd cert revoke"))
    cluster.load_certificate()
    db1.run("etcdctl member list")


@scenario("cert-leave", where=has_our_package, is_final=True)
def client_named_as_member(cluster: HostCluster) -> None:
    """a name is revoked that a client shares with a member, which was meant"""
    db1, _, db3 = cluster.hosts
    db1.run("etcd cert issue client db3 --out /root/namesake")
    printed = db1.run("etcd cert revoke db3 2>&1")
    db3.run("etcd cert renew --force")
    cluster.wait_until_whole()
    cluster.follow(db3, cluster.command_in(printed, "cert-leave", "etcd leave"), typed="y\n")
    cluster.discard(db3)


@scenario("cert-add-hosts", "cert-issue", "cert-sign", where=lambda setup: setup.has_our_ca, is_final=True)
def certificates_by_hand(cluster: HostCluster) -> None:
    """a name is missing from a certificate, and others are made without a token"""
    db1, db2, _ = cluster.hosts
    pki = cluster.setup.pki_flag
    verify = f"etcd cert verify https://{db1.address}:2379 --server-name etcd.example.org {pki}"
    add = cluster.command_in(db1.fails(verify), "cert-add-hosts", "etcd cert renew")
    cluster.follow(db1, f"{add} {pki}")
    eventually(db1.run, verify)

    printed = db1.run(f"etcd cert issue server db9 --out /root/db9 {pki}")
    cluster.follow(db1, cluster.command_in(printed, "cert-issue", "etcd cert issue"))
    db1.run("test -s /root/db9/server.crt && test -s /root/db9/peer.crt")

    printed = db2.run("etcd cert csr client job --pki-dir /root/job")
    shutil.copy(next(db2.path("/root/job").rglob("*.csr")), db1.path("/root"))
    sign = cluster.command_in(printed, "cert-sign", "etcd cert sign")
    cluster.follow(db1, f"{sign.partition('#')[0]} {pki}")
    db1.run(f"etcd cert list {pki} | grep ' job '")


@scenario(
    "cert-init", "cert-set-address", "cert-status", "cert-create-member-token", where=has_our_package, is_final=True
)
def first_steps(cluster: HostCluster) -> None:
    """a new machine has no certificates, and then a member that only localhost reaches"""
    new = cluster.add_host("new")
    cluster.follow(new, cluster.command_in(new.fails("etcd cert status"), "cert-init", "etcd init"))
    new.run("systemctl start etcd")
    hints = next(json.loads(line) for line in cluster.setup.log(new).splitlines() if "see-what-ends-when" in line)
    cluster.kinds.add("cert-status")
    cluster.follow(new, hints["see-what-ends-when"])
    cluster.follow(new, hints["let-a-program-in"].replace("NAME", "app"))
    token = "etcd cert token create --role member --name other"
    move = cluster.command_in(new.fails(token), "cert-set-address", "etcd init")
    printed = cluster.follow(new, move.replace("ADDRESS", new.address))
    create = cluster.command_in(printed, "cert-create-member-token", "etcd cert token create")
    token_in(cluster.follow(new, create.replace("NAME", "other")))
    cluster.discard(new)


@scenario("cert-init-certificates", where=lambda setup: setup.has_unit and not setup.has_tls, is_final=True)
def certificates_beside_a_member(cluster: HostCluster) -> None:
    """`etcd init` would set up a second member on a machine"""
    db1 = cluster.hosts[0]
    refusal = db1.fails(f"etcd init --address {db1.address}")
    cluster.follow(db1, cluster.command_in(refusal, "cert-init-certificates", "etcd cert init"))
    db1.run("etcd cert issue client app")
    cluster.restart(db1)


@scenario("cert-serve", where=lambda setup: setup.has_our_ca and not setup.has_unit)
def issuer_without_unit(cluster: HostCluster) -> None:
    """a token is created while the issuer does not run"""
    db1 = cluster.hosts[0]
    cluster.setup.stop_issuer(db1)
    printed = db1.run(f"etcd cert token create --role client --name app {cluster.setup.pki_flag} 2>&1")
    cluster.follow_start(db1, "issuer", cluster.command_in(printed, "cert-serve", "etcd cert serve"))
    db1.run(f"etcd join {token_in(printed)} --pki-dir /root/served --timeout 1m")


@scenario("cert-recover-cas", "cert-renew-at-new-issuer", "cert-add-shared-name", where=has_our_package, is_final=True)
def lost_issuers(cluster: HostCluster) -> None:
    """all CA keys are lost but the root's, and clients know only the issuer of a lost machine"""
    db1, db2, db3 = cluster.hosts
    client = cluster.add_host("client")
    enrol_application(db1, client)
    client.run(f"etcd join {token_in(db1.run('etcd cert token create --role client --name job'))}")
    cluster.hosts.remove(client)
    lost = f"https://{db3.address}:2382"
    for file in (client.path("/etc/app/issuer.json"), client.path("/etc/etcd/pki/issuer.json")):
        file.write_text(re.sub(r"https://[\d.]+:2382", lost, file.read_text()))
    shutil.copy(db1.path(ROOT_KEY), db2.path("/root"))
    for host in (db1, db2):
        host.run("systemctl stop etcd-issuer && rm -r /etc/etcd/pki-issuer/ca")
    cluster.discard(db3)

    recover = cluster.command_in(db2.fails("etcd leave db3 --yes"), "cert-recover-cas", "etcd cert recover")
    printed = cluster.follow(db2, recover.replace("ROOT-KEY", "/root/root.key"))
    for beginning, file in (("--issuer", "/etc/etcd/pki/clients/job.crt"), ("--app", "/etc/app/clients/app.crt")):
        before = client.path(file).read_bytes()
        renew = cluster.command_in(printed, "cert-renew-at-new-issuer", f"etcd cert renew {beginning}")
        cluster.follow(client, renew.replace("URL-OF-THIS-ISSUER", f"https://{db2.address}:2382"))
        client.run(f"etcd cert renew --force {'--applications' if beginning == '--app' else ''}")
        require(client.path(file).read_bytes() != before, f"{file} is not renewed")
    add = cluster.command_in(printed, "cert-add-shared-name", "etcd cert names add")
    cluster.follow(db2, add.replace("NAME", "etcd.example.org"))
    eventually(db1.run, f"etcd cert verify https://{db1.address}:2379 --server-name etcd.example.org")
    db2.attempt("etcd leave db3 --yes")
    client.destroy()


@scenario("cert-init-at-address", "cert-recover-backup", where=has_our_package, is_final=True)
def new_machine_with_root_key(cluster: HostCluster) -> None:
    """a new machine gets the root key, the CAs' certificates and a backup"""
    db1 = cluster.hosts[0]
    db1.run("etcdctl put saved value && systemctl start etcd-backup")
    new = cluster.add_host("new")
    backup = max(db1.path("/var/backups/etcd-daily").glob("etcd-*.db"))
    for file in (backup, *map(db1.path, (ROOT_KEY, "/etc/etcd/pki/client-ca.crt", "/etc/etcd/pki/client.crl"))):
        shutil.copy(file, new.path("/root"))
    printed = new.run("etcd cert recover root.key --trust client-ca.crt,client.crl")
    init = cluster.command_in(printed, "cert-init-at-address", "etcd init")
    cluster.follow(new, init.replace("NAME", "new").replace("ADDRESS", new.address))
    recover = cluster.command_in(printed, "cert-recover-backup", "etcd recover")
    cluster.follow(new, recover.replace("BACKUP", backup.name), typed="data\n")
    eventually(new.run, "etcdctl get saved | grep value")
    cluster.discard(new)
