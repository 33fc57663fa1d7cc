"""A StatefulSet `etcd` in a namespace of its own on the node, with its writer."""

import base64
import json
import pathlib
import subprocess
import tempfile
import time

from client import ERRORS, Client, tls_context
from documented import mismatch
from waiting import poll
from writer import Writer

SOURCE = pathlib.Path(__file__).resolve().parents[2]
CHART = SOURCE / "packaging/helm/etcd"


class Failed(Exception):
    pass


def check(condition, complaint):
    if not condition:
        raise Failed(complaint)


def run(*command, text=None, folder=None):
    words = [str(word) for word in command]
    ended = subprocess.run(words, input=text, cwd=folder, capture_output=True, text=True, timeout=600, check=False)
    check(ended.returncode == 0, f"{' '.join(words)}: {ended.stdout}{ended.stderr}")
    return ended.stdout


def eventually(what, probe, seconds=180):
    """Repeats `probe` until it neither raises nor returns False."""
    retried = (Failed, *ERRORS)
    return poll(what, probe, seconds, pause=1, failure=Failed, retried=retried, accepts=lambda got: got is not False)


def new_folder():
    return pathlib.Path(tempfile.mkdtemp())


def is_ready(pod):
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class PodCluster:
    def __init__(self, name):
        self.namespace = f"{name}-{time.strftime('%H%M%S')}"
        self.folder = new_folder()
        self.address = self.context = self.writer = self.login = None
        self.has_release = False
        run("kubectl", "create", "namespace", self.namespace)
        self.kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/enforce=restricted")

    def kubectl(self, *words, text=None):
        return run("kubectl", "--namespace", self.namespace, *words, text=text, folder=self.folder)

    def get(self, *words):
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def etcdctl(self, *words, pod="etcd-0"):
        return self.kubectl("exec", pod, "--", "etcdctl", *words)

    def helm(self, *options, values=None, chart=CHART):
        """Installs the chart, or changes these values of the release."""
        verb = ["upgrade", "--reuse-values"] if self.has_release else ["install"]
        options += ("--values=-",) if values else ()
        self.has_release = True
        run("helm", *verb, "etcd", chart, "--namespace", self.namespace, *options, text=json.dumps(values))

    def revision(self):
        return json.loads(run("helm", "status", "etcd", "--namespace", self.namespace, "--output=json"))["version"]

    def roll_back(self, revision):
        run("helm", "rollback", "etcd", revision, "--namespace", self.namespace)

    def await_restore(self, name):
        self.kubectl("wait", "configmap/etcd-cluster", f"--for=jsonpath={{.data.restored}}={name}", "--timeout=4m")

    def pods(self):
        pods = self.get("pods", "--selector=app.kubernetes.io/name=etcd")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods if pod["metadata"]["generateName"] == "etcd-"}

    def containers(self):
        """The ID of each pod's container, which changes at every restart."""
        statuses = {name: pod["status"].get("containerStatuses", [{}])[0] for name, pod in self.pods().items()}
        return {
            name: status["containerID"] for name, status in statuses.items() if "running" in status.get("state", {})
        }

    def volume(self, pod):
        name = self.get(f"pvc/data-{pod}")["spec"]["volumeName"]
        return pathlib.Path(self.get(f"pv/{name}")["spec"]["local"]["path"])

    def lose_volumes(self, *pods, abruptly=False):
        """Pods that are only asked to stop may serve on, and so keep the quorum while they are replaced in turn."""
        if abruptly:
            containers = self.containers()
            for pod in pods:
                run("ctr", "tasks", "kill", "--signal=SIGSTOP", containers[pod].removeprefix("containerd://"))
        self.kubectl("delete", "pvc", *[f"data-{pod}" for pod in pods], "--wait=false")
        self.delete_pods(*pods, grace_period=1 if abruptly else -1)

    def delete_pods(self, *names, grace_period=-1):
        """kubectl's own wait can miss a deletion if a new pod takes the name at once."""

        def uids():
            return {pod["metadata"]["uid"] for name, pod in self.pods().items() if name in names}

        deleted = uids()
        self.kubectl("delete", "pod", *names, "--wait=false", f"--grace-period={grace_period}")
        eventually("the pods are deleted", lambda: deleted.isdisjoint(uids()), 120)

    def record(self):
        return self.get("configmap/etcd-cluster").get("data", {})

    def secret(self, name):
        entries = self.get(f"secret/{name}").get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in entries.items()}

    def await_log(self, pod, words):
        eventually(f"{pod} logs '{words}'", lambda: words in self.kubectl("logs", pod))

    def doctor(self):
        command = ["kubectl", "-n", self.namespace, "exec", "etcd-0", "--", "etcdctl", "doctor", "--write-out=json"]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout

    def check_output(self, section):
        """Repeats the last command of a procedure, as a reader does, until it prints what the manual shows."""

        def output_of(program, *words):
            # The status is not checked, as doctor fails if it warns.
            command = [program, "--namespace", self.namespace, *words]
            ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
            printed = ended.stdout + ended.stderr
            with pathlib.Path("/var/log/manual.log").open("a") as log:
                log.write(f"---- {section}\n{printed}")
            return printed

        def matches():
            reason = mismatch(section, output_of)
            check(not reason, reason)

        eventually("the output is that of the manual", matches, 90)

    def context_of(self, secret):
        for key, text in self.secret(secret).items():
            (self.folder / key).write_text(text)
        return tls_context(self.folder / "ca.crt", self.folder / "tls.crt", self.folder / "tls.key")

    def connect(self, address, timeout=10, context=None):
        name = f"etcd-client.{self.namespace}.svc"
        return Client(address, context or self.context, name, timeout=timeout, login=self.login)

    def client(self, pod="etcd-0", context=None):
        return self.connect(self.get(f"pod/{pod}")["status"]["podIP"], context=context)

    def members(self, pod="etcd-0"):
        return self.client(pod).call("cluster/member/list", linearizable=True)["members"]

    def await_pods(self, replicas=3):
        def are_current():
            members, pods = self.get("statefulset/etcd"), self.pods()
            check(members["status"].get("observedGeneration") == members["metadata"]["generation"], "not yet observed")
            check(sorted(pods) == [f"etcd-{ordinal}" for ordinal in range(replicas)], f"the pods are {sorted(pods)}")
            for name, pod in pods.items():
                revision = pod["metadata"]["labels"]["controller-revision-hash"]
                check(revision == members["status"]["updateRevision"], f"{name} is not updated")
                check(is_ready(pod), f"{name} is not ready")

        eventually(f"{replicas} pods are ready", are_current, 240)

    def use_service(self, context):
        self.context, self.address = context, self.get("service/etcd-client")["spec"]["clusterIP"]

    def start_writer(self, context, host=None):
        if host:
            self.context, self.address = context, host
        else:
            self.use_service(context)
        self.write_through(lambda timeout: self.connect(self.address, timeout))
        self.writer.take_pause()

    def write_through(self, connect):
        """Puts up to 20 new keys a second. After an error or a timeout, it connects again with `connect(timeout)`."""
        self.writer = Writer()
        # The timeout grows, so that a slow machine makes progress too.
        self.writer.start(lambda failures: connect(0.3 if failures < 10 else 1), 0.05, keeps_connection=True)
        self.await_writes()

    def await_writes(self):
        count = len(self.writer.acknowledged) + 10
        eventually("writes succeed", lambda: check(len(self.writer.acknowledged) > count, self.writer.last_error))

    def check_data(self, pod, serializable=False):
        missing = eventually(f"{pod} serves", lambda: self.writer.lost(self.client(pod), serializable=serializable))
        check(not missing, f"{pod} lacks {len(missing)} acknowledged writes, from {min(missing, default='')}")

    def settle(self, replicas=3):
        """Waits until the pods are the voters and the only members. Each must then have all acknowledged writes."""
        self.await_pods(replicas)
        names = [f"etcd-{ordinal}" for ordinal in range(replicas)]

        def are_voters(pod):
            members = self.members(pod)
            found = sorted(member.get("name", "") for member in members)
            check(found == names and not any(member.get("isLearner") for member in members), f"{pod} lists {members}")

        for pod in names:
            eventually("the pods are the voters", lambda pod=pod: are_voters(pod))
        self.await_writes()
        for pod in names:
            self.check_data(pod)

    def describe(self):
        print(self.kubectl("get", "pods,pvc,jobs", "--output=wide"))
        print(self.kubectl("get", "events", "--field-selector=type=Warning")[-3000:])
        for pod in self.get("pods")["items"]:
            print(f"---- {pod['metadata']['name']}", flush=True)
            subprocess.run(["kubectl", "-n", self.namespace, "logs", "--tail=20", pod["metadata"]["name"]], check=False)

    def end(self, force=False):
        if self.writer:
            self.writer.stopped.set()
        self.uninstall(force)

    def uninstall(self, force=False):
        if force:
            self.kubectl("delete", "statefulsets,deployments,jobs,pods", "--all", "--force", "--grace-period=0")
        elif self.has_release:
            run("helm", "uninstall", "etcd", "--namespace", self.namespace)
            self.has_release = False
        else:
            self.kubectl("delete", "statefulsets,deployments", "--all")
        # Well within the grace period, at whose end the kubelet would kill them.
        eventually("the pods have ended", lambda: not self.pods(), 120)
