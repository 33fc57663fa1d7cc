"""The phases in which tools replace, prune and apply the chart, and those of its rarer values."""

import json
import os
import shutil
import ssl

from chart import PODS, install_chart, is_refused
from client import Client, encode
from cluster import CHART, check, eventually, is_ready, new_folder, run

STATE = ["configmap/etcd-cluster", "secret/etcd-pki", "secret/etcd-client"]
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def create_claim(cluster, name, **spec):
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": CLAIM | spec}
    cluster.kubectl("create", "--filename=-", text=json.dumps(claim))


def bind_claim(cluster, name):
    """Makes a claim, and returns the folder of its volume."""
    folder, volume = new_folder(), f"{cluster.namespace}-{name}"
    spec = cluster.get("pv/volume-1")["spec"] | {"local": {"path": str(folder)}}
    spec["claimRef"] = {"namespace": cluster.namespace, "name": name}
    made = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume}, "spec": spec}
    cluster.kubectl("create", "--filename=-", text=json.dumps(made))
    create_claim(cluster, name, volumeName=volume)
    return folder


def replace_and_prune(cluster):
    """The writer keeps its first certificate. The only pod restarts, so nobody has the CAs in memory."""

    def state():
        return cluster.secret("etcd-pki"), cluster.secret("etcd-client").get("ca.crt"), cluster.record().get("history")

    def is_rebuilt(replicas):
        cluster.settle(replicas)
        eventually("the CAs and the record are back", lambda: state() == before)

    cluster.helm("--wait", values={"replicas": 1})
    cluster.start_writer(cluster.context_of("etcd-client"))
    before = state()
    cluster.helm("--force-replace", "--server-side=false", values={"podAnnotations": {"rollout": "1"}})
    is_rebuilt(1)
    cluster.helm(values={"replicas": 3})
    cluster.settle()
    cluster.kubectl("delete", *STATE)
    eventually("doctor misses the Secret", lambda: "secret/etcd-pki is missing" in cluster.doctor())
    cluster.kubectl("delete", "pvc", "data-etcd-0", "--wait=false")
    cluster.delete_pods(*PODS)
    cluster.helm()
    is_rebuilt(3)
    eventually("doctor is content", lambda: '"status":"ok"' in cluster.doctor())


def applied(cluster):
    """`helm template | kubectl apply`, with own CAs, and passwords in place of client certificates."""
    run("etcd", "cert", "init", "--pki-dir", cluster.folder / "pki")
    files = [
        f"--from-file=pki/{file}" for side in ("client", "peer") for file in (f"{side}-ca.crt", f"ca/{side}-ca.key")
    ]
    cluster.kubectl("create", "secret", "generic", "cas", "--from-file=pki/ca.crt", *files)
    cluster.kubectl("create", "secret", "generic", "logins", "--from-literal=root=r", "--from-literal=user=u")
    context = ssl.create_default_context(cafile=cluster.folder / "pki/ca.crt")
    cluster.login = "root", "r"
    for users in ["a"], ["a", "b"], ["a"]:
        auth = {"enabled": True, "existingSecret": "logins", "existingSecretPasswordKey": "root"}
        auth["users"] = {user: ["root"] for user in users}
        auth["passwords"] = {user: {"name": "logins", "key": "user"} for user in users}
        values = {"replicas": 1, "auth": auth, "tls": {"clientAuth": False, "existingCaSecret": "cas"}}
        text = run("helm", "template", "etcd", CHART, "-n", cluster.namespace, "--values=-", text=json.dumps(values))
        run("kubectl", "apply", "--filename=-", text=text)
        if not cluster.writer:
            cluster.start_writer(context)
        cluster.settle(1)
        check(cluster.etcdctl("user", "list").split() == [*users, "root"], f"the users are not {users}")
        Client(cluster.address, context, "etcd-client", login=(users[-1], "u")).put("a")
    check(is_refused(lambda: Client(cluster.address, context, "etcd-client").put("a")), "no password is needed")
    check("clients-unverified" in cluster.doctor(), "doctor does not name the weaker choice")


def snapshot(cluster):
    """A new installation begins with a file."""
    install_chart(cluster)
    with cluster.writer.paused:
        cluster.etcdctl("snapshot", "save", "/var/lib/etcd/saved.db")
        shutil.copy(cluster.volume("etcd-0") / "saved.db", bind_claim(cluster, "backups"))
        cluster.uninstall()
    cluster.kubectl("delete", *STATE[:2], *[f"pvc/data-{pod}" for pod in PODS])
    cluster.helm("--wait", values={"restore": {"id": "a", "existingClaim": "backups", "snapshotFilename": "saved.db"}})
    cluster.use_service(cluster.context_of("etcd-client"))
    cluster.settle()


def full(cluster):
    """All volumes fill. The StatefulSet then gets another size, without a restart."""
    volumes = [bind_claim(cluster, f"data-{pod}") for pod in PODS]
    for volume in volumes:
        run("mount", "-t", "tmpfs", "-o", "size=400m", "none", volume)
    install_chart(cluster)
    cluster.client().put("doomed")
    for volume in volumes:
        with (volume / "filler").open("w") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(volume).free - (20 << 20))

    def is_allowance_used():
        is_one_ready = sum(map(is_ready, cluster.pods().values())) == 1
        return is_refused(lambda: cluster.connect(cluster.address).put("large", "x" * 500_000)) and is_one_ready

    eventually("one pod is ready, and refuses writes", is_allowance_used)
    # The last pod would be taken for unready a few probes after the others.
    for _ in range(10):
        check("patch pvc data-etcd-0" in cluster.doctor(), "doctor does not say how to enlarge a volume")
    client = cluster.connect(cluster.address)
    check(is_refused(lambda: client.put("a")), "a full member writes")
    check(not cluster.writer.lost(client), "writes are lost")
    check(client.call("kv/deleterange", key=encode("doomed"))["deleted"] == "1", "nothing was deleted")
    before = cluster.containers()
    for volume in volumes:
        (volume / "filler").unlink()
    cluster.kubectl("delete", "statefulset", "etcd", "--cascade=orphan")
    cluster.helm(values={"storage": {"size": "20Gi"}})
    cluster.settle()
    check(cluster.containers() == before, "a pod has restarted")
