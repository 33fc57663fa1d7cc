"""Machines that are clones of an image in which etcd has run."""

import json
import uuid
from pathlib import Path

from cluster import HostCluster
from hosts import Host, eventually, power_on, require
from scenario import scenario
from setups import fed_with, token_in

from .cert_commands import has_our_package

ROOT = "/etc/etcd/pki/ca.crt"


def boot_clone(cluster: HostCluster, original: Host, layer: Path, name: str) -> Host:
    """It has the address of the fourth host."""
    clone = Host([layer, *original.layers], cluster.subnet, 4)
    clone.name = name
    power_on(clone)
    return clone


def used_image(cluster: HostCluster, name: str, command: str) -> tuple[Host, bytes]:
    """A running clone of a machine on which `command` has run, and the image's root."""
    image = cluster.add_host("image")
    cluster.hosts.remove(image)
    image.run("systemctl start etcd")
    root = image.path(ROOT).read_bytes()
    image.run(f"{command} && systemctl stop etcd")
    layer = image.image(name)
    image.destroy()
    return boot_clone(cluster, image, layer, name), root


@scenario(where=has_our_package, is_final=True)
def started_image(cluster: HostCluster) -> None:
    """etcd has started once in an image; a cluster begins on a clone, which then gets a new host name and ID"""
    clone, root = used_image(cluster, "first", "true")
    cluster.follow(clone, f"etcd init --name first --address {clone.address} --now")
    own = clone.path(ROOT).read_bytes()
    require(own != root, "the cluster has the image's CA")
    clone.run("etcd cert status | grep '^peer.crt *peer *first ' && etcdctl put key value && systemctl stop etcd")
    clone.kill()
    clone.write("/etc/hostname", "renamed\n")
    clone.write("/etc/machine-id", f"{uuid.uuid4().hex}\n")
    power_on(clone)
    eventually(clone.run, "etcdctl get key | grep value && etcd cert token create --role member --name second")
    require(clone.path(ROOT).read_bytes() == own, "the renamed machine has another CA")
    clone.destroy()


@scenario("cert-replace-cas", where=has_our_package, is_final=True)
def image_with_clients(cluster: HostCluster) -> None:
    """the CA of an image has signed for a client, so it is not replaced unasked"""
    clone, root = used_image(cluster, "served", "etcdctl put key value && etcd cert issue client app")
    clone.run("systemctl start etcd")
    init = f"etcd init --name first --address {clone.address} --now"
    clone.fails("etcd cert token create --role client --name job", "another machine")
    replace = cluster.command_in(clone.fails(init, "another machine"), "cert-replace-cas", "etcd cert init")
    require(replace in clone.fails("etcdctl doctor"), f"doctor does not advise `{replace}`")
    cluster.follow(clone, replace)
    clone.run(f"systemctl restart etcd && {init} && etcdctl get key | grep value")
    require(clone.path(ROOT).read_bytes() != root, "the cluster has the image's CA")
    cluster.wait_until_gone(clone, "ca-exposed")
    clone.destroy()


def join_clone(cluster: HostCluster, issuer: Host, original: Host) -> Host:
    cluster.setup.stop(original)
    layer = original.image("db4")
    original.run("systemctl start etcd")
    clone = boot_clone(cluster, original, layer, "db4")
    saying = f"clone of {original.name}"
    eventually(lambda: require(saying in json.dumps(cluster.doctor(clone)), "doctor does not see the clone"))
    for command in (f"leave {original.name}", f"leave {original.name} --force", "rejoin", "recover"):
        clone.fails(f"etcd {command} --yes", saying)
    token = token_in(issuer.run("etcd cert token create --role member --name db4"))
    refusal = clone.fails(f"etcd join {token} --now", saying)
    require("etcd leave" not in refusal, f"the original is to leave: {refusal}")
    cluster.follow(clone, fed_with(token, cluster.command_in(refusal, "cert-join-anew", "etcd join --force")))
    return clone


@scenario("cert-join-anew", where=has_our_package, is_final=True)
def cloned_member(cluster: HostCluster) -> None:
    """a clone of a running member is to join under a new name"""
    db1, _, db3 = cluster.hosts
    cluster.hosts.append(join_clone(cluster, db1, db3))
    db3.run("etcd cert renew --force")
