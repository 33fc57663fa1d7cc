"""The phases that play docs/deploy/helm.md with the chart."""

import json
import secrets
import socket
import ssl
import time

from client import Client, Refused
from cluster import check, eventually, is_ready, run
from writer import ALL_KEYS

PODS = ["etcd-0", "etcd-1", "etcd-2"]


def install_chart(cluster, values=None):
    cluster.helm("--wait", values=values)
    cluster.start_writer(cluster.context_of("etcd-client"))
    cluster.settle()


def check_exec(cluster):
    for pod in PODS:
        check(cluster.etcdctl("put", "written-by", pod, pod=pod) == "OK\n", f"etcdctl in {pod} does not write")
    # Unlike the members, a client gets their new addresses only when the cached ones expire.
    eventually("all members are healthy", lambda: cluster.etcdctl("endpoint", "health", "--cluster"))


def is_refused(action):
    try:
        action()
    except Refused, ssl.SSLError, ConnectionError:
        return True
    return False


def roll(cluster, values):
    before = cluster.containers()
    cluster.helm(values=values)
    cluster.settle()
    check(not set(before.values()) & set(cluster.containers().values()), "not all pods have restarted")


def install(cluster):
    cluster.check_output("deploy/helm.md#install")
    check_exec(cluster)
    headless = f"etcd.{cluster.namespace}.svc"
    Client(cluster.address, cluster.context, headless).put("a")
    anonymous = ssl.create_default_context(cadata=cluster.secret("etcd-client")["ca.crt"])
    check(is_refused(lambda: cluster.client(context=anonymous).put("a")), "a client without a certificate is served")


def upgrade(cluster):
    image = cluster.pods()["etcd-0"]["spec"]["containers"][0]["image"]
    tag = secrets.token_hex(4) + "-next"
    run("ctr", "images", "tag", f"docker.io/library/{image}", f"docker.io/library/etcd:{tag}")
    roll(cluster, {"image": {"tag": tag}})


def pod_down(cluster):
    """A rollout begins while pod 0 cannot mount its volume."""
    volume = cluster.volume("etcd-0")
    away = volume.rename(volume.with_suffix(".away"))
    cluster.delete_pods("etcd-0")
    before = cluster.containers()
    check(sorted(before) == PODS[1:], f"{sorted(before)} run")
    cluster.helm(values={"podAnnotations": {"rollout": secrets.token_hex(4)}})
    eventually("the rollout reaches etcd-2", lambda: "deletionTimestamp" in cluster.pods()["etcd-2"]["metadata"])
    for _ in range(15):
        cluster.await_writes()
        check(cluster.containers() == before, "a second pod has stopped")
    away.rename(volume)
    cluster.settle()


def replace_volume(cluster, pod, replicas=3):
    before = {member["name"]: member["ID"] for member in cluster.members()}
    cluster.lose_volumes(pod)
    cluster.settle(replicas)
    changed = [member["name"] for member in cluster.members() if member["ID"] != before[member["name"]]]
    check(changed == [pod], f"the members {changed} have new IDs")


def volumes(cluster):
    for pod in PODS:
        replace_volume(cluster, pod)
        if pod == "etcd-1":
            cluster.check_output("operate/kubernetes.md#a-lost-volume")


def scale(cluster):
    """The second time, the new pod finds the store of a member that was removed."""
    before = cluster.containers()
    for replicas in 5, 3, 4, 3:
        cluster.helm(values={"replicas": replicas})
        cluster.settle(replicas)
        if replicas == 5:
            cluster.check_output("operate/kubernetes.md#scale-and-upgrade")
    check(cluster.containers() == before, "scaling has restarted other pods")


def all_pods(cluster):
    cluster.delete_pods(*PODS)
    cluster.settle()
    cluster.helm(values={"replicas": 0})
    eventually("the pods have ended", lambda: not cluster.pods(), 120)
    cluster.kubectl("scale", "statefulset/etcd", "--replicas=4")
    cluster.settle(4)
    cluster.helm("--force-conflicts", values={"replicas": 3})
    cluster.settle()


def reinstall(cluster):
    """The writer keeps its certificate. One replica is too few, with the first volume and without it."""
    cas, history = cluster.secret("etcd-pki"), cluster.record()["history"]
    for loses_volume in False, True:
        cluster.uninstall()
        if loses_volume:
            cluster.kubectl("delete", "pvc", "data-etcd-0")
        cluster.helm(values={"replicas": 1})
        cluster.await_log("etcd-0", "Set replicas back")
    cluster.helm(values={"replicas": 3})
    cluster.use_service(cluster.context)
    cluster.settle()
    check((cluster.secret("etcd-pki"), cluster.record()["history"]) == (cas, history), "the CAs or the history are new")


def lose_majority(cluster, is_backed_up=lambda key: True):
    """Loses two volumes once etcd-2 and a backup have every acknowledged write, and checks that nothing is founded."""
    history = cluster.record()["history"]
    with cluster.writer.paused:
        cluster.check_data("etcd-2")
        eventually("the backup has the last write", lambda: is_backed_up(cluster.writer.acknowledged[-1]))
        cluster.lose_volumes(*PODS[:2], abruptly=True)
        count = len(cluster.writer.acknowledged)
    for pod in PODS[:2]:
        for words in "has no quorum", "recover-from", "restore":
            cluster.await_log(pod, words)
    eventually("no pod is ready", lambda: not any(map(is_ready, cluster.pods().values())))
    time.sleep(10)
    check(not any(map(is_ready, cluster.pods().values())), "a pod is ready without a quorum")
    check(len(cluster.writer.acknowledged) == count, "a write was acknowledged without a quorum")
    check(cluster.record()["history"] == history, "another history was recorded")
    cluster.check_data("etcd-2", serializable=True)


def recover(cluster):
    lose_majority(cluster)
    patch = json.dumps({"data": {"recover-from": "etcd-2"}})
    cluster.kubectl("patch", "configmap", "etcd-cluster", "--type=merge", f"--patch={patch}")
    cluster.settle()
    cluster.check_output("operate/kubernetes.md#a-lost-majority")
    check("recover-from" not in cluster.record(), "the request to recover has stayed")


def start_empty(cluster):
    install_chart(cluster)
    with cluster.writer.paused:
        cluster.lose_volumes(*PODS, abruptly=True)
        cluster.writer.acknowledged.clear()
        for pod in PODS:
            cluster.await_log(pod, "restore")
        cluster.kubectl("patch", "configmap", "etcd-cluster", "--type=merge", '--patch={"data": {"history": null}}')
        cluster.await_pods()
        found = eventually("etcd-0 serves", lambda: cluster.client().call("kv/range", **ALL_KEYS))
        check(not found.get("kvs"), "the cluster is not empty")
    cluster.settle()
    cluster.check_output("operate/kubernetes.md#start-again-without-data")


def features(cluster):
    """Users, encryption and a NetworkPolicy are added to a running cluster. This node does not enforce the last."""
    marker = secrets.token_hex(16)

    def has_plaintext(pod):
        return any(marker.encode() in file.read_bytes() for file in cluster.volume(pod).rglob("*") if file.is_file())

    cluster.client().put("marker", marker)
    eventually("the value is on all volumes", lambda: all(map(has_plaintext, PODS)))
    run("etcdutl", "encryption", "keygen", "key", folder=cluster.folder)
    cluster.kubectl("create", "secret", "generic", "etcd-keys", "--from-file=key")
    auth = {"enabled": True, "roles": {"app": [{"prefix": "app/", "access": "readwrite"}]}, "users": {"shop": ["app"]}}
    roll(cluster, {"auth": auth, "encryption": {"secret": "etcd-keys"}, "networkPolicy": {"enabled": True}})
    cluster.check_output("deploy/helm.md#encryption-at-rest")
    eventually("no volume has the value in plaintext", lambda: not any(map(has_plaintext, PODS)))
    check(marker in cluster.etcdctl("get", "marker"), "the value is lost")
    shop = cluster.client(context=cluster.context_of("etcd-user-shop"))
    shop.put("app/a")
    check(is_refused(lambda: shop.put("other")), "a user writes beyond its role")
    cluster.get("networkpolicy/etcd")


def restore(cluster):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "archive"}, "spec": spec}
    cluster.kubectl("apply", "--filename=-", text=json.dumps(claim))
    cluster.helm("--wait", values={"archive": {"claim": "archive"}})
    cluster.await_writes()
    cluster.check_output("deploy/helm.md#continuous-backup")

    def is_archived(key):
        return key in cluster.etcdctl("archive", "history", key, pod="deployment/etcd-archive")

    lose_majority(cluster, is_archived)
    cluster.helm(values={"restore": {"id": "monday"}})
    monday = cluster.revision()
    cluster.await_restore("monday")
    cluster.settle()
    check(not (cluster.volume("etcd-0") / "restore-monday").exists(), "pod 0 has not taken the restored store")
    cluster.helm("--wait", values={"restore": {"id": ""}})
    check("history" in cluster.record(), "the upgrade has erased the members' record")
    cluster.settle()
    cluster.check_output("operate/kubernetes.md#restore")
    newest = cluster.writer.acknowledged[-1]
    eventually("the agent archives the restored cluster", lambda: is_archived(newest))
    # As a later restore leaves the record.
    cluster.kubectl("patch", "configmap", "etcd-cluster", "--patch=data: {restored: tuesday}")
    eventually("the record has both IDs", lambda: cluster.record().get("restores") == "monday\ntuesday")
    before = cluster.containers()
    cluster.roll_back(monday)
    cluster.await_restore("monday")
    cluster.settle()
    check(cluster.containers() == before, "the rollback has stopped a member")


def served_certificates(cluster):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    for pod in cluster.pods().values():
        for port in 2379, 2380:
            with context.wrap_socket(socket.create_connection((pod["status"]["podIP"], port), 10)) as connection:
                yield ssl.DER_cert_to_PEM_cert(connection.getpeercert(binary_form=True))


def renewal(cluster):
    """Goes on until all first certificates have expired. A pod's restart then needs new connections to the others."""
    install_chart(cluster, {"tls": {"ttl": "2m"}})
    before = cluster.containers()
    first = [cluster.secret("etcd-client")["tls.crt"], *served_certificates(cluster)]
    ends = [run("openssl", "x509", "-noout", "-enddate", text=certificate) for certificate in first]
    expiry = max(ssl.cert_time_to_seconds(end.strip().removeprefix("notAfter=")) for end in ends)
    check(expiry < time.time() + 130, "a certificate is valid for longer than tls.ttl")
    while time.time() < expiry + 1:
        cluster.context = cluster.context_of("etcd-client")
        time.sleep(3)
    current = [cluster.secret("etcd-client")["tls.crt"], *served_certificates(cluster)]
    check(not set(first) & set(current), "a certificate was not renewed")
    check(cluster.containers() == before, "the renewal has restarted a pod")
    check_exec(cluster)
    cluster.delete_pods("etcd-1")
    cluster.await_pods()
    cluster.context = cluster.context_of("etcd-client")
    cluster.settle()


def existing_secrets(cluster):
    """The certificates have no address in them, as those of cert-manager or of a company's CA."""
    pods, service = f"*.etcd.{cluster.namespace}.svc", f"etcd-client.{cluster.namespace}.svc"
    request = ["openssl", "req", "-x509", "-noenc", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    request += ["-config", "/dev/null"]
    for secret, name, purposes, hosts in [
        ("server", "server", "serverAuth", [pods, "etcd-client", service]),
        ("peer", "peer", "serverAuth,clientAuth", [pods, f"{pods}.cluster.local"]),
        ("client", "root", "clientAuth", []),
    ]:
        folder = cluster.folder / secret
        folder.mkdir()
        authority = ["-addext", "basicConstraints=critical,CA:true", "-addext", "keyUsage=keyCertSign"]
        run(*request, *authority, "-subj", f"/CN={secret} CA", "-keyout", "../ca.key", "-out", "ca.crt", folder=folder)
        leaf = ["-CA", "ca.crt", "-CAkey", "../ca.key", "-addext", f"extendedKeyUsage={purposes}"]
        leaf += ["-addext", "subjectAltName=DNS:" + ",DNS:".join(hosts)] if hosts else []
        run(*request, *leaf, "-subj", f"/CN={name}", "-keyout", "tls.key", "-out", "tls.crt", folder=folder)
        cluster.kubectl("create", "secret", "generic", secret, f"--from-file={secret}")
    names = {name: name for name in ("server", "peer", "client")}
    cluster.helm("--wait", values={"tls": {"source": "secrets", "secrets": names}})
    context = cluster.context_of("client")
    context.load_verify_locations(cluster.folder / "server/ca.crt")
    cluster.start_writer(context)
    cluster.settle()
    check_exec(cluster)
    roll(cluster, {"podAnnotations": {"rollout": "1"}})
