"""The phases that play docs/migrate/from-bitnami.md. The chart `neighbour` stands in for Bitnami's."""

import json
import os
import re

from chart import install_chart, is_refused, replace_volume
from client import Client, Refused
from cluster import SOURCE, Failed, check, eventually, run
from documented import commands_of

NEIGHBOUR = SOURCE / "tests/kubernetes/neighbour"


def beside(cluster):
    run("helm", "install", "their-etcd", NEIGHBOUR, "--namespace", cluster.namespace, "--set=replicas=1", "--wait")
    install_chart(cluster)
    for service in "etcd", "etcd-client":
        slices = cluster.get("endpointslices", f"--selector=kubernetes.io/service-name={service}")["items"]
        pods = {endpoint["targetRef"]["name"] for one in slices for endpoint in one["endpoints"]}
        check(pods == set(cluster.pods()), f"the Service {service} has {pods}")
    for _ in range(20):
        cluster.connect(cluster.address).put("a")
    # A pod under two budgets cannot be evicted.
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "their-etcd-0"}}
    path = f"/api/v1/namespaces/{cluster.namespace}/pods/their-etcd-0/eviction"
    cluster.kubectl("create", "--raw", path, "--filename=-", text=json.dumps(eviction))
    run("helm", "uninstall", "their-etcd", "--namespace", cluster.namespace)


def install_theirs(cluster, replicas):
    """The writer knows only the Service's name and root's password."""
    cluster.helm("--wait", values={"replicas": replicas}, chart=NEIGHBOUR)
    password, client = cluster.secret("etcd")["etcd-root-password"], cluster.client()
    client.call("auth/user/add", name="root", password=password)
    client.call("auth/user/grant", user="root", role="root")
    client.call("auth/enable")
    cluster.login = "root", password
    cluster.start_writer(None, f"etcd.{cluster.namespace}.svc.cluster.local")


def uninstall_theirs(cluster):
    secret = cluster.kubectl("get", "secret", "etcd", "--output=yaml")
    cluster.uninstall()
    cluster.kubectl("create", "--filename=-", text=secret)


def install_ours(cluster, replicas, *options):
    values = cluster.folder / "values.yaml"
    values.write_text(re.search(r"(?s)```yaml\n(.*?)```", (SOURCE / "docs/migrate/from-bitnami.md").read_text())[1])
    cluster.helm(f"--values={values}", f"--set=replicas={replicas},image.registry=", *options)


def error_of(action):
    try:
        action()
    except (Failed, Refused) as error:
        return str(error)
    return ""


def pass_preflight(cluster):
    commands = commands_of("migrate/from-bitnami.md", "preflight").replace("kubectl", f"kubectl -n {cluster.namespace}")
    printed = run("bash", "-c", commands, folder=os.environ["PROGRAMS_DIR"])
    check(printed.count("nothing that blocks the migration") == 3, printed)


def move(cluster, replicas=3):
    install_theirs(cluster, replicas)
    before, token = cluster.members(), cluster.client().headers
    check("another chart" in error_of(lambda: cluster.helm("--reset-values")), "their release is upgraded")
    if replicas == 3:
        pass_preflight(cluster)
    uninstall_theirs(cluster)
    install_ours(cluster, replicas, "--wait")
    cluster.settle(replicas)
    check({one["ID"] for one in cluster.members()} == {one["ID"] for one in before}, "a member was replaced")
    client = eventually(
        "the pod has its name", lambda: Client(f"etcd-0.etcd-headless.{cluster.namespace}.svc.cluster.local")
    )
    check(is_refused(lambda: client.put("a")), "a client without a password writes")
    client.headers = token
    check("invalid auth token" in error_of(lambda: client.put("a")), "an old token does not lead to a new login")
    eventually("doctor names the plaintext", lambda: '"plaintext"' in cluster.doctor())
    if replicas == 3:
        cluster.check_output("migrate/from-bitnami.md#replace-the-release")
    cluster.helm(values={"replicas": 3})
    cluster.settle()
    replace_volume(cluster, "etcd-1")


def move_one(cluster):
    move(cluster, 1)


def move_survivor(cluster):
    """Two of their three volumes are lost."""
    install_theirs(cluster, 3)
    with cluster.writer.paused:
        cluster.check_data("etcd-2")
        uninstall_theirs(cluster)
    cluster.kubectl("delete", "pvc", "data-etcd-0", "data-etcd-1")
    install_ours(cluster, 3, "--no-hooks")
    cluster.await_log("etcd-2", "waiting for a majority")
    cluster.kubectl("patch", "configmap", "etcd-cluster", "--patch=data: {recover-from: etcd-2}")
    cluster.settle()
