"""Renders the chart with Helm, alone or against a mock of the Kubernetes API."""

import http.server
import json
import pathlib
import subprocess
import tempfile
import threading

SOURCE = pathlib.Path(__file__).resolve().parents[2]
CHART = SOURCE / "packaging/helm/etcd"
NAME = "app.kubernetes.io/name"


class Refused(Exception):
    pass


def helm(*words, values=None):
    command = ["helm", *map(str, words), "--values=-"]
    ended = subprocess.run(command, input=json.dumps(values or {}), capture_output=True, text=True, check=False)
    if ended.returncode:
        raise Refused(ended.stdout + ended.stderr)
    return ended.stdout


def released_file(path):
    """The text of a file in the release from which the tests upgrade."""
    script = '. .ci/releases.sh && git show "$release_commit:$0"'
    return subprocess.check_output(["bash", "-c", script, path], cwd=SOURCE, text=True)


def parse(text):
    """The objects of a manifest by "Kind/name". Python's library cannot parse YAML."""
    with tempfile.TemporaryDirectory() as folder:
        chart = pathlib.Path(folder)
        (chart / "templates").mkdir()
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: parse, version: 1.0.0}")
        (chart / "templates/all.yaml").write_text("{{ range .Values.all }}\n---\n{{ fromYaml . | toJson }}{{ end }}")
        lines = helm("template", chart, values={"all": text.split("\n---\n")}).splitlines()
    objects = [json.loads(line) for line in lines if line.startswith('{"')]
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}


def template(values, release="etcd", namespace="prod", flags=(), chart=CHART):
    return helm("template", release, chart, f"--namespace={namespace}", *flags, values=values)


def render_in_cluster(objects, values, *flags):
    """Renders against a Kubernetes API that has only `objects`, which the chart can look up."""
    kinds = {
        "v1": ["ConfigMap", "PersistentVolumeClaim", "Pod", "Secret", "Service", "ServiceAccount"],
        "apps/v1": ["StatefulSet"],
        "batch/v1": ["Job"],
        "policy/v1": ["PodDisruptionBudget"],
        "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
    }
    groups = [{"name": one[:-3], "versions": [{"groupVersion": one, "version": "v1"}]} for one in kinds if one != "v1"]
    pages = objects | {
        "/version": {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": groups},
    }
    for version, names in kinds.items():
        resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True} for kind in names]
        pages["/api/v1" if version == "v1" else f"/apis/{version}"] = {"groupVersion": version, "resources": resources}

    class Api(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            page = pages.get(self.path.split("?")[0])
            self.send_response(200 if page else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(page).encode() if page else b"")

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Api) as server, tempfile.NamedTemporaryFile() as kubeconfig:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        api = [f"--kube-apiserver=http://127.0.0.1:{server.server_port}", f"--kubeconfig={kubeconfig.name}"]
        try:
            return parse(template(values, flags=["--dry-run=server", "--disable-openapi-validation", *api, *flags]))
        finally:
            server.shutdown()


def render(values, release="etcd"):
    return parse(template(values, release))


def pod(workload):
    return workload["spec"]["template"]["spec"]


def container(workload):
    return pod(workload)["containers"][0]


def env(workload):
    return {one["name"]: one.get("value") for one in container(workload).get("env", [])}
