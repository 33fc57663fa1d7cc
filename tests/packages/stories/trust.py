"""What belongs to the cluster: each story acts on one host and checks on the others."""

import re
import shutil
import subprocess
import traceback
from collections.abc import Callable, Iterable

from disasters import SAFE, backups_of, join_new_host, new_host_with, recover_on, save_trust_of
from holders import HOLDERS, Holder, copy_disk, new_client, revoke_behind_proxies
from hosts import SOURCE, WORK, Failure, eventually, power_off, power_on, require
from lab import CLIENT, OUTSIDE, Lab, Machine, chapter, copy
from life import ROOT_KEY, has_shared_name, one_node_with_data
from setups import token_in

APP, EARLY, JOB, PREVIOUS_JOB = Holder("app"), Holder("early"), Holder("job"), Holder("job", "previous")
MASTER_KEY = "/etc/etcd/encryption.key"
FORMED = WORK / "formed"
USERS = {"root": "root", "writer": "root", "backup": "etcd:snapshot"}


def on_disk(number: int, name: str = "admin") -> Holder:
    """The certificate that this machine had when the cluster was formed."""
    return Holder(name, f"disk{number}")


def back_up_on(*hosts: Machine) -> None:
    for host in hosts:
        eventually(host.run, "systemctl start etcd-backup")


def save_backup_of(host: Machine) -> None:
    back_up_on(host)
    shutil.copy(backups_of(host, "etcd-*")[-1], SAFE / "backup.db")


def doctor_is_content(*hosts: Machine) -> None:
    for host in hosts:
        eventually(host.run, "etcdctl doctor")


def start_over(lab: Lab, *files: str) -> Machine:
    """Every machine is lost, and a new one has the root key and these files."""
    for host in lab.machines.values():
        host.crash()
    return new_host_with(lab, 1, "root.key", *files)


@chapter
def form_used_cluster(lab: Lab) -> None:
    """db1 and db3 can issue, and db2 cannot."""
    for folder in (SAFE, HOLDERS):
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
    db1, db2, db3 = one_node_with_data(lab)
    db1.run("etcd cert init --name db1 --address 10.0.0.5 --now")
    db2.run(f"etcd cert join {db1.token('--role member --name db2')} --now")
    db3.run(f"etcd cert join {db1.token('--role member --name db3 --can-issue')} --now")
    db2.run("etcdctl role add etcd:snapshot")
    for user, role in USERS.items():
        db2.run(f"etcdctl user add {user} --no-password && etcdctl user grant-role {user} {role}")
    db2.run("etcdctl auth enable")
    new_client("app", db3)
    new_client("early", db1)
    db3.run("etcd cert revoke early && etcd cert names add etcd.example.org")
    new_client("job", db1)
    copy(PREVIOUS_JOB.directory, JOB.directory)
    OUTSIDE.run(JOB.renewal())

    db2.run(f"etcd cert join {db1.token('--role client --name backup')}")
    db3.run("etcd cert issue client backup && etcd cert issue client admin --force")
    settings = re.findall(r"(?m)^ETCDCTL_[A-Z]*=\S*$", (SOURCE / "docs/operate/users-and-roles.md").read_text())
    for host in (db2, db3):
        host.append("/etc/etcd/backup.conf", *settings)
        host.run("grep backup.key /etc/etcd/backup.conf && systemctl start etcd-backup")
    for number in (1, 2, 3):
        copy_disk(lab[number], f"disk{number}")
    shutil.move(db1.path(ROOT_KEY), SAFE)
    save_backup_of(db3)
    save_trust_of(db3)
    lab.is_whole(db1, db2, db3)


def watch_until_deleted(lab: Lab) -> None:
    watch = lab[2].etcdctl("watch first --rev 1", new_client("watcher", lab[1]).files)
    OUTSIDE.run(f"({watch}; echo ended) >watch.log 2>&1 &")
    eventually(OUTSIDE.run, "grep -x day watch.log")
    lab[1].run("etcdctl user delete watcher && etcdctl put first private")
    eventually(OUTSIDE.run, "grep -x ended watch.log")
    OUTSIDE.fails("grep private watch.log")


def shows_masked_password(host: Machine) -> None:
    request = r'printf "GET /debug/vars HTTP/1.0\r\n\r\n"'
    page = host.run(f"bash -c 'exec 3<>/dev/tcp/127.0.0.1/3379 && {request} >&3 && cat <&3'")
    require("discovery-password" in page and "swordfish" not in page, f"/debug/vars has: {page}")


@chapter
def revocations(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    doctor_is_content(db1, db2, db3)
    EARLY.is_shut_out(db1, db2, db3)
    revoke_behind_proxies(db1, db2, db3)
    copy(db2.path("/etc/etcd/pki/clients"), Holder("stolen").certificate)
    db2.run("etcd cert status | grep 'stolen.crt.*revoked' && rm /etc/etcd/pki/clients/stolen.crt")

    PREVIOUS_JOB.is_served(db1, db2)
    copy(db3.path("/root"), JOB.certificate)
    db3.run("etcd cert revoke /root/job.crt")
    JOB.has_ended(db1, db2)
    PREVIOUS_JOB.has_ended(db1, db2)
    APP.is_served(db1, db2, db3)

    watch_until_deleted(lab)
    db2.run("""systemd-run etcd --data-dir /root/scratch --discovery-password swordfish \
        --listen-peer-urls http://127.0.0.1:3380 \
        --listen-client-urls http://127.0.0.1:3379 --advertise-client-urls http://127.0.0.1:3379""")
    eventually(shows_masked_password, db2)


def retire_from_first(lab: Lab, number: int) -> None:
    """Each client certificate on the disk ends, or the command fails and names it, and revoking that ends it."""
    db1 = lab[1]
    holders = [on_disk(number, name) for name in ("admin", "backup")]
    for holder in holders:
        holder.is_served(db1)
    result = db1.attempt(f"etcd leave db{number} 2>&1")
    print(f"etcd leave db{number} exits with {result.returncode}: {result.stdout}")
    left = "\n".join(line for line in result.stdout.splitlines() if "is not revoked" in line).lower()
    for holder in holders:
        printed = OUTSIDE.run(f"openssl x509 -noout -serial -in {holder.certificate}")
        serial = printed.strip().removeprefix("serial=").lstrip("0").lower()
        if serial in left:
            require(result.returncode == 1, f"the command has not failed, although {holder.name} is left")
            db1.run(f"etcd cert revoke {serial}")
        holder.has_ended(db1, lab[5 - number])
    lab[number].crash()
    join_new_host(lab, number, db1)


@chapter
def retirements(lab: Lab) -> None:
    doctor_is_content(lab[1])
    retire_from_first(lab, 2)
    back_up_on(lab[3])
    retire_from_first(lab, 3)
    lab.is_whole_again()
    APP.is_served(*lab.three())


@chapter
def successors(lab: Lab) -> None:
    db3 = lab[3]
    for number in (1, 2):
        lab[number].crash()
    eventually(db3.says, "waiting for quorum*")
    # The manual shows the output of db2.
    recover_on(db3, "recover-store", compared=False)
    for number in (1, 2):
        join_new_host(lab, number, db3)
    for number in (1, 2):
        on_disk(number).has_ended(*lab.three())
    for number in (1, 2):
        for host in (db3, lab[3 - number]):
            host.fails(f"etcd leave db{number}", "newer member")
    lab.is_whole_again()
    for host in lab.three():
        host.run("etcd cert renew --force && etcdctl user list")
    APP.is_served(*lab.three())
    EARLY.is_shut_out(*lab.three())
    back_up_on(*lab.three())
    doctor_is_content(*lab.three())


def make_master_key(host: Machine) -> None:
    host.run(f"etcdutl encryption keygen {MASTER_KEY} && chown etcd {MASTER_KEY}")


def follows_policy(host: Machine) -> None:
    eventually(host.holds, "card", "number-of-a-card")
    back_up_on(host)
    host.run("ls /var/backups/etcd-daily/*.db.age && ! ls /var/backups/etcd-daily/*.db")
    host.fails("grep -r number-of-a-card /var/lib/etcd /var/backups/etcd-daily")
    eventually(host.ask, f"put audited-{host.name} yes")
    eventually(host.run, f"grep audited-{host.name} /var/log/etcd/audit.log")
    for setting in ("quota-backend-bytes +3000000000", "auto-compaction-retention +7h"):
        host.run(f"etcd config show | grep -E '^{setting}'")


@chapter
def policy(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    db1.run("systemctl enable --now etcd-archive")
    for host in (db1, db2, db3):
        make_master_key(host)
        host.run(f"""etcd config set encryption-key={MASTER_KEY} audit-log-output=/var/log/etcd/audit.log \
            quota-backend-bytes=3000000000 auto-compaction-retention=7h && systemctl restart etcd""")
        eventually(host.has_every_write)
        if host is not db3:
            eventually(db3.fails, "etcdctl doctor", "--encryption-key")
    for host in (db1, db2, db3):
        eventually(host.run, "ls /var/backups/etcd-daily/*.db.age && ! ls /var/backups/etcd-daily/*.db")
    eventually(db1.run, f"etcdctl archive verify --archive /var/lib/etcd-archive --encryption-key {MASTER_KEY}")
    recipient = OUTSIDE.run(f"etcdctl archive keygen {SAFE}/backup.identity").strip()
    for host in (db1, db2, db3):
        host.run(f"echo BACKUP_ENCRYPT_TO={recipient} >>/etc/etcd/backup.conf && chmod 600 /etc/etcd/backup.conf")
    back_up_on(db1, db2, db3)
    eventually(db2.ask, "put card number-of-a-card")

    db1.crash()
    (db1,) = lab.booted(1)
    rejoin = f"etcd rejoin {token_in(db3.play('token-for-db1'))}"
    db1.fails(rejoin, "--encryption-key")
    db1.finds_nothing("/var/lib/etcd -name '*.wal'")
    make_master_key(db1)
    db1.run(f"{rejoin} --encryption-key {MASTER_KEY}")
    follows_policy(db1)
    on_disk(1).has_ended(db3, db2)
    doctor_is_content(db1, db2, db3)

    save_backup_of(db2)
    db1 = start_over(lab, "backup.db", "backup.identity")
    recover = "etcd recover /root/backup.db --root-key /root/root.key --identity /root/backup.identity"
    recover += " --name db1 --address 10.0.0.5 --yes"
    db1.fails(recover, "--encryption-key")
    make_master_key(db1)
    db1.run(f"{recover} --encryption-key {MASTER_KEY}")
    follows_policy(db1)


def replace_cas(lab: Lab) -> None:
    """Every client renews, and keeps the ca.crt that it was first given."""
    db1, db2, db3 = lab.three()
    shutil.move(SAFE / "root.key", db1.path(ROOT_KEY))
    db1.run("etcd cert rotate-ca start && etcd cert issue client writer --out /root/writer --force")
    copy(CLIENT, *db1.path("/root/writer").glob("writer.*"))
    lab.load_certificate()
    for holder in (APP, JOB):
        OUTSIDE.run(holder.renewal(db1))
        copy(holder.directory, CLIENT / "ca.crt")
    for host in (db2, db3):
        eventually(host.run, "systemctl start etcd-renew")
    db1.run("etcd cert rotate-ca finish --timeout 2m")
    shutil.move(db1.path(ROOT_KEY), SAFE)


def has_former_trust(*hosts: Machine) -> None:
    APP.is_served(*hosts)
    JOB.has_ended(*hosts)
    Holder("admin", "rotated").has_ended(*hosts)
    for host in hosts:
        has_shared_name(host)


def archive_has_list(host: Machine) -> None:
    """The last lines of a list are its signature."""
    signature = host.path("/etc/etcd/pki/client.crl").read_text().split("-----END")[0].splitlines()[-2]
    attachments = host.run("etcdctl archive attachments --archive /var/lib/etcd-archive")
    require(signature in attachments, "the archive lacks the revocation")


@chapter
def total_loss(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    db3.run("systemctl enable --now etcd-archive")
    replace_cas(lab)
    copy_disk(db2, "rotated")
    JOB.is_served(db2, db3)
    db1.run("etcd cert revoke job")
    JOB.is_shut_out(db2, db3)
    save_backup_of(db2)
    require(b"PRIVATE KEY" not in (SAFE / "backup.db").read_bytes(), "the backup has a private key")
    eventually(archive_has_list, db3)
    db3.run("systemctl stop etcd-archive")
    copy(SAFE / "archive", db3.path("/var/lib/etcd-archive"))

    db1 = start_over(lab, "archive")
    db1.run("etcd recover --archive /root/archive --root-key root.key --name db1 --address 10.0.0.5 --yes")
    db1.has_every_write()
    has_former_trust(db1)

    db1 = start_over(lab, "backup.db")
    db1.run("etcd recover backup.db --root-key root.key --name db1 --address 10.0.0.5 --yes")
    db2 = join_new_host(lab, 2, db1)
    db3 = join_new_host(lab, 3, db2)
    lab.is_whole_again()
    has_former_trust(db1, db2, db3)
    OUTSIDE.run(APP.renewal(db3))
    APP.is_served(db1, db2)
    doctor_is_content(db1, db2, db3)


@chapter
def recovery_in_steps(lab: Lab) -> None:
    """With the files that were saved when the cluster was formed."""
    db1 = start_over(lab, "backup.db", "client-ca.crt", "client.crl")
    db1.run("etcd cert recover root.key --trust client-ca.crt,client.crl")
    db1.run("etcd cert init --name db1 --address 10.0.0.5")
    db1.run("etcd recover backup.db --yes")
    db2 = join_new_host(lab, 2, db1)
    db2.holds("first", "day")
    APP.is_served(db1, db2)
    EARLY.has_ended(db1, db2)
    on_disk(2).has_ended(db1, db2)


def play_stories(lab: Lab, stories: Iterable[Callable[[Lab], None]]) -> list[str]:
    """Each has a copy of the formed cluster, so a failure spoils no other. It returns those that have failed."""
    lab.ends_well(*lab.three())
    power_off(*lab.three())
    FORMED.mkdir()
    copy(FORMED, CLIENT, HOLDERS, SAFE)
    layers = {number: [FORMED / f"disk{number}", *lab[number].layers] for number in (1, 2, 3)}
    for number, (disk, *_) in layers.items():
        lab.machines.pop(number).destroy(disk)
    failed = []
    for story in stories:
        for folder in (CLIENT, HOLDERS, SAFE):
            shutil.rmtree(folder)
            copy(folder, FORMED / folder.name)
        lab.load_certificate()
        try:
            power_on(*[lab.new_host(number, *layers[number]) for number in (1, 2, 3)])
            lab.is_whole_again()
            story(lab)
        except Failure, OSError, LookupError, subprocess.CalledProcessError:
            lab.tell()
            traceback.print_exc()
            failed.append(story.__name__)
    return failed


STORIES = (revocations, retirements, successors, policy, total_loss, recovery_in_steps)


def trust_new_cluster(lab: Lab) -> None:
    form_used_cluster(lab)
    failed = play_stories(lab, STORIES)
    require(not failed, f"on the new cluster: {failed}")
