"""The years of a packaged cluster, from the manual's own blocks, with certificates of 90 s and a writer throughout."""

import re
import shlex

from holders import revoke_behind_proxies
from hosts import Failure, eventually, power_off, power_on, require
from lab import CLIENT, IS_WHOLE_LIFE, OUTSIDE, Lab, Machine, block, chapter, copy, keep_transcript
from scenarios import SCENARIOS
from scenarios.members import advice_after_wipe
from setups import token_in

TTL = "90s"
ROOT_KEY = "/etc/etcd/pki-issuer/ca/root.key"
# It reads its key at each reload.
PATRONI_UNIT = """[Service]
User=postgres
ExecStart=/bin/sleep infinity
ExecReload=/bin/cp /etc/patroni/etcd/clients/patroni.key /home/postgres/loaded.key
"""


@chapter
def one_node_with_data(lab: Lab, ttl: str = "90d") -> list[Machine]:
    """A default installation that has been in use, and two that have not been started."""
    hosts = lab.booted(1, 2, 3)
    hosts[0].play("start")
    lab.make_client(hosts[0])
    hosts[0].run(f"etcd cert renew --force --ttl {ttl}")
    lab.write_to(hosts[0])
    return hosts


@chapter
def five_commands(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    forms_cluster = re.compile(r"etcd init|--role member|etcd join --now")
    files = [file for file in sorted(block("tutorial").iterdir()) if forms_cluster.search(file.read_text())]
    commands = "".join(file.read_text() for file in files).splitlines()
    require(len(commands) == 5, f"the manual has not five commands: {commands}")
    db1.fails("etcd cert token create --role member --name db2", "etcd init --address")
    printed = ""
    # Unlike in the tutorial, db1 has data already, and the second token comes from the new issuer on db2.
    for host, file in zip((db1, db1, db2, db2, db3), files, strict=True):
        token = token_in(printed) if "etcd1." in printed else ""
        printed = host.play(f"tutorial/{file.name}", token, compared=False)
    # The last command has waited for this.
    db1.has_voters(3)
    lab.is_whole(db1, db2, db3)
    process = db1.run("systemctl show --property MainPID etcd")
    db1.run(next(command for command in commands if "etcd init" in command))
    require(db1.run("systemctl show --property MainPID etcd") == process, "the first command, repeated, restarts etcd")
    db1.run(f"mv {ROOT_KEY} /root/")
    db3.finds_nothing("/etc/etcd -name root.key")
    OUTSIDE.fails(
        f"etcdctl --command-timeout=2s --endpoints https://{db2.address}:2379 --cacert {CLIENT}/ca.crt get foo"
    )


def leader_of(hosts: list[Machine]) -> Machine:
    for host in hosts:
        if host.status().startswith("serving as leader"):
            return host
    raise Failure("no host says that it leads")


@chapter
def pull_wire(lab: Lab) -> None:
    cut = leader_of(lab.three())
    others = [host for host in lab.three() if host is not cut]
    others[0].says(f"serving, led by {cut.name} (*) in term *; revision *; 3 members;*")
    cut.set_link("down")
    eventually(leader_of, others)
    eventually(others[0].ask, "put cut after")
    stale = "only serializable reads are served, which may be stale"
    eventually(cut.says, f"waiting for quorum: 1 of 3 members reachable, 2 needed; {stale}; *")
    cut.run("systemctl is-active etcd")
    cut.set_link("up")
    eventually(cut.says, "serving, led by *; 3 members;*")
    eventually(cut.holds, "cut", "after")


@chapter
def users_on(lab: Lab) -> None:
    lab[2].add_root_user("writer")
    lab[2].play("users")


@chapter
def old_backup(lab: Lab) -> None:
    SCENARIOS["old-backup"].check(lab)


@chapter
def administer_without_root(host: Machine) -> None:
    def as_operator(command: str) -> str:
        return f"runuser -u operator -- env HOME=/home/operator USER=operator sh -c {shlex.quote(command)}"

    host.run("useradd --create-home --no-user-group operator")
    host.fails(as_operator("etcdctl --command-timeout=1s get first"), "etcd join")
    # The hosts have no sudo, so root makes the token beforehand.
    create, join = re.fullmatch(r"sudo (.*) \| (.*)\n", block("not-root").read_text()).groups()
    token = token_in(host.run(f"USER=operator; {create}"))
    keep_transcript(block("not-root"), host.run(as_operator(f"echo {token} | {join}")))
    host.run(as_operator("etcdctl member list"))
    host.run(as_operator(f"etcdctl --endpoints https://{host.address}:2379 snapshot save /home/operator/own.db"))
    host.fails(as_operator("etcd rejoin"), "as root")


@chapter
def reboot_all(lab: Lab, *hosts: Machine) -> None:
    power_off(*hosts)
    power_on(*hosts)
    lab.is_whole(*hosts)


def has_renewed(host: Machine, before: list[bytes]) -> None:
    require(not set(before) & set(host.certificates()), f"{host.name} has not renewed its three certificates")


@chapter
def renewals(before: dict[Machine, list[bytes]]) -> None:
    for host, certificates in before.items():
        eventually(has_renewed, host, certificates)
        eventually(host.run, "etcd cert status --output json")
        host.run("etcdctl user list && systemctl start etcd-backup.service")


def certificates_of(*hosts: Machine) -> dict[Machine, list[bytes]]:
    return {host: host.certificates() for host in hosts}


def archive_goes_on(host: Machine) -> None:
    revision = host.revision_after("put archived yes")
    restore = f"etcdctl archive restore --archive /var/lib/etcd-archive --to-revision {revision} --data-dir restored"
    eventually(host.run, f"rm -rf restored; {restore}")


@chapter
def wipe_disk(lab: Lab, host: Machine, other: Machine) -> None:
    host.run("systemctl stop etcd && find /var/lib/etcd -mindepth 1 -delete")
    command = advice_after_wipe(lab, host, other, lambda: host.fails("systemctl start etcd"))
    require(command == block("rejoin").read_text().strip(), f"the advice `{command}` is not the manual's command")
    host.play("rejoin")
    lab.is_whole(*lab.three())
    lab.wait_until_gone(host, "service", "member-down")


def has_no_critical_finding(host: Machine) -> None:
    result = host.attempt("etcdctl doctor")
    require(result.returncode != 2 and result.stdout.startswith("1 machine may fail"), result.stdout + result.stderr)


@chapter
def serve_application(host: Machine, issuer: Machine) -> None:
    """On a machine without a member."""
    key = "/etc/patroni/etcd/clients/patroni.key"
    host.write("/etc/systemd/system/patroni.service", PATRONI_UNIT)
    host.run("useradd --create-home postgres && systemctl daemon-reload && systemctl start patroni")
    issuer.add_root_user("patroni")
    host.play("patroni", token_in(issuer.play("token-for-patroni")))
    host.run("systemctl is-active etcd-applications.timer && systemctl is-enabled etcd-applications.timer")
    host.fails(f"runuser -u etcd -- cat {key}")
    eventually(has_no_critical_finding, host)
    host.run("etcd cert renew --force --pki-dir /etc/patroni/etcd && systemctl start etcd-applications.service")
    host.run(f"cmp {key} /home/postgres/loaded.key")
    # A directory that its user cannot read fails the unit.
    host.run("chown root /etc/patroni/etcd /etc/etcd/pki")
    host.fails("systemctl start etcd-applications.service")
    host.fails("systemctl start etcd-renew.service")
    host.run("chown etcd /etc/etcd/pki && rm /etc/etcd/applications/patroni.json && systemctl reset-failed")


def knows_issuers(host: Machine, issuers: list[Machine]) -> None:
    known = sorted(re.findall(r"(10[0-9.]*):2382", host.path("/etc/etcd/pki/issuer.json").read_text()))
    require(known == [issuer.address for issuer in issuers], f"{host.name} knows the issuers {known}")


def has_shared_name(host: Machine) -> None:
    eventually(host.run, "etcd cert verify https://localhost:2379 --server-name etcd.example.org")


def replace_db1(new: Machine, issuer: Machine) -> None:
    new.name = "db1"
    new.play("rejoin-by-token", token_in(issuer.play("token-for-db1")))


def advises_only_rejoin(host: Machine) -> None:
    """The lost machine had a member and an issuer, and one command brings both back."""
    host.run("etcdctl doctor > /root/advice || true")
    for text in ("The issuer on db1", "--can-issue", "etcd rejoin -"):
        host.run(f"grep -F -e '{text}' /root/advice")
    host.fails("grep -F 'etcd join' /root/advice")


@chapter
def lose_first_machine(lab: Lab, new: Machine) -> None:
    db1, db2, db3 = lab.three()
    db3.run("etcd cert names add etcd.example.org")
    new.fails(f"etcd rejoin {token_in(db2.play('token-for-db1'))}", "respond")
    db1.crash()
    eventually(db2.says, "serving*issuer not reachable: 10.0.0.5:2382*")
    db3.fails("etcd cert status", "https://10.0.0.5:2382")
    eventually(advises_only_rejoin, db3)
    db3.run("etcd cert revoke db1 | grep 'member certificate for .host1'")
    # Somebody has cleaned up the machine for its new use.
    new.run("rm -r /etc/etcd/pki /etc/etcd/pki-issuer")
    replace_db1(new, db3)
    new.run("test -f /etc/etcd/pki-issuer/ca/client-ca.key")
    new.fails("runuser -u etcd -- cat /etc/etcd/pki/ca/client-ca.key")
    lab.is_whole(db2, db3, new)
    eventually(knows_issuers, db2, [db2, db3, new])
    for host in (db2, db3, new):
        has_shared_name(host)


@chapter
def new_address(lab: Lab, host: Machine) -> None:
    host.append("/etc/etcd/etcd.conf.yml", "quota-backend-bytes: 3000000000")
    power_off(host)
    host.set_address("10.0.0.9")
    power_on(host)
    eventually(host.has_logged, "etcd rejoin")
    host.play("rejoin")
    host.run("etcd config show | grep '^quota-backend-bytes  *3000000000'")
    lab.is_whole(*lab.hosts)


@chapter
def off_past_expiry(*hosts: Machine) -> None:
    power_off(*hosts)
    for host in hosts:
        eventually(OUTSIDE.fails, f"etcd cert status {host.path('/etc/etcd/pki/peer.crt')}", "expired")
    power_on(*hosts)


def is_only_member(host: Machine) -> None:
    host.has_voters(1)
    host.has_every_write()
    host.finds_nothing("/var/lib/etcd -not -user etcd")


@chapter
def lose_quorum(left: Machine, former: Machine, other: Machine) -> None:
    """The manual's way out on the one host that is left, and a former member that comes back."""
    power_off(former, other)
    eventually(left.says, "waiting for quorum: 1 of 3 members reachable*")
    left.play("lost-quorum")
    is_only_member(left)
    left.fails("grep FORCE_NEW /etc/etcd/etcd.conf")
    power_on(former)
    former.run(f"etcd cert join {left.token(f'--role member --name {former.name}')} --now")
    left.has_voters(2)
    former.has_every_write()


def has_retired(host: Machine) -> None:
    host.fails("systemctl is-active etcd etcd-issuer etcd-renew.timer")
    host.fails("systemctl is-enabled etcd")
    host.run("test ! -e /etc/etcd/pki/peer.key -a ! -e /etc/etcd/pki-issuer/ca")
    host.run("find /var/lib/etcd -name '*.wal' -not -path '*/set-aside/*' | grep .")


@chapter
def leave(leaving: Machine, staying: Machine) -> None:
    leaving.run(f"etcd cert leave {leaving.name}")
    staying.has_voters(1)
    has_retired(leaving)
    staying.has_every_write()
    power_off(leaving, staying)


def shorten_certificates(host: Machine) -> None:
    host.write("/etc/etcd/issuer.conf", f'ISSUER_OPTIONS="--ttl {TTL}"\n')


def live_with_one_issuer(lab: Lab) -> None:
    """Members that joined without the right to issue, by the commands of `etcd cert` with explicit URLs."""
    lab.install = shorten_certificates
    db1, db2, db3 = one_node_with_data(lab, TTL)
    db1.run("""etcd cert init --name db1 --config-out /etc/etcd/etcd.conf.yml \
        --listen-client-urls https://0.0.0.0:2379 --advertise-client-urls https://10.0.0.5:2379 \
        --listen-peer-urls https://10.0.0.5:2380 --initial-advertise-peer-urls https://10.0.0.5:2380""")
    db1.run("systemctl restart etcd")
    db1.spawn("issuer", "etcd cert serve --endpoints https://10.0.0.5:2379")
    eventually(db1.run, "grep 'serving certificates' issuer.log")
    for host in (db2, db3):
        token = db1.token(f"--role member --name {host.name} --issuer https://10.0.0.5:2382")
        host.run(f"etcd cert join {token} && systemctl enable --now etcd")
        host.fails("test -e /etc/etcd/pki-issuer/ca")
    lab.is_whole(db1, db2, db3)
    copy(db2.path("/root"), db1.path(ROOT_KEY))
    reboot_all(lab, db1, db2, db3)
    renewals(certificates_of(db1, db2, db3))
    off_past_expiry(db1, db2, db3)
    for host in (db2, db3):
        eventually(host.says, "*HAS EXPIRED*etcd rejoin*")
        host.fails("etcd cert renew", "has expired")
        host.fails("etcd rejoin", f"--name {host.name}")
        host.play("rejoin-by-token", db1.token(f"--role member --name {host.name}"))
    lab.is_whole(db1, db2, db3)
    db1.crash()
    eventually(db3.says, "*NO ISSUER IS REACHABLE*")
    db2.play("recover")
    renewals(certificates_of(db2, db3))
    (new,) = lab.booted(4)
    replace_db1(new, db2)
    lab.ends_well(db2, db3, new)
    power_off(db2, db3, new)


def live_on_three_hosts(lab: Lab) -> None:
    lab.install = shorten_certificates
    db1, db2, db3 = one_node_with_data(lab, TTL)
    five_commands(lab)
    pull_wire(lab)
    users_on(lab)
    old_backup(lab)
    db3.run("systemctl enable --now etcd-archive")
    administer_without_root(db3)
    revoke_behind_proxies(db1, db2)
    reboot_all(lab, db1, db2, db3)
    wipe_disk(lab, db1, db2)
    # The application's machine is set up while these wait for their renewal.
    before = certificates_of(db1, db2, db3)
    (new,) = lab.booted(4)
    serve_application(new, db2)
    renewals(before)
    if IS_WHOLE_LIFE:
        wipe_disk(lab, db2, db1)
        wipe_disk(lab, db3, db1)
    lose_first_machine(lab, new)
    archive_goes_on(db3)
    if IS_WHOLE_LIFE:
        renewals(certificates_of(db2, db3, new))
        new_address(lab, new)
        off_past_expiry(db2, db3, new)
        lab.is_whole(db2, db3, new)
        archive_goes_on(db3)
    lab.ends_well(db2, db3, new)
    lose_quorum(db3, db2, new)
    leave(db2, db3)
