"""The chart beside other charts, below a parent, over its last release, and with the usual values."""

import json
import pathlib
import re
import shutil
import subprocess
import tempfile
import unittest

from rendering import CHART, NAME, SOURCE, Refused, container, env, parse, pod, render, render_in_cluster, template

MEMBERS = "/apis/apps/v1/namespaces/prod/statefulsets/etcd"
SOURCES = [
    {"source": "builtin"},
    {"source": "none"},
    {"source": "certManager", "issuerRef": {"name": "ca"}},
    {"source": "secrets", "secrets": {"server": "s", "peer": "p", "client": "c"}},
]


def within(value):
    """All dictionaries in a JSON value."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    for one in value if isinstance(value, list) else []:
        yield from within(one)


class Surroundings(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def bash(self, script):
        subprocess.run(["bash", "-eo", "pipefail", "-c", script, self.folder], cwd=SOURCE, check=True)

    def test_only_the_statefulset_selects_by_the_name_alone(self):
        objects = render({"networkPolicy": {"enabled": True}, "monitoring": {"serviceMonitor": True}})
        del objects["StatefulSet/etcd"]["spec"]["selector"]
        selectors = [one for one in within(objects) if one.get(NAME) == "etcd" or "etcd" in one.get("values", [])]
        self.assertEqual({one.get("etcd-rs/cluster") for one in selectors}, {"etcd"})

    def test_the_release_upgrades_also_with_reused_defaults(self):
        def fixed(members):
            fields = "selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"
            urls = {name: value for name, value in env(members).items() if name.endswith(("_URLS", "_DIR", "_FILE"))}
            return [members["spec"][field] for field in fields], urls

        old, reused = self.folder / "packaging/helm/etcd", shutil.copytree(CHART, self.folder / "reused")
        self.bash('. .ci/releases.sh && git archive "$release_commit" packaging | tar -x -C "$0"')
        for tls, other in zip(SOURCES, SOURCES[::-1], strict=True):
            values = {"tls": tls, "auth": {"enabled": tls["source"] != "none"}, "archive": {"claim": "a"}}
            before = parse(template(values, chart=old))["StatefulSet/etcd"]
            after = template(values)
            self.assertEqual(fixed(parse(after)["StatefulSet/etcd"]), fixed(before))
            shutil.copy(old / "values.yaml", reused)
            self.assertEqual(template(values, chart=reused), after)
            shutil.copy(SOURCE / "tests/released/kubernetes/values.yaml", reused)
            self.assertEqual(template(values, chart=reused), after.replace('  type: "ClusterIP"\n', ""))
            with self.assertRaisesRegex(Refused, f"tls.source cannot change from {tls['source']}"):
                render_in_cluster({MEMBERS: before}, {"tls": other}, "--is-upgrade")
        values = {"tls": tls, "global": {"storageClass": "a"}, "preUpgradeJob": {"enabled": False}}
        objects = render_in_cluster({MEMBERS: before}, values, "--is-upgrade")
        self.assertEqual(fixed(objects["StatefulSet/etcd"]), fixed(before))

    def test_an_upgrade_from_before_1_0_2_is_refused(self):
        members = render({})["StatefulSet/etcd"]

        def upgrade(image, chart):
            container(members)["image"] = image
            members["metadata"]["labels"]["app.kubernetes.io/version"] = chart
            return render_in_cluster({MEMBERS: members}, {}, "--is-upgrade")

        def is_refused(image, chart):
            with self.subTest(image), self.assertRaisesRegex(Refused, "image of 1.0.2 first"):
                upgrade(image, chart)

        is_refused("r.test:5000/etcd:3.7.5_0.25.0", "3.7.5_1.0.2")
        is_refused("etcd:own", "3.7.5_1.0.1")
        for image, chart in ("etcd:3.7.5_1.0.10", "3.7.5_0.25.0"), ("etcd:build_0.1.0", "3.7.5_1.0.2"):
            self.assertIn("StatefulSet/etcd", upgrade(image, chart))
        # The Services would select none of these pods.
        del members["spec"]["template"]["metadata"]["labels"]["etcd-rs/cluster"]
        is_refused("etcd:3.7.5_1.0.2", "")

    def test_root_gets_its_password_before_certificates_are_given_up(self):
        def upgrade(before):
            objects = {"/api/v1/namespaces/prod/configmaps/etcd-auth": render({"auth": before})["ConfigMap/etcd-auth"]}
            return render_in_cluster(objects, {"auth": auth, "tls": {"clientAuth": False}}, "--is-upgrade")

        auth = {"enabled": True, "existingSecret": "root"}
        self.assertIn("ETCDCTL_PASSWORD", env(upgrade(auth)["StatefulSet/etcd"]))
        with self.assertRaisesRegex(Refused, "no password yet"):
            upgrade({"enabled": True})

    def test_the_claims_of_bitnami_need_its_layout(self):
        def install(labels, ordinal=1, layout="default"):
            claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"labels": labels}}
            path = f"/api/v1/namespaces/prod/persistentvolumeclaims/data-etcd-{ordinal}"
            return render_in_cluster({path: claim}, {"layout": layout})["StatefulSet/etcd"]

        below_milvus = {NAME: "etcd", "app.kubernetes.io/instance": "milvus"}
        for labels, ordinal in ({"app.kubernetes.io/component": "etcd"}, 1), (below_milvus, 1), (below_milvus, 2):
            with self.assertRaisesRegex(Refused, "from-bitnami.md"):
                install(labels, ordinal)
        ours = install(below_milvus, layout="bitnami")["spec"]["selector"]["matchLabels"]
        self.assertEqual(install(ours)["spec"]["serviceName"], "etcd")

    def test_the_manual_gives_the_names_that_apisix_and_milvus_dial(self):
        blocks = re.findall(r"(?s)```yaml\n(.*?)```", (SOURCE / "docs/migrate/from-bitnami.md").read_text())
        ours, apisix, settings, milvus = blocks
        file = self.folder / "values.yaml"
        file.write_text(re.sub(r"auth: .*", "", ours) + settings)
        for name, parent in ("apisix-etcd", apisix), ("milvus-etcd", milvus):
            objects = parse(template({"fullnameOverride": name}, flags=[f"--values={file}"]))
            self.assertRegex(parent, rf"{name}[.\w]*:{objects[f'Service/{name}']['spec']['ports'][0]['port']}")
            self.assertEqual(objects[f"StatefulSet/{name}"]["spec"]["serviceName"], f"{name}-headless")

    def test_the_package_works_below_a_parent_with_two_aliases_and_globals(self):
        self.bash(
            'packaging=packaging out=$0/charts version=1+2 SOURCE_DATE_EPOCH=1 && mkdir "$out"'
            " && . packaging/lib/formats.sh && make_chart"
        )
        aliases = [{"name": "etcd", "version": "*", "alias": alias} for alias in "ab"]
        parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": aliases}
        (self.folder / "Chart.yaml").write_text(json.dumps(parent))
        with self.assertRaisesRegex(Refused, "would both be named shop-etcd"):
            template({}, "shop", chart=self.folder)
        values = {
            "global": {"imageRegistry": "r.test", "imagePullSecrets": ["x", {"name": "y"}], "storageClass": "fast"},
            "a": {"monitoring": {"serviceMonitor": True, "alerts": True}},
            "b": {"nameOverride": "b", "image": {"repository": "other.test:5000/etcd"}},
        }
        objects = parse(template(values, "shop", chart=self.folder))
        for members in objects["StatefulSet/shop-etcd"], objects["StatefulSet/shop-b"]:
            self.assertRegex(container(members)["image"], "^r.test/etcd:")
            self.assertEqual(pod(members)["imagePullSecrets"], [{"name": "x"}, {"name": "y"}])
            self.assertEqual(members["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"], "fast")

    def test_the_record_and_the_cas_are_kept_as_the_claims_are(self):
        for values, expected in [
            ({}, ["ConfigMap/etcd-cluster", "Secret/etcd-pki"]),
            ({"tls": {"existingCaSecret": "own"}}, ["ConfigMap/etcd-cluster"]),
            ({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}, []),
        ]:
            kept = [name for name, one in render(values).items() if "helm.sh/resource-policy" in json.dumps(one)]
            self.assertCountEqual(kept, expected)

    def test_the_usual_values_reach_their_fields(self):
        lists = "extraEnvVars", "extraVolumes", "extraVolumeMounts", "initContainers", "sidecars"
        values = {name: [{"name": name}] for name in lists} | {
            "commonLabels": {"team": "a"},
            "commonAnnotations": {"note": "b"},
            "podAnnotations": {"mesh": "off"},
            "image": {"registry": "r.test", "tag": "1", "digest": "sha256:" + "0" * 64},
            "service": {"type": "NodePort", "ports": {"client": 1}, "nodePorts": {"client": 2}},
            "storage": {"annotations": {"backup": "no"}},
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
            "extraEnvVarsSecret": "more",
            "affinity": {"nodeAffinity": {"a": "b"}},
            "livenessProbe": {"periodSeconds": 7},
            "podSecurityContext": {"runAsUser": None},
            "auth": {"enabled": True},
            "archive": {"claim": "a"},
            "restore": {"id": "a"},
        }
        values["service"]["annotations"] = {"balancer": "internal"}
        objects = render(values)
        for one in objects.values():
            self.assertEqual((one["metadata"]["labels"]["team"], one["metadata"]["annotations"]["note"]), ("a", "b"))
            if "template" in one.get("spec", {}):
                self.assertEqual(one["spec"]["template"]["metadata"]["annotations"], {"mesh": "off"})
                self.assertEqual(container(one)["image"], "r.test/etcd:1@sha256:" + "0" * 64)
                self.assertNotIn("runAsUser", pod(one)["securityContext"])
        members, service = objects["StatefulSet/etcd"], objects["Service/etcd-client"]
        fields = pod(members) | container(members)
        for name, field in zip(lists, ["env", "volumes", "volumeMounts", "initContainers", "containers"], strict=True):
            self.assertIn({"name": name}, fields[field])
        for found, expected in [
            (fields["envFrom"], [{"secretRef": {"name": "more"}}]),
            (sorted(fields["affinity"]), ["nodeAffinity", "podAntiAffinity"]),
            (fields["livenessProbe"]["periodSeconds"], 7),
            (members["spec"]["persistentVolumeClaimRetentionPolicy"], {"whenScaled": "Delete"}),
            (members["spec"]["volumeClaimTemplates"][0]["metadata"]["annotations"], {"backup": "no"}),
            (service["metadata"]["annotations"]["balancer"], "internal"),
            (service["spec"]["type"], "NodePort"),
            (service["spec"]["ports"], [{"name": "client", "port": 1, "targetPort": 2379, "nodePort": 2}]),
            (env(objects["Deployment/etcd-archive"])["ETCDCTL_ENDPOINTS"], "https://etcd-client:1"),
        ]:
            self.assertEqual(found, expected)
