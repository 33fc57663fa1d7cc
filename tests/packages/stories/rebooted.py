"""A member that a shell has started outlasts a reboot and an abort, although the package's unit is enabled."""

from hosts import LAYERS, eventually, power_on, require
from lab import BUILT, PROGRAMS, Lab, Machine, chapter, copy
from transition import findings

HAS_MEMBER = "this machine already has a member, default, with the data in /opt/etcd/default.etcd"
PLAINTEXT = "etcdctl --endpoints http://localhost:2379"


def reboot(host: Machine) -> None:
    host.run("sync")
    host.kill()
    power_on(host)


@chapter
def installs_beside_a_running_member(lab: Lab) -> Machine:
    host = lab.new_host(1, LAYERS / "guest")
    host.nspawn_options = [f"--bind-ro={BUILT / 'first'}:/srv/etcd"]
    host.path("/opt/etcd").mkdir(parents=True)
    copy(host.path("/opt/etcd"), PROGRAMS / "etcd", PROGRAMS / "etcdctl")
    power_on(host)
    host.spawn("etcd", "cd /opt/etcd && exec ./etcd")
    eventually(host.run, "/opt/etcd/etcdctl put first day")
    printed = host.run("dpkg --install /srv/etcd/*.deb 2>&1")
    require("found the member default" in printed, f"the installation prints: {printed}")
    printed = host.attempt("etcd preflight 2>&1").stdout
    require("started in /opt/etcd" in printed, f"preflight has not taken the running member: {printed}")
    return host


@chapter
def creates_no_store(host: Machine) -> None:
    host.fails("systemctl enable --now etcd")
    eventually(host.has_logged, HAS_MEMBER)
    for command in ("etcd init", "etcd init --now", "etcd init --now --dry-run", "etcd init --force --now"):
        host.fails(command, HAS_MEMBER)
    host.finds_nothing(
        "/var/lib/etcd /etc/etcd/pki /etc/etcd/pki-issuer /var/backups -name 'etcd*.db' -o -name '*.key'"
    )
    host.finds_nothing("/var/lib/etcd -mindepth 1")


@chapter
def returns_by_the_advice(host: Machine) -> None:
    start = findings(host)["service"]["remedies"][0]["command"]
    require(start.startswith("cd /opt/etcd && "), f"doctor advises {start}")
    host.spawn("etcd", start.replace("&& ", "&& exec env "))
    eventually(host.run, f"{PLAINTEXT} get first | grep day")
    host.run("etcd init && etcdctl get first | grep day")


@chapter
def sets_up_a_separate_member_on_request(host: Machine) -> None:
    host.run(findings(host)["service"]["remedies"][-1]["command"])
    reboot(host)
    eventually(host.run, 'test -z "$(etcdctl get first)" && etcdctl endpoint health')
    host.run("test -d /opt/etcd/default.etcd/member")


def secure_after_reboots(lab: Lab) -> None:
    host = installs_beside_a_running_member(lab)
    reboot(host)
    creates_no_store(host)
    returns_by_the_advice(host)
    host.run("etcd cert transition abort --accept-loss access,quorum")
    reboot(host)
    host.fails("systemctl enable --now etcd")
    returns_by_the_advice(host)
    reboot(host)
    eventually(host.run, "etcdctl get first | grep day")
    host.run("etcd cert transition abort --accept-loss access,quorum")
    sets_up_a_separate_member_on_request(host)
