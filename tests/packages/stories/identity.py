"""A certificate says whose it is. Each story begins with the used cluster of trust.py."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from client import ERRORS, Client, tls_context
from disasters import SAFE
from holders import Holder, new_client
from hosts import eventually, power_on, require
from lab import CLIENT, OUTSIDE, Lab, chapter, copy
from life import ROOT_KEY
from scenarios.images import join_clone
from trust import APP, JOB, PREVIOUS_JOB, form_used_cluster, on_disk, play_stories


def serial_of(holder: Holder) -> str:
    return OUTSIDE.run(f"openssl x509 -noout -serial -in {holder.certificate}").strip().partition("=")[2].lower()


@chapter
def forgotten_renewals(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    namesake = Holder("job", "namesake")
    OUTSIDE.run(f"etcd join {db3.token('--role client --name job')} --pki-dir {namesake.directory}")
    serials = []
    for issuer in (db3, db1, db3):
        eventually(OUTSIDE.run, JOB.renewal(issuer))
        serials.append(serial_of(JOB))
    for host in (db1, db3):
        host.run("systemctl stop etcd-issuer")
    records = " ".join(f"/etc/etcd/pki-issuer/ca/issued/{serial}.*" for serial in serials)
    db3.run(f"test -e /etc/etcd/pki-issuer/ca/issued/{serials[-1]}.crt")
    for host in (db1, db3):
        host.run(f"rm -f {records} && systemctl start etcd-issuer")
    JOB.is_served(db2)
    copy(db1.path("/root"), PREVIOUS_JOB.certificate)
    db1.run("etcd cert revoke /root/job.crt")
    JOB.has_ended(db3, db2, db1)
    for holder in (namesake, APP):
        OUTSIDE.run(holder.renewal(db3))
        holder.is_served(db1, db2, db3)


@chapter
def namesake_of_a_member(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    client = new_client("db2", db3)
    db1.run("etcd cert revoke db2")
    client.has_ended(db3, db2, db1)
    db2.run("etcd cert renew --force && systemctl restart etcd && etcdctl user list")
    lab.is_whole_again()


def is_open(connection: Client) -> bool:
    # After a broken pipe, Python leaves OpenSSL's error with the thread, where another connection would find it.
    with suppress(*ERRORS), ThreadPoolExecutor(1) as own_thread:
        return bool(own_thread.submit(connection.call, "cluster/member/list").result())
    return False


@chapter
def dropped_ca(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    copy(db1.path(ROOT_KEY), SAFE / "root.key")
    with Client(db2.address, tls_context(*APP.files)) as old:
        require(is_open(old), "the client is not served")
        db1.run("etcd cert rotate-ca start && etcd cert issue client writer --out /root/writer --force")
        copy(CLIENT, *db1.path("/root/writer").glob("writer.*"))
        lab.load_certificate()
        for holder in (APP, JOB):
            OUTSIDE.run(holder.renewal(db1))
        with Client(db2.address, tls_context(*APP.files)) as new:
            require(is_open(new), "the renewed client is not served")
            named = '"app" at 10.0.0.254'
            eventually(db1.run, f"etcd cert rotate-ca status | grep 'to be restarted.*{named}'")
            for host in (db2, db3):
                eventually(host.run, "systemctl start etcd-renew")
            require(is_open(old) and is_open(new), "a connection was closed before the old CAs were dropped")
            printed = db1.run("etcd cert rotate-ca finish --timeout 15s --force 2>&1")
            require(named in printed, f"the client is not named: {printed}")
            eventually(lambda: require(not is_open(old), "the connection of the old CA is open"))
            require(is_open(new), "the connection of the new CA was closed")
    lab.is_whole_again()


@chapter
def copied_client(lab: Lab) -> None:
    """A token was redeemed on db2, and the files were copied to an application."""
    db1, _, db3 = lab.three()
    lab[2].crash()
    (db2,) = lab.booted(2)
    db2.run(f"etcd rejoin {db1.token('--role member --name db2')}")
    on_disk(2).has_ended(db1, db3)
    copied = on_disk(2, "backup")
    OUTSIDE.run(copied.renewal(db3))
    copied.is_served(db1, db2, db3)
    eventually(db1.run, "etcdctl doctor | grep '\"backup\"'")


@chapter
def clone_of_db3(lab: Lab) -> None:
    db1, _, db3 = lab.three()
    members = db1.ask("member list").splitlines()
    clone = join_clone(lab, db1, db3)
    db1.has_voters(4)
    require(set(members) < set(db1.ask("member list").splitlines()), "an original member has changed")
    db3.run("etcd cert renew --force && etcdctl user list")
    clone.destroy()


@chapter
def cleaned_image(lab: Lab) -> None:
    (image,) = lab.booted(4)
    image.run("systemctl enable --now etcd && etcdctl put key value && systemctl start etcd-backup")
    image.play("clean-image")
    clone = lab.new_host(4, image.image("cleaned"), *image.layers)
    power_on(clone)
    clone.finds_nothing("/etc/etcd /var/lib/etcd -name '*.key' -o -name '*.wal' -o -name '*.db'")
    clone.run(f"etcd join {lab[1].token('--role member --name db4 --can-issue')} --now")
    lab[2].has_voters(4)
    eventually(clone.run, "systemctl is-active etcd-issuer && systemctl start etcd-backup")
    lab.machines.pop(4).destroy()


STORIES = (forgotten_renewals, namesake_of_a_member, dropped_ca, copied_client, clone_of_db3, cleaned_image)


def identify_on_new_cluster(lab: Lab) -> None:
    form_used_cluster(lab)
    failed = play_stories(lab, STORIES)
    require(not failed, f"on the new cluster: {failed}")
