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

CURRENT = SOURCE / "packaging/kubernetes"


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


def own_root(cluster):
    """The writer's certificate is issued outside Kubernetes, and it trusts only the root."""
    run(CURRENT / "make-pki", "pki", cluster.namespace, folder=cluster.folder)
    authority = cluster.folder / "pki-authority"
    run("etcd", "cert", "issue", "client", "app", "--pki-dir", authority)
    keys = [f"--from-file=pki-authority/ca/{name}-ca.key" for name in ("client", "peer")]
    cluster.kubectl("create", "secret", "generic", "etcd-pki", "--from-file=pki", *keys)
    cluster.kubectl("apply", "--filename", CURRENT / "etcd.yaml")
    cluster.await_pods()
    cluster.start_writer(tls_context(*[authority / file for file in ("ca.crt", "clients/app.crt", "clients/app.key")]))
    check_exec(cluster)
    replace_volume(cluster, "etcd-0")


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
