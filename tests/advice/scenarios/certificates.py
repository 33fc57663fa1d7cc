"""Certificates, their issuers, and machines that come and go with tokens."""

import re
import subprocess
import time

from cluster import HostCluster, quoted_commands
from hosts import Host, eventually, require
from scenario import scenario
from setups import OPENSSL_CA, Package, fed_with, token_in

from .members import rejoin

# A certificate is overdue after about two thirds of this, and so is its successor.
SHORT_TTL = "60s"


@scenario("start-issuer", where=lambda setup: setup.has_our_ca)
def stopped_issuer(cluster: HostCluster) -> None:
    """an issuer is stopped"""
    db2 = cluster.hosts[1]
    cluster.wait_until_gone(db2, "issuer-down")
    cluster.setup.stop_issuer(db2)
    cluster.follow_start(db2, "issuer", cluster.advised(db2, "issuer-down", "start-issuer"))
    cluster.wait_until_gone(db2, "issuer-down")


@scenario("rejoin", where=lambda setup: setup.has_our_ca, is_final=True)
def first_machine(cluster: HostCluster) -> None:
    """the first machine, whose certificates have its host name, is stopped and then left out of a recovery"""
    db1, db2, db3 = cluster.hosts
    setup = cluster.setup
    eventually(lambda: db2.run(f"find /etc/etcd /srv -name {cluster.member_id(db1):x}.json | grep reports"))
    setup.stop_issuer(db1)
    cluster.wait_for_summary(db2, "The issuer on db1 is down")
    with cluster.writer.paused:
        eventually(lambda: cluster.check_writes(db2))
        setup.stop(db1)
        cluster.wait_for_summary(db2, "The issuer on db1 is down")
        setup.stop(db3)
        setup.stop(db2)
    db2.run(setup.with_settings(db2, "recover --yes"))
    setup.start(db2)
    cluster.wait_for_summary(db2, "db1 is no longer a member")
    command = cluster.advised(db2, "former-member", "rejoin", has_command=setup.has_unit)
    for host in (db1, db3):
        rejoin(cluster, host, command)
    cluster.wait_until_gone(db2, "former-member")


@scenario("renew-certificates", where=lambda setup: setup.has_our_ca, is_final=True)
def overdue_certificate(cluster: HostCluster) -> None:
    """no issuer has renewed a member's certificate"""
    db1 = cluster.hosts[0]
    for host in cluster.hosts:
        cluster.setup.stop_issuer(host)
    db1.run(f"etcd cert renew server --force --ttl {SHORT_TTL} {cluster.setup.pki_flag}")
    cluster.resolve(db1, "certificate", "renew-certificates")


@scenario("renew-certificates", where=lambda setup: setup.has_tls and not setup.has_our_ca)
def expired_certificate(cluster: HostCluster) -> None:
    """a certificate of another CA has expired, for which there is no command"""
    db1, _, db3 = cluster.hosts
    cluster.setup.stop(db3)
    request = "openssl req -new -key db3.key -subj /CN=db3"
    expire = f"{request} | openssl x509 -req -CA ca.crt -CAkey ca.key -days 0"
    signed = subprocess.run(expire, shell=True, cwd=db1.folder, capture_output=True, text=True, check=True)
    db3.write("/etc/ssl/etcd/db3.crt", signed.stdout)
    cluster.advised(db3, "certificate", "renew-certificates", has_command=False)
    restart = cluster.advised(db3, "service", "restart")
    cluster.setup.issue(db3, db3.name)
    cluster.follow(db3, restart)
    cluster.wait_until_gone(db3, "certificate", "service")


@scenario(
    "take-over",
    "show-transition",
    "finish-transition",
    where=lambda setup: setup.is_packaged and not setup.has_our_ca,
    is_final=True,
)
def expiring_certificate(cluster: HostCluster) -> None:
    """a certificate of another CA is near its end, and the operator moves the cluster to the built-in CAs"""
    db1, *others = cluster.hosts
    (db1.folder / "ca.cnf").write_text(OPENSSL_CA)
    until = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + 86400))
    issue = f"""touch index && openssl rand -hex 8 >serial &&
        openssl req -new -key db1.key -subj /CN=db1 -addext subjectAltName=IP:{db1.address} -out db1.csr &&
        openssl ca -batch -notext -config ca.cnf -cert ca.crt -keyfile ca.key -in db1.csr \
        -startdate 20200101000000Z -enddate {until}"""
    signed = subprocess.run(issue, shell=True, cwd=db1.folder, capture_output=True, text=True, check=True)
    db1.write("/etc/ssl/etcd/db1.crt", signed.stdout)
    cluster.follow(db1, cluster.advised(db1, "certificate", "take-over"))
    for host in cluster.hosts:
        host.variables = {name: value for name, value in host.variables.items() if not name.startswith("ETCDCTL_")}
    status = cluster.follow(db1, cluster.advised(db1, "transition", "show-transition"))
    for host, create in zip(others, re.findall("`(etcd cert token create --role member[^`]*)`", status), strict=True):
        cluster.follow(host, f"etcd join {token_in(cluster.follow(db1, create))}")
    cluster.follow(db1, cluster.advised(db1, "transition", "finish-transition"), typed="access\n")
    cluster.setup.client_files = Package.client_files
    cluster.load_certificate()
    cluster.wait_until_gone(db1, "transition", "certificate")


@scenario("renew-applications", where=lambda setup: setup.is_packaged and setup.has_our_ca, is_final=True)
def overdue_application(cluster: HostCluster) -> None:
    """the timer of an application's certificate is off"""
    db1 = cluster.hosts[0]
    db1.write("/etc/etcd/issuer.conf", f"ISSUER_OPTIONS=--ttl {SHORT_TTL}\n")
    db1.run("systemctl restart etcd-issuer")
    token = token_in(db1.run("etcd cert token create --role client --name app"))
    db1.run(f"etcd join {token} --pki-dir /etc/app --owner daemon && systemctl disable --now etcd-applications.timer")
    cluster.resolve(db1, "application-certificate", "renew-applications")
    db1.run("systemctl is-active etcd-applications.timer")


@scenario("schedule-renewal", where=lambda setup: setup.is_packaged and setup.has_our_ca, is_final=True)
def new_client(cluster: HostCluster) -> None:
    """a user other than root repeats a client's join, and the timer that root's join has enabled is off"""
    new = cluster.add_host("client")
    token = token_in(cluster.hosts[0].run("etcd cert token create --role client --name app"))
    new.run(f"etcd join {token} && systemctl is-enabled etcd-renew.timer && systemctl is-active etcd-renew.timer")
    token = token_in(cluster.hosts[0].run("etcd cert token create --role client --name job"))
    new.run(f"etcd join {token} --pki-dir /etc/job && systemctl is-active etcd-applications.timer")
    before = new.run("cat /etc/job/clients/job.crt")
    new.run("etcd cert renew --applications --force")
    require(new.run("cat /etc/job/clients/job.crt") != before, "the certificate in /etc/job is not renewed")
    new.run("systemctl disable --now etcd-renew.timer")
    printed = new.run("runuser -u etcd -- etcd join --if-needed")
    command = re.search(r"systemctl [^`\n]*", printed)
    require(command, f"no command has the certificate renewed: {printed}")
    cluster.kinds.add("schedule-renewal")
    cluster.follow(new, command[0])
    new.run("systemctl is-enabled etcd-renew.timer && systemctl is-active etcd-renew.timer")
    new.run("systemctl start etcd-renew && runuser -u etcd -- etcd cert renew --force")
    cluster.discard(new)


@scenario("read-pki-log", where=lambda setup: setup.is_packaged and setup.has_our_ca, is_final=True)
def failed_setup(cluster: HostCluster) -> None:
    """the unit that makes a new machine's certificates cannot write them"""
    new = cluster.add_host("new")
    drop_in = "/etc/systemd/system/etcd-pki.service.d/fault.conf"
    new.write(drop_in, "[Service]\nReadWriteDirectories=\n")
    new.run("systemctl daemon-reload && ! systemctl start etcd")

    def read_cause() -> None:
        log = cluster.setup.log(new)
        commands = [command for command in quoted_commands(log) if "journalctl" in command]
        require(commands, f"the member does not say where the cause is: {log}")
        log = cluster.follow(new, commands[0])
        require("read-only file system" in log.lower(), f"the log lacks the cause: {log}")

    eventually(read_cause)
    cluster.kinds.add("read-pki-log")
    new.run(f"rm {drop_in} && systemctl daemon-reload")
    eventually(lambda: new.run("systemctl restart etcd && etcdctl endpoint health"))
    cluster.discard(new)


@scenario("restart", where=lambda setup: setup.is_packaged and setup.has_our_ca)
def refused_leave(cluster: HostCluster) -> None:
    """a member is to leave while another is down"""
    db1, _, db3 = cluster.hosts
    cluster.setup.stop(db3)
    command = cluster.refusal(db1, "etcd leave db2", "restart", "systemctl")
    eventually(lambda: cluster.put(db1))
    cluster.follow(db3, command)
    eventually(lambda: db1.run("etcd leave db2 --dry-run"))


@scenario("create-token", "rejoin-with-token", where=lambda setup: setup.has_our_ca, is_final=True)
def lost_machine(cluster: HostCluster) -> None:
    """a new machine at another address replaces one that is lost"""
    db1, _, lost = cluster.hosts
    cluster.discard(lost)
    token = token_in(cluster.follow(db1, cluster.advised(db1, "member-down", "create-token")))
    command = cluster.advised(db1, "member-down", "rejoin-with-token", has_command=cluster.setup.has_unit)
    new = cluster.add_host(lost.name)
    printed = cluster.follow(new, fed_with(token, command or "etcd rejoin -"))
    if not cluster.setup.has_unit:
        start_as_printed(cluster, new, printed)
    cluster.wait_until_gone(db1, "member-down")


def start_as_printed(cluster: HostCluster, host: Host, printed: str) -> None:
    command = re.search(r"(systemctl enable|(cd \S+ && )?etcd --config-file) [^`\n]*", printed)
    require(command, f"no command starts the member: {printed}")
    cluster.kinds.add("start")
    cluster.follow_start(host, "etcd", command[0])


@scenario("start", where=lambda setup: setup.has_our_ca, is_final=True)
def unstarted_member(cluster: HostCluster) -> None:
    """a machine has joined, and its member does not run yet"""
    new = cluster.add_host("db4")
    start_as_printed(cluster, new, cluster.setup.join(new))
    cluster.wait_until_gone(cluster.hosts[0], "member-down")


@scenario("leave", "rotate-cas", "create-token", "join", where=lambda setup: setup.has_our_ca, is_final=True)
def stolen_machine(cluster: HostCluster) -> None:
    """a removed machine has valid certificates and the CA keys"""
    db1, db2, db3 = cluster.hosts
    cluster.remove(db3)
    leave = cluster.advised(db1, "former-member", "leave")
    cluster.discard(db3)
    # Its exit code says that the CAs must be replaced.
    cluster.follow(db1, leave, exit_code=1)
    cluster.wait_until_gone(db1, "former-member")
    status = cluster.follow(db1, cluster.advised(db1, "ca-exposed", "rotate-cas"))
    start = re.search(r"etcd cert rotate-ca start[^`\n]*", status)
    require(start, f"no command replaces the CAs: {status}")
    cluster.follow(db1, start[0])
    create_token = cluster.advised(db1, "issuer-waits", "create-token")
    join = cluster.advised(db2, "issuer-waits", "join")
    cluster.wait_until_gone(db2, "issuer-down")
    cluster.resolve(db1, "ca-rotation", "rotate-cas")
    cluster.load_certificate()
    cluster.follow(db2, fed_with(token_in(cluster.follow(db1, create_token)), join))
    cluster.wait_until_gone(db1, "ca-exposed", "issuer-waits", "issuer-down")
