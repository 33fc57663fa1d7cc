"""compose.py FILE IMAGE: plays the services of the Compose file, each with an address and its name in /etc/hosts."""

import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys

import yaml
from containers import Container, Image, eventually, system
from documented import OUTPUTS, mismatch

services = yaml.safe_load(pathlib.Path(sys.argv[1]).read_text())["services"]
image = Image(sys.argv[2])
MEMBERS = ["etcd1", "etcd2", "etcd3"]
PKI = "/etc/etcd/pki"
BUMP = 1_000_000_000
PLAYED = {"command", "environment", "volumes", "depends_on", "healthcheck", "restart"}
NOT_PLAYED = {"image", "pull_policy", "ports", "cap_drop", "security_opt"}
lasting = [name for name, service in services.items() if "restart" in service]
volumes, containers = {}, {}
# The operator's working directory.
workdir = image.volume("/operator").resolve()


def make_network():
    system("mount", "-t", "tmpfs", "none", "/run")
    system("ip", "link", "add", "compose", "up", "type", "bridge")
    lines = ["127.0.0.1 localhost"]
    for number, name in enumerate(lasting, 2):
        system("ip", "netns", "add", name)
        system("ip", "link", "add", name, "up", "master", "compose", "type", "veth", "peer", "eth0", "netns", name)
        system("ip", "-n", name, "address", "add", f"10.0.0.{number}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            system("ip", "-n", name, "link", "set", device, "up")
        lines.append(f"10.0.0.{number} {name}")
    image.hosts.write_text("\n".join(lines) + "\n")


def mounts_of(name):
    mounts = {}
    for volume, target in (entry.split(":") for entry in services[name]["volumes"]):
        if volume not in volumes:
            volumes[volume] = image.volume(target)
        mounts[target] = volumes[volume]
    return mounts


def start(name, *more):
    service, mounts = services[name], mounts_of(name)
    assert service.keys() <= PLAYED | NOT_PLAYED, f"{name} has keys that this test does not know"
    arguments, network = [*shlex.split(service["command"]), *more], name if name in lasting else None
    containers[name] = Container(image, arguments, volumes=mounts, variables=service["environment"], network=network)
    return containers[name]


def needs_of(name):
    direct = services[name]["depends_on"].keys()
    return set(direct).union(*map(needs_of, direct))


def up(wanted=frozenset(services)):
    """Starts what does not run, as many at once as their dependencies allow."""
    started = {name for name, container in containers.items() if container.process.poll() is None}
    while due := [name for name in sorted(wanted - started) if services[name]["depends_on"].keys() <= started]:
        for name in due:
            for other, dependency in services[name]["depends_on"].items():
                if dependency["condition"] == "service_completed_successfully":
                    containers[other].wait()
            start(name)
        started.update(due)
    assert started >= wanted
    for name in wanted - set(lasting):
        containers[name].wait()


def is_healthy(name):
    kind, *command = services[name]["healthcheck"]["test"]
    assert kind == "CMD", "the image has no shell"
    return containers[name].run(*command) is not None


def etcdctl(name, *words):
    return eventually(f"etcdctl {words} in {name}", lambda: containers[name].run("etcdctl", *words))


def compose_exec(*words):
    assert words[:3] == ("docker", "compose", "exec"), words
    return eventually(f"{words} succeeds", lambda: containers[words[3]].run(*words[4:]))


def compose_run(name, command, more_mounts):
    """Runs `command` in place of the service's and under its name, on a terminal at which the operator answers yes."""
    flags = shlex.split(services[name]["command"])[1:]
    assert command[-len(flags) :] == flags, f"the manual does not repeat the flags of {name}"
    up(needs_of(name))
    mounts, variables = mounts_of(name) | more_mounts, services[name]["environment"]
    keyboard, terminal = os.openpty()
    os.write(keyboard, b"y\n")
    container = Container(image, command, volumes=mounts, variables=variables, network=name, stdin=terminal)
    container.wait()
    told = container.output()
    assert "rejoin by themselves" in told or "knows of no other members" in told, told
    assert "etcd cert" not in told, told
    os.close(keyboard)
    os.close(terminal)


def follow(heading):
    """Performs the commands under a heading of the manual, as they are printed."""
    page = (OUTPUTS["SOURCE"] / "docs/deploy/containers.md").read_text()
    block = re.search(r"(?ms)^```sh compose\n(.*?)^```", page.split(f"\n### {heading}\n")[1])[1]
    for line in block.replace("\\\n", "").splitlines():
        words = [word.replace("$PWD", str(workdir)) for word in shlex.split(line)]
        match words:
            case ["chmod", *_]:
                subprocess.run(words, cwd=workdir, check=True)
            case ["docker", "compose", "stop", name]:
                if name in containers:
                    containers[name].stop()
            case ["docker", "compose", "up", "--detach"]:
                up()
            case ["docker", "compose", "exec", *_]:
                compose_exec(*words)
            case ["docker", "compose", "cp", source, "."]:
                # All containers share the image's files here. The copy keeps its mode, and belongs to the operator.
                shutil.copy(image.root / source.split(":/")[1], workdir)
            case ["docker", "compose", "run", "--rm", "--use-aliases", "--volume", volume, name, *command]:
                source, target = volume.split(":", 1)
                compose_run(name, command, {target: pathlib.Path(source)})
            case ["docker", "compose", "run", "--rm", "--use-aliases", name, *command]:
                compose_run(name, command, {})
            case _:
                raise AssertionError(f"this test does not know the command: {line}")


def on_host(program, *words):
    """Runs beside the files that the manual copies. The network of etcd1 stands in for its published port."""
    folder = image.volume("/client")
    for file in ("clients/app.crt", "clients/app.key", "ca.crt"):
        shutil.copy(volumes["ca"] / "pki" / file, folder)
    command = ["nsenter", "--net=/run/netns/etcd1", image.root / "usr/bin" / program, *words]
    return subprocess.check_output(command, cwd=folder, text=True, timeout=60)


def check_output(section, run=compose_exec):
    reason = mismatch(section, run)
    assert not reason, reason


def voters():
    members = json.loads(etcdctl("etcd3", "member", "list", "-w", "json"))["members"]
    return {member["name"]: member["ID"] for member in members if "name" in member and not member.get("isLearner")}


def revision():
    return json.loads(etcdctl("etcd3", "get", "foo", "-w", "json"))["header"]["revision"]


def all_serve_foo():
    for name in MEMBERS:
        eventually(f"{name} is healthy", lambda name=name: is_healthy(name))
        assert etcdctl(name, "get", "foo") == "foo\nbar"


def lose_data(*names):
    for name in names:
        containers[name].stop()
    for name in names:
        shutil.rmtree(volumes.pop(f"{name}-data"))
    up()


def starts_with_mutual_tls():
    up()
    check_output("deploy/containers.md#compose")
    all_serve_foo()
    get = ["--endpoints=https://localhost:2379", f"--cacert={PKI}/ca.crt", "get", "foo"]
    etcdctl("etcd1", f"--cert={PKI}/clients/admin.crt", f"--key={PKI}/clients/admin.key", *get)
    assert containers["etcd1"].run("etcdctl", "--command-timeout=1s", *get) is None, "served without a certificate"
    for name in MEMBERS:
        assert not (volumes[f"{name}-pki"] / "ca").exists(), "a member has the keys of the CAs"
    assert containers["issuer"].run("etcd", "cert", "issue", "client", "app")
    check_output("deploy/containers.md#connect-a-client", on_host)


def mends_a_lost_volume():
    root, old = (volumes["etcd1-pki"] / "ca.crt").read_text(), voters()
    lose_data("etcd1")
    eventually("etcd1 votes under a new ID", lambda: len(new := voters()) == 3 and new["etcd1"] != old["etcd1"])
    all_serve_foo()
    assert (volumes["etcd1-pki"] / "ca.crt").read_text() == root, "the second `up` has replaced the CA"


def renews_certificates():
    """New CAs make every certificate due at once."""
    files = [volumes[f"{name}-pki"] / file for name in MEMBERS for file in ("server.crt", "peer.crt")]
    old = {file: file.read_text() for file in files}
    rotate = ["etcd", "cert", "rotate-ca", "start", "--endpoints=https://etcd1:2379"]
    eventually("the CAs are replaced", lambda: containers["issuer"].run(*rotate))
    eventually("the members renew their certificates", lambda: all(file.read_text() != old[file] for file in files))
    all_serve_foo()


def founds_nothing_without(*names):
    lose_data(*names)
    for name in names:
        eventually(f"{name} waits", lambda name=name: "cannot rejoin the cluster yet" in containers[name].output())
        assert not list(volumes[f"{name}-data"].glob("*/member/snap")), f"{name} has begun a store"


def all_are_back():
    eventually("all three vote again", lambda: len(voters()) == 3)
    all_serve_foo()


def recovers_from_the_survivor():
    before = revision()
    founds_nothing_without("etcd1", "etcd2")
    assert etcdctl("etcd3", "get", "--consistency=s", "foo") == "foo\nbar"
    follow("Recover from lost volumes")
    all_are_back()
    assert revision() >= before + BUMP, "clients would keep their caches"
    check_output("deploy/containers.md#recover-from-lost-volumes")


def survives_a_forced_start():
    founds_nothing_without("etcd1", "etcd2")
    assert etcdctl("etcd3", "get", "--consistency=s", "foo") == "foo\nbar"
    for name in lasting:
        containers[name].stop()
    start("etcd3", "--force-new-cluster")
    eventually("etcd3 serves alone", lambda: "ready to serve client requests" in containers["etcd3"].output())
    containers["etcd3"].stop()
    up()
    all_are_back()
    check_output("deploy/containers.md#recover-from-lost-volumes")


def restores_a_snapshot():
    follow("Save a snapshot")
    etcdctl("etcd1", "put", "foo", "after the snapshot")
    before = revision()
    founds_nothing_without(*MEMBERS)
    follow("Restore a snapshot")
    all_are_back()
    assert revision() > before, "the revision has gone back"
    check_output("deploy/containers.md#restore-a-snapshot")


def restores_a_snapshot_on_a_new_host():
    for name in lasting:
        containers.pop(name).stop()
    for volume in list(volumes):
        shutil.rmtree(volumes.pop(volume))
    follow("Restore a snapshot")
    all_are_back()


make_network()
try:
    starts_with_mutual_tls()
    mends_a_lost_volume()
    renews_certificates()
    recovers_from_the_survivor()
    survives_a_forced_start()
    restores_a_snapshot()
    restores_a_snapshot_on_a_new_host()
except AssertionError:
    for name in lasting:
        if name in containers:
            print(f"--- {name}\n{containers[name].output()[-3000:]}")
    raise
