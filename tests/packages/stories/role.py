"""The real ansible-playbook runs the role on hosts without the package. db3 has dnf and Python 2.7, the others apt."""

import os
import re
import shutil
import subprocess
import time
from pathlib import Path

from hosts import LAYERS, SOURCE, WIRE, WORK, eventually, power_on, require
from lab import BUILT, PROGRAMS, Lab, Machine, chapter, is_as_before, state_of
from unattended import has_no_member, has_no_token, is_set_up, prepare_cluster

VERSION = PROGRAMS.name.removeprefix("etcd-v").removesuffix("-linux-amd64")
WEB = WORK / "web"
INVENTORY = WORK / "inventory"
ALL = "db1 db2 db3"
# Only the module dnf needs Python 3. Ansible sends each module to standard input.
CENTOS_PYTHON = """#!/bin/bash
module=$(cat)
if [[ $module == *ansible.modules.dnf* ]]; then exec python3 <<<"$module"; fi
exec /opt/python2/bin/python2.7 <<<"$module"
"""


def publish(build: str) -> None:
    (WEB / "etcd").unlink(missing_ok=True)
    (WEB / "etcd").symlink_to(BUILT / build)


def serve_repositories() -> None:
    WEB.mkdir()
    publish("first")
    serve = ["python3", "-m", "http.server", "80", "--bind", WIRE, "--directory", WEB]
    subprocess.Popen(serve, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def make_like_centos(host: Machine) -> None:
    subprocess.run(["cp", "-a", os.environ["PYTHON2_DIR"], host.path("/opt/python2")], check=True)
    host.write("/opt/python", CENTOS_PYTHON)
    shutil.copy(next(BUILT.glob("stand-ins/RPMS/noarch/centos7-base-*.rpm")), host.path("/root/base.rpm"))
    host.write("/etc/dnf/vars/releasever", "7\n")
    host.run("chmod 755 /opt/python && mkdir -p /etc/yum.repos.d && rpm --install --replacepkgs /root/base.rpm")
    # Ansible chooses the package manager by the programs that it finds.
    host.run("rm /usr/bin/apt-get /etc/debian_version")
    host.write("/usr/lib/os-release", "NAME=Linux\nID=linux\n")


def write_inventory(prepared: Path, members: str) -> None:
    # db1 has Ansible's default, which is no pipelining.
    lines = [
        "db2 ansible_pipelining=true",
        "db3 ansible_pipelining=true ansible_python_interpreter=/opt/python",
        "db4 ansible_pipelining=true etcd_address=10.0.0.8",
        "[all:vars]",
        "ansible_user=root",
        "ansible_python_interpreter=/usr/bin/python3",
        f"etcd_repository=http://{WIRE}/etcd",
        f"etcd_repository_key={BUILT}/first/etcd.asc",
        f"etcd_prepared_dir={prepared}",
        "[etcd]",
        *members.split(),
        "[etcd_clients]",
    ]
    INVENTORY.write_text("\n".join(lines) + "\n")


def playbook(lab: Lab, *arguments: str) -> tuple[int, str, str]:
    """Its exit code, its output, and the errors and the summary in that. It runs without any network."""
    processes = WORK / "processes"
    shutil.rmtree(processes, ignore_errors=True)
    processes.mkdir()
    for host in filter(Machine.is_on, lab.machines.values()):
        (processes / host.name).write_text(host.systemd)
    variables = {
        "PATH": f"{os.environ['ANSIBLE_DIR']}:/usr/sbin:/usr/bin",
        "HOME": str(WORK),
        "LC_ALL": "C.UTF-8",
        "HOST_PROCESSES": str(processes),
        "ANSIBLE_SSH_EXECUTABLE": str(SOURCE / "tests/packages/ansible_ssh"),
        "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
        "ANSIBLE_SSH_USETTY": "false",
    }
    # The output is as verbose as it gets, so that a token would show.
    command = ["unshare", "--net", "ansible-playbook", "-vvvv", "--diff", "--inventory", INVENTORY]
    command += [SOURCE / "packaging/ansible/site.yml", *arguments]
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    result = subprocess.run(command, env=variables, text=True, errors="replace", check=False, **streams)
    has_no_token(result.stdout)
    for sent in processes.glob("sent-*"):
        has_no_token(sent.read_text(errors="replace"))
    told = re.findall(r"(?ms)^(?:fatal|failed):.*?(?:^}|\Z)|^(?:ERROR!|PLAY RECAP).*", result.stdout)
    return result.returncode, result.stdout, "\n".join(told)


def changes(lab: Lab, hosts: str, *arguments: str) -> None:
    """The playbook succeeds, and reports changes on exactly these hosts."""
    code, output, told = playbook(lab, *arguments)
    changed = re.findall(r"(?m)^(\S+) +: ok=.* changed=[1-9]", output)
    require(code == 0 and changed == hosts.split(), f"the playbook with {arguments} must change {hosts!r}:\n{told}")


def fails_with(lab: Lab, text: str, *arguments: str) -> None:
    code, _, told = playbook(lab, *arguments)
    require(code != 0 and text in told, f"the playbook with {arguments} must fail and say {text!r}:\n{told}")


def changes_in_turn(lab: Lab, *arguments: str) -> None:
    """Every member stops, and none before the previous one serves again. The hosts share their clock."""
    times = [time.monotonic_ns() // 1000]
    changes(lab, ALL, *arguments)
    show = "systemctl show --value --property Active{}TimestampMonotonic etcd"
    for restart in sorted([int(host.run(show.format(event))) for event in ("Exit", "Enter")] for host in lab.three()):
        times += restart
    require(times == sorted(set(times)), f"the members have not restarted one at a time: {times}")


@chapter
def form_by_role(lab: Lab) -> None:
    settings = ("-e", "{etcd_settings: {max-txn-ops: 200}}")
    changes(lab, ALL, "--check")
    for host in lab.three():
        host.run("test ! -e /usr/bin/etcd")
    changes(lab, ALL, *settings)
    is_set_up(*lab.three())
    before = state_of(*lab.three())
    changes(lab, "", *settings)
    changes(lab, "", "--check", *settings)
    is_as_before(before)


@chapter
def replace_by_role(lab: Lab) -> None:
    before = state_of(lab[2], lab[3])
    lab[1].crash()
    # Ansible escapes the quotes of doctor's JSON. Without them, the runbook of other findings would match too.
    fails_with(lab, r"\"member-down\"", "--limit", "db2", "-e", "{etcd_timeout: 1, etcd_settings: {max-txn-ops: 300}}")
    lab.booted(1)
    changes(lab, "db1", "-e", "{etcd_settings: {max-txn-ops: 200}}")
    is_as_before(before)
    lab.is_whole(*lab.three())


@chapter
def upgrade_by_role(lab: Lab) -> None:
    before = state_of(*lab.three())
    publish("second")
    changes(lab, "")
    changes(lab, ALL, "--check", "-e", "etcd_version=latest")
    is_as_before(before)
    changes_in_turn(lab, "-e", f"etcd_version={VERSION}-2")
    for number in (1, 2):
        lab[number].run(f"dpkg --status etcd | grep -xF 'Version: {VERSION}-2'")
    lab[3].run(f"rpm --query etcd-{VERSION}-2")
    lab.is_whole(*lab.three())


@chapter
def configure_by_role(lab: Lab) -> None:
    settings = ("-e", "{etcd_settings: {quota-backend-bytes: 3000000000, max-txn-ops: null}}")
    # This is what an interrupted run leaves.
    lab[2].run("etcd config set quota-backend-bytes=3000000000 && etcd config unset max-txn-ops")
    before = state_of(*lab.three())
    fails_with(lab, "nothing was changed", "--limit", "db1", "-e", "{etcd_settings: {max-txn-ops: many}}")
    changes(lab, ALL, "--check", *settings)
    is_as_before(before)
    # A setting with which a member does not start ends the play.
    before = state_of(lab[2], lab[3])
    fails_with(lab, "etcd.service", "-e", '{etcd_settings: {listen-metrics-urls: "https://10.0.0.99:2381"}}')
    is_as_before(before)
    changes(lab, "db1", "--limit", "db1", "-e", "{etcd_settings: {listen-metrics-urls: null}}")
    changes_in_turn(lab, *settings)
    for host in lab.three():
        variables = host.run("cat /proc/$(systemctl show --value --property MainPID etcd)/environ")
        has_settings = "ETCD_QUOTA_BACKEND_BYTES=3000000000" in variables.split("\0") and "MAX_TXN_OPS" not in variables
        require(has_settings, f"{host.name} runs with {variables!r}")


@chapter
def stop_and_correct_by_role(lab: Lab) -> None:
    def setting(name: str, value: object) -> tuple[str, ...]:
        return ("-e", f"{{etcd_timeout: 15, etcd_settings: {{{name}: {value}}}}}")

    before = state_of(lab[2], lab[3])
    # A second run must not carry the harm to the next member.
    for _ in range(2):
        fails_with(lab, r"\"quota\"", *setting("quota-backend-bytes", 8))
        is_as_before(before)
    changes(lab, "db1", *setting("quota-backend-bytes", 3000000000))
    lab.is_whole(*lab.three())

    before = state_of(lab[1], lab[3])
    fails_with(lab, "nothing listens", "--limit", "db2", *setting("listen-client-urls", '"https://127.0.0.1:3379"'))
    is_as_before(before)
    # db1 has to wait for the correction of db2.
    changes(lab, ALL, *setting("listen-client-urls", '"https://0.0.0.0:2379", max-concurrent-streams: 4000'))
    lab.is_whole(*lab.three())


@chapter
def enrol_by_role(lab: Lab) -> None:
    db4 = lab[4]
    application = "{name: writer, pki_dir: /etc/app, owner: app, on_renew: touch /root/reloaded}"
    arguments = ("--limit", "db4", "-e", f"{{etcd_applications: [{application}]}}")
    INVENTORY.write_text(f"{INVENTORY.read_text()}db4\n")
    db4.run("useradd app")
    changes(lab, "db4", *arguments)
    db4.run(f"""runuser -u app -- etcdctl --endpoints https://{lab[2].address}:2379 --cacert /etc/app/ca.crt \
        --cert /etc/app/clients/writer.crt --key /etc/app/clients/writer.key put from application""")
    has_no_member(db4)
    changes(lab, "", *arguments)
    db4.run("test ! -e /root/reloaded")
    db4.run("etcd cert renew --applications --force && test -e /root/reloaded")

    monitor = "{etcd_applications: [{name: prometheus, role: monitor, pki_dir: /etc/watcher, owner: app}]}"
    changes(lab, "db4", "--limit", "db4", "-e", monitor)
    db4.run("etcd cert status --pki-dir /etc/watcher | grep client,monitor")
    fails_with(lab, "has the role monitor", "--limit", "db4", "-e", monitor.replace("monitor", "administrator"))


@chapter
def grow_by_role(lab: Lab, prepared: Path) -> None:
    shutil.rmtree(prepared)
    write_inventory(prepared, f"{ALL} db4")
    changes(lab, "db4")
    eventually(lab[1].has_voters, 4)
    eventually(lab[4].has_every_write)
    is_set_up(*lab.three(), lab[4])


def run_the_role(lab: Lab) -> None:
    print("LEFT OUT: ssh, sudo and yum 3")
    lab.layers = [LAYERS / "guest", LAYERS / "python-apt"]
    serve_repositories()
    prepared = prepare_cluster()
    write_inventory(prepared, ALL)
    hosts = [lab.new_host(number) for number in (1, 2, 3, 4)]
    make_like_centos(lab[3])
    power_on(*hosts)
    form_by_role(lab)
    require(not list(prepared.glob("*.token")), "the role has left tokens on the controller")
    lab.make_client(lab[3])
    lab[2].add_root_user("writer")
    lab[2].play("users")
    lab.write_to(*lab.three())
    replace_by_role(lab)
    upgrade_by_role(lab)
    configure_by_role(lab)
    stop_and_correct_by_role(lab)
    lab.ends_well(*lab.three())
    enrol_by_role(lab)
    grow_by_role(lab, prepared)
