"""Certificates and CAs that have expired, and an issuer that has slept through a rotation."""

from cluster import HostCluster
from hosts import eventually, power_on, require
from scenario import scenario
from setups import fed_with, token_in

from .cert_commands import enrol_application, has_our_package


@scenario("cert-create-client-token", "cert-join-as-application", where=has_our_package, is_final=True)
def expired_application(cluster: HostCluster) -> None:
    """the certificate of an application has expired"""
    db1, db2, _ = cluster.hosts
    db1.write("/etc/etcd/issuer.conf", "ISSUER_OPTIONS=--ttl 1m\n")
    db1.run("systemctl restart etcd-issuer")
    enrol_application(db1, db2)
    db2.run("systemctl disable --now etcd-applications.timer")
    db1.run("rm /etc/etcd/issuer.conf && systemctl restart etcd-issuer")
    eventually(db2.run, "etcdctl doctor | grep 'app.crt has expired'")
    renew = cluster.advised(db2, "application-certificate", "renew-applications")
    failure = db2.fails(renew)
    create = cluster.command_in(failure, "cert-create-client-token", "etcd cert token create")
    join = cluster.command_in(failure, "cert-join-as-application", "etcd join --force --owner")
    cluster.follow(db2, fed_with(token_in(cluster.follow(db1, create)), join))
    cluster.wait_until_gone(db2, "application-certificate")
    db2.run("runuser -u daemon -- test -r /etc/app/clients/app.key && etcd cert renew --applications --force")


@scenario("cert-rotate-cas", "cert-rejoin", "cert-create-member-token", where=has_our_package, is_final=True)
def expired_root(cluster: HostCluster) -> None:
    """the root has expired, and with it every certificate; then all machines reboot"""
    db1, *others = cluster.hosts
    db1.run("etcd cert rotate-ca start --ca-ttl 70s && etcd cert rotate-ca finish")
    for host in others:
        cluster.setup.join(host)
    enrol_application(db1, others[0])
    eventually(db1.run, "etcd cert status | grep '^ca.crt .*expired'")
    for host in cluster.hosts:
        host.kill()
    power_on(*cluster.hosts)

    refusal = db1.fails("etcd cert renew", "has expired")
    start = cluster.command_in(refusal, "cert-rotate-cas", "etcd cert rotate-ca")
    require(start == cluster.advised(db1, "certificate", "rotate-cas"), f"doctor does not advise `{start}`")
    printed = cluster.follow(db1, start)
    cluster.follow(db1, cluster.command_in(printed, "start-issuer", "systemctl"))
    create = cluster.command_in(printed, "cert-create-member-token", "etcd cert token create --role member")
    rejoin = cluster.command_in(printed, "cert-rejoin", "etcd rejoin")
    for host in others:
        token = token_in(cluster.follow(db1, create.replace("NAME", host.name)))
        cluster.follow(host, fed_with(token, rejoin))
    enrol_application(db1, others[0])
    cluster.follow(db1, cluster.command_in(printed, "cert-rotate-cas", "etcd cert rotate-ca finish"))
    cluster.load_certificate()
    for host in others:
        cluster.setup.join(host)
    for host in cluster.hosts:
        cluster.wait_until_gone(host, "certificate", "application-certificate", "issuer-down", "issuer-waits")


@scenario("create-token", "rejoin-with-token", where=has_our_package, is_final=True)
def returning_issuer(cluster: HostCluster) -> None:
    """a machine with the CA keys was off while the CAs were replaced"""
    db1, db2, db3 = cluster.hosts
    db3.kill()
    for step in ("start", "finish"):
        db1.run(f"etcd cert rotate-ca {step} --force --timeout 15s")
    cluster.load_certificate()
    cluster.setup.join(db2)
    power_on(db3)

    def blames_only_db3() -> None:
        findings = [each for each in cluster.doctor(db1)["findings"] if each["severity"] != "note"]
        wrong = [each["summary"] for each in findings if "db3" not in each["summary"] and each["id"] == "issuer-down"]
        require(not wrong, f"doctor blames a healthy issuer: {wrong}")

    eventually(blames_only_db3)
    token = token_in(cluster.follow(db1, cluster.advised(db1, "peer-certificate", "create-token")))
    rejoin = cluster.advised(db1, "peer-certificate", "rejoin-with-token")
    cluster.follow(db3, fed_with(token, rejoin))
    cluster.wait_until_gone(db1, "peer-certificate", "issuer-down")
