"""On the newest Ansible, the role takes over a cluster of real programs of the last release, and upgrades it."""

import os
import shutil

from hosts import LAYERS, WORK, eventually
from lab import BUILT, Lab, Machine, chapter, is_as_before, state_of
from role import (
    ALL,
    INVENTORY,
    VERSION,
    changes,
    changes_in_turn,
    enrol_by_role,
    fails_with,
    serve_repositories,
    stop_and_correct_by_role,
    write_inventory,
)


def install_earlier(host: Machine) -> None:
    shutil.copy(next(BUILT.glob("earlier/*.deb")), host.path("/etcd.deb"))
    host.run("dpkg --install /etcd.deb && rm /etcd.deb")


@chapter
def form_by_hand(lab: Lab) -> None:
    db1, *others = lab.booted(1, 2, 3)
    db1.run(f"etcd cert init --name db1 --address {db1.address} --now")
    for host in others:
        token = db1.token(f"--role member --name {host.name} --can-issue")
        host.run(f"etcd cert join {token} --now")
    lab.make_client(db1)
    eventually(db1.has_voters, 3)


@chapter
def refuse_older_release(lab: Lab) -> None:
    """One host's program reports an older number, and no host gets even the repository."""
    released = "/usr/bin/released-etcd"
    lab[2].run(f"mv /usr/bin/etcd {released}")
    lab[2].run(f"LC_ALL=C sed 's/1[.]0[.]2/1.0.1/g' {released} >/usr/bin/etcd && chmod 755 /usr/bin/etcd")
    fails_with(lab, "to 1.0.2 first")
    lab[2].run(f"mv {released} /usr/bin/etcd")
    for host in lab.three():
        host.finds_nothing("/etc/apt -name 'etcd*'")


@chapter
def upgrade_real_programs(lab: Lab) -> None:
    before = state_of(*lab.three())
    # This only adds the repository.
    changes(lab, ALL)
    is_as_before(before)
    for host in lab.three():
        host.run(f"etcd --version | grep -F {os.environ['EARLIER_VERSION']} && echo '#edited' >>/etc/etcd/etcd.conf")
    changes_in_turn(lab, "-e", "{etcd_version: latest, etcd_settings: {quota-backend-bytes: 3000000000}}")
    for host in lab.three():
        host.run(f"etcd --version | grep -F {VERSION} && grep edited /etc/etcd/etcd.conf")
    lab.is_whole(*lab.three())
    changes(lab, "")


def upgrade_release_by_role(lab: Lab) -> None:
    lab.layers, lab.install = [LAYERS / "guest", LAYERS / "python-apt"], install_earlier
    serve_repositories()
    write_inventory(WORK / "no-tokens", ALL)
    # This Ansible cannot manage Python 2.7.
    INVENTORY.write_text(INVENTORY.read_text().replace(" ansible_python_interpreter=/opt/python", ""))
    form_by_hand(lab)
    lab.write_to(*lab.three())
    refuse_older_release(lab)
    upgrade_real_programs(lab)
    stop_and_correct_by_role(lab)
    lab.ends_well(*lab.three())
    lab.install = lambda _: None
    lab.booted(4)
    enrol_by_role(lab)
