"""The phases in which authentication and used restore IDs must outlast skipped hooks and upgrades."""

import shutil

from chart import is_refused, replace_volume
from client import Client, Refused
from cluster import SOURCE, check, eventually, is_ready, run
from deploying import bind_claim

AUTH = {
    "enabled": True,
    "existingSecret": "logins",
    "existingSecretPasswordKey": "root",
    "roles": {"app": [{"prefix": "app/", "access": "readwrite"}]},
    "users": {"shop": ["app"]},
    "passwords": {"shop": {"name": "logins", "key": "shop"}},
}
NO_RESTORE = {"restore": {"id": "", "existingClaim": "", "snapshotFilename": ""}}


def create_passwords(cluster):
    cluster.kubectl("create", "secret", "generic", "logins", "--from-literal=root=r", "--from-literal=shop=s")


def restore(cluster, name, *options, **more):
    values = {"restore": {"id": name, "existingClaim": "backups", "snapshotFilename": "saved.db"}}
    cluster.helm(*options, values=values, **more)
    cluster.await_restore(name)


def check_first_response(cluster):
    """Calls the pod itself, which the Service would list only later."""

    def put():
        address = cluster.get("pod/etcd-0")["status"].get("podIP")
        check(address, "the pod has no address")
        try:
            return str(Client(address, timeout=60).put("a"))
        except Refused as refusal:
            return str(refusal)

    response = eventually("the pod responds", put)
    check("user name is empty" in response, f"a client without a password got {response}")


def never_open(cluster):
    """No hook runs, and the archive's PVC does not exist. The snapshot is of the API server's etcd, which has no users."""
    create_passwords(cluster)
    cluster.helm("--no-hooks", values={"auth": AUTH, "tls": {"source": "none"}, "archive": {"claim": "absent"}})
    check_first_response(cluster)
    cluster.await_pods()
    agent = cluster.get("pods", "--selector=app.kubernetes.io/name=etcd-archive")["items"][0]
    check(not is_ready(agent), "the agent is ready without its PVC")
    run("etcdctl", "--endpoints=127.0.0.1:12379", "snapshot", "save", bind_claim(cluster, "backups") / "saved.db")
    restore(cluster, "open", "--no-hooks", "--set=archive.claim=")
    check_first_response(cluster)
    cluster.login = "root", "r"
    cluster.start_writer(None)
    cluster.settle()

    def put(key):
        return Client(cluster.address, login=("shop", "s")).put(key)

    put("app/a")
    before = cluster.containers()
    cluster.helm("--no-hooks", values={"auth": {"roles": {"app": [{"prefix": "new/", "access": "write"}]}}})
    eventually("the role has its new permission", lambda: put("new/a"))
    eventually("the role has lost its old permission", lambda: is_refused(lambda: put("app/a")))
    check(cluster.containers() == before, "a change of a role has restarted a pod")


def from_earlier(cluster):
    """The chart and the programs of the last release have made users, and have restored twice."""
    script = '. .ci/releases.sh && git archive "$release_commit" packaging | tar -x -C "$0"'
    run("bash", "-c", script, cluster.folder, folder=SOURCE)
    old = cluster.folder / "packaging/helm/etcd"
    create_passwords(cluster)
    cluster.helm("--wait", values={"auth": AUTH, "replicas": 1}, chart=old)
    cluster.etcdctl("snapshot", "save", "/var/lib/etcd/saved.db")
    shutil.copy(cluster.volume("etcd-0") / "saved.db", bind_claim(cluster, "backups"))
    for name in "one", "two":
        restore(cluster, name, "--no-hooks", "--set=replicas=3", chart=old)
    cluster.helm("--no-hooks", values=NO_RESTORE, chart=old)
    cluster.start_writer(cluster.context_of("etcd-client"))
    cluster.settle()

    def state():
        return cluster.secret("etcd-pki"), cluster.record()["history"], cluster.etcdctl("user", "list")

    before, members = state(), {one["ID"] for one in cluster.members()}
    cluster.writer.take_pause()
    cluster.helm()
    cluster.settle()
    pause, end = cluster.writer.take_pause()
    print(f"the upgrade paused writes for {pause:.2f} s, until {end}", flush=True)
    check({one["ID"] for one in cluster.members()} == members, "a member was replaced")
    roles = cluster.etcdctl("user", "get", "shop").split("Roles:")[1].split()
    check(roles == ["app", "etcd:chart"], f"the declared user has the roles {roles}")
    replace_volume(cluster, "etcd-0")
    restore(cluster, "one")
    cluster.settle()
    check(state() == before, "the CAs, the history or the users have changed")
    check(pause < 1, "the upgrade has paused writes for a second or more")
