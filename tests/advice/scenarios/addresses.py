"""Machines that get new addresses, or are installed anew with another CA."""

import re

from cluster import HostCluster, quoted_commands
from hosts import Host, eventually, power_on, require
from scenario import scenario
from setups import fed_with, openssl, token_in

from .members import rejoin


def move(cluster: HostCluster, host: Host) -> None:
    host.set_address(f"10.0.{cluster.subnet}.{21 + cluster.hosts.index(host)}")


def move_all(cluster: HostCluster) -> None:
    """The first member stops early, so that it lacks an acknowledged write."""
    first, *others = cluster.hosts
    cluster.setup.stop(first)
    eventually(cluster.put, others[0])
    for host in others:
        cluster.setup.stop(host)
    for host in cluster.hosts:
        move(cluster, host)


def new_token(cluster: HostCluster, issuer: Host, host: Host, create_token: str) -> str:
    return token_in(cluster.follow(issuer, create_token.replace("NAME", host.name)))


def with_token(cluster: HostCluster, issuer: Host, host: Host, create_token: str, command: str) -> str:
    """The command for `host`, with a token that `issuer` has just created."""
    return fed_with(new_token(cluster, issuer, host, create_token), command)


def revision_of(host: Host) -> int:
    printed = host.run("etcd recover --dry-run")
    revision = re.search(r"this machine's store, at revision (\d+)", printed)
    require(revision, f"the dry run shows no revision: {printed}")
    return int(revision[1])


@scenario(
    "recover",
    "create-token",
    "rejoin-with-token",
    where=lambda setup: setup.is_packaged and setup.has_our_ca,
    is_final=True,
)
def new_addresses(cluster: HostCluster) -> None:
    """all machines get new addresses; the daemon, doctor and `etcd recover` advise the same"""
    db1 = cluster.hosts[0]
    with cluster.writer.paused:
        move_all(cluster)
        cluster.hint_after(db1, lambda: cluster.setup.start(db1))
        kinds = ("recover", "create-token", "rejoin-with-token")
        recover, create_token, command = (cluster.advised(db1, "service", kind) for kind in kinds)
        logged = quoted_commands(cluster.setup.log(db1))
        require({recover, command} <= set(logged), f"the daemon advises {logged}")
        newest = max(cluster.hosts, key=lambda host: eventually(revision_of, host))
        printed = cluster.follow(newest, recover, typed="yes\n")
        require(create_token in printed and command in printed, f"the recovery advises something else: {printed}")
        for host in cluster.hosts:
            if host is not newest:
                cluster.follow(host, with_token(cluster, newest, host, create_token, command))
    for host in cluster.hosts:
        cluster.wait_until_gone(host, "service", "no-quorum", "member-down", "former-member", "issuer-down")


@scenario(where=lambda setup: setup.is_packaged and setup.has_our_ca, is_final=True)
def new_addresses_few_cas(cluster: HostCluster) -> None:
    """all machines get new addresses, and the one that is to recover has no CA keys"""
    db1 = cluster.hosts[0]
    db4 = cluster.add_host("db4")
    create_token = "etcd cert token create --role member --name NAME"
    db4.run(with_token(cluster, db1, db4, create_token, "etcd join --now"))
    with cluster.writer.paused:
        cluster.wait_until_whole()
        for host in cluster.hosts:
            cluster.setup.stop(host)
            move(cluster, host)
        revision_of(db4)
        db4.fails("etcd recover --yes", "this machine has no CA keys")
        db1.fails("etcd rejoin", "if all members have new addresses")
        cluster.follow(db4, with_token(cluster, db1, db4, create_token, "etcd rejoin -"), exit_code=1)
        printed = cluster.follow(db4, "etcd recover", typed="yes\n")
        command = re.search(r"etcd config set [^\r\n]*", printed)
        require(command, f"no command brings back a machine with the CA keys: {printed}")
        cluster.follow(db1, command[0])
        for host in cluster.hosts[1:3]:
            cluster.follow(host, with_token(cluster, db1, host, f"{create_token} --can-issue", "etcd rejoin -"))


@scenario("recover", "rejoin", where=lambda setup: not setup.has_our_ca, is_final=True)
def new_addresses_by_hand(cluster: HostCluster) -> None:
    """all machines get new addresses, which the operator puts into the settings and certificates"""
    setup = cluster.setup
    db1 = cluster.hosts[0]
    with cluster.writer.paused:
        move_all(cluster)
        for host in cluster.hosts:
            if setup.has_tls:
                setup.issue(host, host.name)
            setup.export_connection(host)
            setup.configure(host, {name: value for name, value in setup.settings(host).items() if "://" in value})
            setup.start(host)

        def find_newest() -> Host:
            text = cluster.remedy(db1, "no-quorum", "recover")["text"]
            named = [host for host in cluster.hosts if f"the machine of {host.name}" in text]
            require(named, f"doctor names no machine: {text}")
            return named[0]

        newest = eventually(find_newest)
        recover = cluster.advised(db1, "no-quorum", "recover", has_command=setup.has_unit)
        command = cluster.advised(db1, "no-quorum", "rejoin", has_command=setup.has_unit)
        if not setup.has_unit:
            setup.stop(newest)
        cluster.follow(newest, recover or setup.with_settings(newest, "recover"), typed="yes\n")
        if not setup.has_unit:
            setup.start(newest)
        cluster.wait_until_whole(newest)
        for host in cluster.hosts:
            if host is not newest:
                if not setup.has_unit:
                    setup.stop(host)
                rejoin(cluster, host, command)
    cluster.wait_until_gone(db1, "no-quorum", "member-down", "members-missing")


@scenario("rejoin", where=lambda setup: setup.is_packaged and setup.has_our_ca, is_final=True)
def one_new_address(cluster: HostCluster) -> None:
    """one machine gets a new address, and is not recovered beside the quorum of the others"""
    db3 = cluster.hosts[2]
    cluster.setup.stop(db3)
    move(cluster, db3)
    command = cluster.advised(db3, "service", "rejoin")
    db3.fails("etcd recover --yes", "nothing was changed")
    db3.fails("etcd recover --yes --accept-loss data", "a quorum still serves requests")
    cluster.follow(db3, command)
    cluster.wait_until_gone(db3, "service", "member-down", "other-history")


def reinstall(cluster: HostCluster) -> list[Host]:
    """Gives all machines but the first an empty disk and a new CA. They form an empty cluster."""
    setup = cluster.setup
    for host in cluster.hosts[1:]:
        cluster.discard(host)
    new = [cluster.new_host(number) for number in (2, 3)]
    cluster.hosts += new
    power_on(*new)
    if setup.has_our_ca:
        new[0].run(f"etcd init --name {new[0].name} --address {new[0].address} --now")
        token = token_in(new[0].run(f"etcd cert token create --role member --name {new[1].name}"))
        new[1].run(f"etcd join {token} --now")
    else:
        openssl(cluster.hosts[0].folder, "ca", "-days 3650")
        for host in new:
            setup.issue(host, "admin")
            setup.issue(host, host.name)
            setup.export_connection(host)
            setup.install(host)
            setup.start(host)
    eventually(lambda: new[0].run("etcdctl endpoint health"))
    return new


@scenario("stop", "recover", where=lambda setup: setup.has_tls and setup.has_unit, is_final=True)
def reinstalled_majority(cluster: HostCluster) -> None:
    """two machines are installed anew with another CA, and the third has the only copy of the data"""
    setup = cluster.setup
    db1 = cluster.hosts[0]
    with cluster.writer.paused:
        cluster.wait_until_whole()
        others = reinstall(cluster)
        # Only with static settings does the new cluster list the first machine.
        for host in [db1] if setup.has_our_ca else cluster.hosts:
            cluster.wait_for_summary(host, "db1 and the other members have peer certificates from different CAs")
        stop, recover = (cluster.advised(db1, "peer-certificate", kind) for kind in ("stop", "recover"))
        if setup.has_our_ca:
            create_token = cluster.advised(db1, "peer-certificate", "create-token")
            remedies = [remedy for found in cluster.doctor(db1)["findings"] for remedy in found["remedies"]]
            command = next(each["command"] for each in remedies if "--force" in (each["command"] or ""))
        else:
            command = cluster.advised(db1, "peer-certificate", "rejoin")
        for host in others:
            cluster.follow(host, stop)
        cluster.follow(db1, recover, typed="yes\n")
        if not setup.has_our_ca:
            setup.issue(db1, "admin")
            setup.issue(db1, db1.name)
            cluster.load_certificate()
            db1.run("systemctl restart etcd")
        for host in others:
            if setup.has_our_ca:
                # The prompt for the token discards an answer that is typed ahead.
                token = new_token(cluster, db1, host, create_token)
                cluster.follow(host, command.replace("rejoin - ", f"rejoin {token} "), typed="quorum\n")
            else:
                rejoin(cluster, host, command)
    cluster.wait_until_gone(db1, "peer-certificate", "no-quorum", "member-down")
