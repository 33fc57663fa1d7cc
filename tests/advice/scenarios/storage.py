"""History, the quota, alarms, and settings that are changed for them."""

from cluster import HostCluster
from hosts import eventually, require
from scenario import scenario


def fill_quota(cluster: HostCluster) -> None:
    settings = {"quota-backend-bytes": "2000000"}
    if cluster.setup.compacts_near_quota():
        settings["compact-near-quota"] = "false"
    cluster.configure(settings, *cluster.hosts)
    put = "head -c 200000 /dev/urandom | etcdctl put /large/value"
    eventually(lambda: cluster.hosts[0].run(f"while {put}; do :; done; etcdctl alarm list | grep NOSPACE"))


@scenario("set")
def growing_history(cluster: HostCluster) -> None:
    """nothing compacts the history"""
    setup = cluster.setup
    if setup.compacts_near_quota():
        cluster.configure({"compact-near-quota": "false"}, *cluster.hosts)
    has_file = setup.has_unit or bool(setup.file)
    commands = [cluster.advised(host, "history", "set", has_command=has_file) for host in cluster.hosts]
    for host, command in zip(cluster.hosts, commands, strict=True):
        if command:
            cluster.follow(host, command)
        else:
            setup.configure(host, {"auto-compaction-retention": "24h"})
        if not setup.has_unit:
            cluster.restart(host)
        cluster.wait_until_whole()
    cluster.wait_until_gone(cluster.hosts[0], "history", "settings-differ")


@scenario("unset")
def forced_start(cluster: HostCluster) -> None:
    """--force-new-cluster was left in a member's settings"""
    db3 = cluster.hosts[2]
    setup = cluster.setup
    has_file = setup.has_unit or bool(setup.file)
    setup.configure(db3, {"force-new-cluster": "true"})
    if has_file:
        cluster.follow(db3, cluster.advised(db3, "force-new-cluster", "unset"))
    else:
        cluster.restart(db3)
        cluster.advised(db3, "force-new-cluster", "unset", has_command=False)
        cluster.configure({"force-new-cluster": "false"}, db3)
    cluster.wait_until_gone(db3, "force-new-cluster")


@scenario("disarm-alarms")
def frozen_cluster(cluster: HostCluster) -> None:
    """a migration has frozen the cluster, and is given up"""
    cluster.hosts[0].run("etcdctl freeze")
    cluster.resolve(cluster.hosts[0], "frozen", "disarm-alarms")


@scenario("show-space", "compact", "disarm-alarms", is_final=True)
def full_quota(cluster: HostCluster) -> None:
    """history fills the quota"""
    db1 = cluster.hosts[0]
    fill_quota(cluster)
    usage = cluster.follow(db1, cluster.advised(db1, "quota", "show-space"))
    require("/large/" in usage, f"the large prefix is not shown: {usage}")
    cluster.resolve(db1, "quota", "compact")
    cluster.resolve(db1, "alarm", "disarm-alarms")


@scenario("defragment", where=lambda setup: setup.is_go_etcd, takes_go_etcd=True, is_final=True)
def full_go_quota(cluster: HostCluster) -> None:
    """the same for the Go etcd"""
    fill_quota(cluster)
    cluster.resolve(cluster.hosts[0], "quota", "compact", "defragment")
    cluster.resolve(cluster.hosts[0], "alarm", "disarm-alarms")
