"""The phases without Helm: the plain manifests, and kubeadm's static pod."""

import json
import os
import pathlib
import re
import shutil

from chart import check_exec, replace_volume
from client import Client, tls_context
from cluster import SOURCE, check, eventually, is_ready, run
from documented import commands_of

CURRENT, RELEASED = SOURCE / "packaging/kubernetes", SOURCE / "tests/released/kubernetes"


def plain(cluster):
    cluster.kubectl("apply", "--filename", CURRENT / "etcd.yaml")
    cluster.await_pods()
    cluster.start_writer(cluster.context_of("etcd-client"))
    check_exec(cluster)
    cluster.kubectl("apply", "--filename", CURRENT / "etcd.yaml")
    check("history" in cluster.record(), "applying the manifest again has erased the members' record")
    replace_volume(cluster, "etcd-0")


def plain_any_size(cluster):
    cluster.kubectl("apply", "--filename", CURRENT / "any-size.yaml")
    cluster.await_pods()
    cluster.start_writer(None)
    for replicas in 5, 3:
        cluster.kubectl("scale", "statefulset/etcd", f"--replicas={replicas}")
        cluster.settle(replicas)


def apply_released(cluster, file):
    """Without its anti-affinity, which one node cannot meet."""
    text = re.sub(r"(?m)^      affinity:\n(        .*\n)+", "", (RELEASED / file).read_text())
    cluster.kubectl("apply", "--filename=-", text=text)
    cluster.await_pods()


def apply_over_released(cluster, file):
    before = cluster.members()
    cluster.kubectl("apply", "--filename", CURRENT / file)
    cluster.settle()
    check([one["ID"] for one in cluster.members()] == [one["ID"] for one in before], "a member was replaced")
    check_exec(cluster)


def released(cluster):
    """The writer keeps the certificate that it had before."""
    run(CURRENT / "make-pki", "pki", cluster.namespace, folder=cluster.folder)
    authority = cluster.folder / "pki-authority"
    run("etcd", "cert", "issue", "client", "app", "--pki-dir", authority)
    create = ["create", "secret", "generic", "etcd-pki", "--from-file=pki"]
    cluster.kubectl(*create)
    apply_released(cluster, "etcd.yaml")
    cluster.start_writer(tls_context(*[authority / file for file in ("ca.crt", "clients/app.crt", "clients/app.key")]))
    keys = [f"--from-file=pki-authority/ca/{name}-ca.key" for name in ("client", "peer")]
    cluster.kubectl(
        "replace", "--filename=-", text=cluster.kubectl(*create, *keys, "--dry-run=client", "--output=yaml")
    )
    apply_over_released(cluster, "etcd.yaml")
    replace_volume(cluster, "etcd-0")


def released_any_size(cluster):
    apply_released(cluster, "any-size.yaml")
    cluster.start_writer(None)
    apply_over_released(cluster, "any-size.yaml")
    cluster.kubectl("delete", "deployment,service", "etcd-discovery")
    replace_volume(cluster, "etcd-1")


def static_pod(cluster):
    """Only the image changes in kubeadm's manifest, from the Go etcd's to ours for root."""
    manifest, data = pathlib.Path("/etc/kubernetes/manifests/etcd.yaml"), pathlib.Path("/var/lib/etcd")
    pki = pathlib.Path("/etc/kubernetes/pki")
    context = tls_context(pki / "etcd/ca.crt", pki / "apiserver-etcd-client.crt", pki / "apiserver-etcd-client.key")
    ours = re.search(r"image: (.*)", (CURRENT / "etcd.yaml").read_text())[1] + "-root"
    in_system = ["kubectl", "--namespace=kube-system"]

    def connect(timeout=10):
        return Client("127.0.0.1", context, "localhost", timeout=timeout)

    def use(image):
        def runs():
            pod = json.loads(run(*in_system, "get", "pod/etcd-node", "--output=json"))
            return is_ready(pod) and pod["spec"]["containers"][0]["image"] == image

        changed = cluster.folder / "etcd.yaml"
        changed.write_text(re.sub(r"image: .*", f"image: {image}", manifest.read_text()))
        shutil.copy(changed, manifest)
        eventually(f"the static pod is ready with {image}", runs)

    run("kubeadm", "init", "phase", "etcd", "local", "--config=/etc/kubeadm.yaml")
    try:
        use("localhost/go-etcd:1")
        cluster.write_through(connect)
        check((data / "member/snap/db").owner() == "root", "the Go etcd's data is not root's")
        before = connect().call("cluster/member/list")
        run("bash", "-c", commands_of("deploy/kubeadm.md", "preflight"), folder=os.environ["PROGRAMS_DIR"])
        use(ours)
        cluster.await_writes()
        check(not cluster.writer.lost(connect()), "acknowledged writes are lost")
        after = connect().call("cluster/member/list")
        for field in "cluster_id", "member_id":
            check(before["header"][field] == after["header"][field], f"the {field} has changed")
        check("convert" in run(*in_system, "logs", "etcd-node"), "the log does not mention the conversion")
        files = [f"--cacert={pki}/etcd/ca.crt", f"--cert={pki}/etcd/peer.crt", f"--key={pki}/etcd/peer.key"]
        run(*in_system, "exec", "etcd-node", "--", "etcdctl", *files, "--endpoints=https://127.0.0.1:2379", "get", "a")
    finally:
        manifest.unlink()
