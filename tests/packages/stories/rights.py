"""What the holder of each certificate may do on three hosts: new, upgraded from the last release, and in between."""

import shutil

from disasters import SAFE, backups_of
from holders import HOLDERS, Holder, copy_disk
from hosts import LAYERS, eventually, power_off, power_on, require
from lab import BUILT, OUTSIDE, Lab, Machine, chapter
from life import ROOT_KEY
from role_upgrade import form_by_hand, install_earlier
from trust import back_up_on, doctor_is_content, start_over

DENIED = "permission denied"
SHOP, PROMETHEUS, ALICE, GONE = Holder("shop"), Holder("prometheus"), Holder("alice"), Holder("gone")


def enrol(holder: Holder, role: str, issuer: Machine) -> None:
    HOLDERS.mkdir(exist_ok=True)
    OUTSIDE.run(f"etcd join {issuer.token(f'--role {role} --name {holder.name}')} --pki-dir {holder.directory}")


def may(holder: Holder, host: Machine, *requests: str) -> None:
    for request in requests:
        eventually(OUTSIDE.run, host.etcdctl(request, holder.files))


def may_not(holder: Holder, host: Machine, *requests: str) -> None:
    for request in requests:
        OUTSIDE.fails(host.etcdctl(request, holder.files), DENIED)


def page(holder: Holder, host: Machine, path: str, port: int = 2379) -> str:
    """The line that fetches a page."""
    identity = "--cacert {} --cert {} --key {}".format(*holder.files)
    return f"curl --silent --show-error --fail-with-body {identity} https://{host.address}:{port}{path}"


def id_of(member: Machine, asked: Machine) -> str:
    (line,) = (line for line in asked.run("etcdctl member list").splitlines() if f", {member.name}, " in line)
    return line.split(",")[0]


def holds_the_roles(host: Machine, other: Machine) -> None:
    """While authentication is off."""
    may(SHOP, host, "put cart 1", "get cart", "lease grant 60", "lock till true", "endpoint status", "member list")
    may(SHOP, host, "snapshot save shop.db", f"compaction {host.revision_after('put compacted here')}")
    member = id_of(other, host)
    may_not(SHOP, host, f"member remove {member}", "user add root:mine", "auth enable")
    remove = f"""--data '{{"ID": "{int(member, 16)}"}}'"""
    OUTSIDE.fails(f"{page(SHOP, host, '/v3/cluster/member/remove')} {remove}", DENIED)

    OUTSIDE.run(f"{page(PROMETHEUS, host, '/metrics')} | grep '^etcd_server_has_leader 1'")
    OUTSIDE.run(page(PROMETHEUS, host, "/health"))
    may_not(PROMETHEUS, host, "get cart", "put cart 2", "snapshot save monitor.db", f"member remove {member}")

    may(ALICE, host, "role add trial", "role delete trial")
    host.has_voters(3)


@chapter
def roles_without_authentication(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    for holder in (SHOP, PROMETHEUS, ALICE):
        OUTSIDE.run(holder.renewal(db3))
    for host, other in ((db1, db2), (db2, db3), (db3, db1)):
        holds_the_roles(host, other)


@chapter
def reserved_names(lab: Lab) -> None:
    db1 = lab[1]
    OUTSIDE.run("openssl req -new -newkey ed25519 -noenc -keyout reports.key -subj /CN=admin -out reports.csr")
    db1.write("/root/reports.csr", OUTSIDE.run("cat reports.csr"))
    db1.fails("etcd cert sign client /root/reports.csr", "--role administrator")
    for name in ("root", "admin"):
        db1.fails(f"etcd cert token create --role client --name {name}", "--role administrator")


@chapter
def trust_the_root_on_both_ports(lab: Lab) -> None:
    """As etcd's tutorials have it: both trusted files are ca.crt, and no setting names a revocation list."""
    db1, db2, _ = lab.three()
    db2.run("""cp -a /etc/etcd/etcd.conf.yml /root/ &&
        sed -Ei 's/(client|peer)-ca[.]crt/ca.crt/; /CRLFile|TLSInfo/d' /etc/etcd/etcd.conf.yml &&
        systemctl restart etcd""")
    db2.run("etcd config show | grep -E '^peer-trusted-ca-file +/etc/etcd/pki/ca.crt'")
    db2.fails("etcd config show | grep -E '^client-crl-file +/'")
    lab.is_whole(*lab.three())
    enrol(GONE, "application", db1)
    may(GONE, db2, "get first")
    OUTSIDE.fails(page(GONE, db2, "/members", 2380))
    eventually(db2.has_logged, "the certificate is from the client CA")
    db1.run("etcd cert revoke gone")
    GONE.is_shut_out(db2)
    db2.run("cp -a /root/etcd.conf.yml /etc/etcd/ && systemctl restart etcd")
    lab.is_whole(*lab.three())


@chapter
def enable_as_the_guide_says(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    db1.add_root_user("writer")
    db1.run("etcdctl user add root:secret && etcdctl auth enable")
    users = db1.run("etcdctl user list").split()
    require(users == ["root", "writer"], f"the users are {users}")
    back_up_on(db1, db2, db3)
    may_not(SHOP, db2, "get cart")
    may(ALICE, db2, "role add shop", "role grant-permission shop readwrite cart")
    may(ALICE, db2, "user add shop --no-password", "user grant-role shop shop")
    may(SHOP, db3, "get cart")
    may_not(SHOP, db3, "get first")
    OUTSIDE.run(page(PROMETHEUS, db3, "/metrics"))
    may_not(PROMETHEUS, db3, "--user root:secret get cart")
    doctor_is_content(db1, db2, db3)


@chapter
def end_watch_and_lock(lab: Lab) -> None:
    db1, db2, _ = lab.three()
    OUTSIDE.run(f"({db2.etcdctl('watch cart', SHOP.files)}; echo ended $?) >watch.log 2>&1 &")
    eventually(OUTSIDE.run, f"{db1.etcdctl('put cart open')} && grep -x open watch.log")
    db1.run("etcdctl user revoke-role shop shop && etcdctl put cart private")
    eventually(OUTSIDE.run, "grep -x 'ended [1-9]' watch.log")
    OUTSIDE.fails("grep private watch.log")
    db2.fails("etcdctl lock till -- etcdctl del --prefix till/", "lost")


@chapter
def remove_and_add_again(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    lab.hosts[:] = [db1, db2]
    copy_disk(db3, "disk3")
    its_admin = Holder("admin", "disk3")
    may(its_admin, db1, "user list")
    eventually(db1.run, f"etcdctl member remove {id_of(db3, db1)}")

    for host in (db1, db2):
        eventually(may_not, its_admin, host, "put as root")
        may_not(its_admin, host, f"member add db3 --peer-urls https://{db3.address}:2380")
        eventually(OUTSIDE.fails, its_admin.renewal(host), "removed")
    eventually(OUTSIDE.fails, SHOP.renewal(db3), "issues no certificates")
    db3.fails("etcd cert issue client intruder --role administrator", "removed")
    db3.fails("etcd rejoin", "member add")
    db1.has_voters(2)

    eventually(db1.run, f"etcdctl member add db3 --learner --peer-urls https://{db3.address}:2380")
    db3.run("etcd rejoin")
    lab.is_whole(db1, db2, db3)
    eventually(db3.run, "etcdctl user list && etcd cert renew --force")
    eventually(OUTSIDE.run, SHOP.renewal(db3))


@chapter
def join_as_root_without_owner(lab: Lab) -> None:
    lab.layers, lab.install = [LAYERS / "guest", LAYERS / "package"], lambda _: None
    (db4,) = lab.booted(4)
    db4.run(f"etcd join {lab[1].token('--role application --name batch')}")
    power_off(db4)
    power_on(db4)
    eventually(db4.run, "systemctl is-active etcd-renew.timer")
    db4.run("systemctl start etcd-renew")
    db4.fails("systemctl is-active etcd")


def has_backup_after(host: Machine, earlier: str) -> None:
    host.fails("systemctl is-active etcd-backup | grep -x activating")
    require(backups_of(host)[-1].name > earlier, f"{host.name} has no backup after {earlier}")


@chapter
def recover_from_newest_backup(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    lab.ends_well(db1, db2, db3)
    back_up_on(db2)
    earlier = backups_of(db2)[-1].name
    db1.run("etcd cert revoke alice")
    eventually(has_backup_after, db2, earlier)
    SAFE.mkdir()
    shutil.copy(backups_of(db2)[-1], SAFE / "backup.db")
    shutil.move(db1.path(ROOT_KEY), SAFE)

    db1 = start_over(lab, "backup.db")
    db1.run("etcd recover backup.db --root-key root.key --name db1 --address 10.0.0.5 --yes")
    ALICE.is_shut_out(db1)
    may_not(PROMETHEUS, db1, "get cart")
    db1.run("etcdctl user list")


def hold_the_rights(lab: Lab) -> None:
    roles_without_authentication(lab)
    reserved_names(lab)
    trust_the_root_on_both_ports(lab)
    enable_as_the_guide_says(lab)
    end_watch_and_lock(lab)
    remove_and_add_again(lab)
    join_as_root_without_owner(lab)
    recover_from_newest_backup(lab)


def rights_on_new_cluster(lab: Lab) -> None:
    form_by_hand(lab)
    lab.write_to(*lab.three())
    for holder, role in ((SHOP, "application"), (PROMETHEUS, "monitor"), (ALICE, "administrator")):
        enrol(holder, role, lab[2])
    hold_the_rights(lab)


def upgrade(lab: Lab, host: Machine) -> None:
    shutil.copy(next(BUILT.glob("first/*.deb")), host.path("/etcd.deb"))
    host.run("dpkg --force-confold --install /etcd.deb && rm /etcd.deb && systemctl restart etcd etcd-issuer")
    lab.is_whole(*lab.three())


@chapter
def roles_during_the_upgrade(lab: Lab) -> None:
    """Only db2 is upgraded. The issuer on db1 still renews, and its member applies what an administrator does."""
    db1, db2, db3 = lab.three()
    enrol(SHOP, "client", db1)
    upgrade(lab, db2)
    for holder, role in ((PROMETHEUS, "monitor"), (ALICE, "administrator")):
        enrol(holder, role, db2)
        OUTSIDE.run(holder.renewal(db1))
    holds_the_roles(db2, db3)

    db2.add_root_user("writer")
    db2.run("etcdctl auth init")
    may(ALICE, db2, "role add trial")
    back_up_on(db1, db2, db3)
    db1.run("etcdctl role get trial && etcdctl role delete trial")


@chapter
def delete_the_former_users(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    for host in (db3, db1):
        upgrade(lab, host)
    db3.run("etcdctl user delete admin && etcdctl user delete etcd-issuer")
    back_up_on(db1, db2, db3)
    db1.run("etcdctl auth disable && etcdctl user delete root && etcdctl user delete writer")


def rights_on_upgraded_cluster(lab: Lab) -> None:
    lab.layers, lab.install = [LAYERS / "guest"], install_earlier
    form_by_hand(lab)
    lab.write_to(*lab.three())
    roles_during_the_upgrade(lab)
    delete_the_former_users(lab)
    hold_the_rights(lab)
