"""Members that are down, wiped, removed or in another cluster, and a lost quorum."""

from collections.abc import Callable

from cluster import HostCluster, quoted_commands
from hosts import Host, eventually, require
from scenario import scenario
from setups import as_flags


def rejoin(cluster: HostCluster, host: Host, command: str, typed: str | None = None) -> None:
    """Where no command is printed, the advice is to add the member's own flags."""
    cluster.follow(host, command or cluster.setup.with_settings(host, "rejoin"), typed)
    if not cluster.setup.has_unit:
        cluster.setup.start(host)
    eventually(lambda: cluster.check_voter(host))


def recover(cluster: HostCluster, command: str, rejoin_command: str) -> None:
    db1, *others = cluster.hosts
    cluster.follow(db1, command, typed="yes\n")
    if not cluster.setup.has_unit:
        cluster.setup.start(db1)
    cluster.wait_until_whole(db1)
    for host in others:
        rejoin(cluster, host, rejoin_command)
    cluster.wait_until_gone(db1, "no-quorum", "member-down", "members-missing", "former-member")


@scenario("restart")
def stopped_member(cluster: HostCluster) -> None:
    """a member is stopped, as seen from another"""
    db1, _, db3 = cluster.hosts
    cluster.setup.stop(db3)
    cluster.restart_as_advised(db3, cluster.advised(db1, "member-down", "restart", has_command=cluster.setup.has_unit))
    cluster.wait_until_gone(db1, "member-down")


@scenario("restart", "read-log", where=lambda setup: setup.has_unit)
def stopped_service(cluster: HostCluster) -> None:
    """a member is stopped, as seen on its machine"""
    db3 = cluster.hosts[2]
    cluster.setup.stop(db3)
    log = cluster.follow(db3, cluster.advised(db3, "service", "read-log"))
    require('"level":"info"' in log, f"this is not the member's log: {log}")
    cluster.resolve(db3, "service", "restart")


def advice_after_wipe(cluster: HostCluster, host: Host, other: Host, start: Callable[[], None]) -> str:
    """The member of `host` is stopped, and has no data."""
    from_elsewhere = cluster.advised(other, "member-down", "rejoin", has_command=cluster.setup.has_unit)
    command = cluster.hint_after(host, start)
    if cluster.setup.has_unit:
        commands = {command, from_elsewhere, cluster.advised(host, "service", "rejoin")}
        require(len(commands) == 1, f"the daemon and doctor disagree: {commands}")
    return command


@scenario("rejoin")
def wiped_disk(cluster: HostCluster) -> None:
    """a member starts without its data; the daemon and doctor advise the same"""
    db1, _, db3 = cluster.hosts
    setup = cluster.setup
    setup.stop(db3)
    db3.run(f"find {setup.data_dir(db3)} -mindepth 1 -delete")
    rejoin(cluster, db3, advice_after_wipe(cluster, db3, db1, lambda: setup.start(db3)))
    cluster.wait_until_gone(db3, "service", "member-down")


@scenario()
def removed_member(cluster: HostCluster) -> None:
    """a member is removed by mistake, and its log says how it returns"""
    db1, _, db3 = cluster.hosts
    command = cluster.hint_after(db3, lambda: cluster.remove(db3))
    if cluster.setup.has_our_ca:
        additions = [each for each in quoted_commands(cluster.setup.log(db3)) if "member add" in each]
        require(additions, "the log does not say how an administrator adds the member")
        eventually(lambda: cluster.follow(db1, additions[-1]))
    rejoin(cluster, db3, command)
    cluster.wait_until_gone(db1, "members-missing", "former-member")


@scenario("keep-off", "rejoin", where=lambda setup: setup.has_unit)
def retired_service(cluster: HostCluster) -> None:
    """the service of a removed member is kept off, and returns later"""
    db1, db2, db3 = cluster.hosts
    cluster.remove(db3)
    cluster.follow(db3, cluster.advised(db3, "service", "keep-off"))
    db3.run("! systemctl is-enabled etcd && ! systemctl is-active etcd")
    cluster.wait_until_whole(db1, db2)
    if cluster.setup.has_our_ca:
        add = cluster.advised(db3, "service", "add-member")
        eventually(lambda: cluster.follow(db1, add))
    cluster.resolve(db3, "service", "rejoin")


@scenario("add-member", where=lambda setup: setup.has_unit and setup.has_our_ca)
def removed_machine(cluster: HostCluster) -> None:
    """a removed machine neither administers nor returns until it is added again"""
    db1, _, db3 = cluster.hosts
    cluster.remove(db3)
    add = cluster.advised(db3, "service", "add-member")
    require(add == cluster.refusal(db3, "etcd rejoin", "add-member", "member add"), "doctor and rejoin disagree")
    identity = "--cacert ca.crt --cert clients/admin.crt --key clients/admin.key"
    write = f"cd /etc/etcd/pki && etcdctl {identity} --endpoints {cluster.setup.url(db1)} put k v"
    for command in (write, "etcd cert renew admin --force"):
        refused = db3.attempt(command)
        require("not in the cluster" in refused.stderr, f"`{command}` was not refused: {refused}")
    eventually(lambda: cluster.follow(db1, add))
    cluster.resolve(db3, "service", "rejoin")


@scenario("remove-member", takes_go_etcd=True)
def absent_member(cluster: HostCluster) -> None:
    """a member was added, and never starts"""
    db1 = cluster.hosts[0]
    eventually(lambda: db1.run(f"etcdctl member add db4 --learner --peer-urls {cluster.setup.url(db1, 2390)}"))
    cluster.resolve(db1, "member-down", "remove-member")


@scenario("list-members", where=lambda setup: setup.exports_connection)
def dead_endpoint(cluster: HostCluster) -> None:
    """one of a client's endpoints has a wrong port"""
    db1 = cluster.hosts[0]
    db1.variables["ETCDCTL_ENDPOINTS"] += f",{cluster.setup.url(db1, 2390)}"
    members = cluster.follow(db1, cluster.advised(db1, "endpoint-down", "list-members"))
    db1.variables["ETCDCTL_ENDPOINTS"] = ",".join(line.split(", ")[4] for line in members.splitlines())
    cluster.wait_until_gone(db1, "endpoint-down")
    cluster.setup.export_connection(db1)


@scenario("stop", "save-store", "remove-member", "rejoin", "disarm-alarms")
def corrupt_member(cluster: HostCluster) -> None:
    """the alarm CORRUPT is raised for a member"""
    db3 = cluster.hosts[2]
    cluster.raise_corruption(db3)
    stop = cluster.advised(db3, "alarm", "stop", has_command=cluster.setup.has_unit)
    kinds = ("save-store", "remove-member", "rejoin", "disarm-alarms")
    save, remove, repair, disarm = (cluster.advised(db3, "alarm", kind) for kind in kinds)
    add = cluster.advised(db3, "alarm", "add-member") if cluster.setup.has_our_ca else None
    cluster.stop_as_advised(db3, stop)
    cluster.follow(db3, save)
    db3.run("etcdutl snapshot status member-*.db")
    cluster.follow(db3, remove)
    if add:
        # The certificate of db3 no longer administers the cluster.
        eventually(lambda: cluster.follow(cluster.hosts[0], add))
    rejoin(cluster, db3, repair)
    cluster.follow(db3, disarm)
    cluster.wait_until_gone(db3, "alarm")


@scenario("save-snapshot", where=lambda setup: setup.is_go_etcd, takes_go_etcd=True, is_final=True)
def corrupt_go_member(cluster: HostCluster) -> None:
    """the same for a member of the Go etcd"""
    db1, _, db3 = cluster.hosts
    cluster.raise_corruption(db3)
    kinds = ("save-snapshot", "remove-member", "disarm-alarms")
    save, remove, disarm = (cluster.advised(db1, "alarm", kind) for kind in kinds)
    cluster.follow(db1, save)
    # The Go etcd refuses a removal until its members have been connected for five seconds.
    eventually(lambda: cluster.follow(db1, remove))
    # Its removed leader does not hand over, and loses the requests that are sent to it.
    eventually(lambda: db1.run("etcdctl endpoint status --cluster | grep ', true, '"))
    cluster.follow(db1, disarm)
    cluster.wait_until_gone(db1, "alarm")
    db1.run("etcdutl snapshot status member-*.db")
    cluster.discard(db3)


@scenario("recover", "rejoin", is_final=True)
def lost_quorum(cluster: HostCluster) -> None:
    """two members are lost, and return after the recovery"""
    db1, *others = cluster.hosts
    with cluster.writer.paused:
        cluster.wait_until_whole()
        eventually(lambda: cluster.check_writes(db1))
        for host in others:
            cluster.setup.stop(host)
    command = cluster.advised(db1, "no-quorum", "recover")
    rejoin_command = cluster.advised(db1, "no-quorum", "rejoin", has_command=cluster.setup.has_unit)
    if not cluster.setup.has_unit:
        cluster.setup.stop(db1)
    recover(cluster, command, rejoin_command)


@scenario("recover-backup", is_final=True)
def lost_data(cluster: HostCluster) -> None:
    """all members lose their data, and a snapshot is left"""
    db1 = cluster.hosts[0]
    with cluster.writer.paused:
        eventually(lambda: cluster.check_writes(db1))
        if cluster.setup.is_packaged:
            # A backup that is under way may have begun before the last write.
            db1.run("systemctl start etcd-backup && systemctl start etcd-backup")
        else:
            db1.run("etcdctl snapshot save /root/last.db")
        for host in cluster.hosts:
            cluster.setup.stop(host)
            host.run(f"find {cluster.setup.data_dir(host)} -mindepth 1 -delete")
    backup = "/var/backups/etcd-daily/" if cluster.setup.is_packaged else "BACKUP"
    command = cluster.refusal(db1, cluster.setup.with_settings(db1, "recover"), "recover-backup", backup)
    recover(cluster, command.replace("BACKUP", "/root/last.db"), "")


@scenario("rejoin", where=lambda setup: not setup.has_our_ca, starts_members=True)
def ran_alone(cluster: HostCluster) -> None:
    """a machine has run alone before it gets the settings of three"""
    db3 = cluster.hosts[2]
    setup = cluster.setup
    alone = setup.settings(db3) | {"initial-cluster": f"db3={setup.url(db3, 2380)}"}
    with cluster.writer.paused:
        db3.spawn("alone", f"runuser -u {setup.user} -- etcd {' '.join(as_flags(alone))}")
        eventually(lambda: db3.run("etcdctl put alone yes"))
        db3.end("alone")
        for host in cluster.hosts:
            setup.start(host)
        eventually(lambda: cluster.put(cluster.hosts[0]))
        command = cluster.advised(db3, "other-cluster", "rejoin")
        if not setup.has_unit:
            cluster.stop_as_advised(db3, cluster.advised(db3, "other-cluster", "stop", has_command=False))
        rejoin(cluster, db3, command, typed="data\n")
    cluster.wait_until_gone(db3, "other-cluster", "service")
