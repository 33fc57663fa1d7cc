"""The stages of the life, and what must hold in each. `run` starts this in its namespaces."""

import os
import pathlib
import re
import sys
import time

from cluster import PatroniEtcd
from database import Database, settings_with_login
from host import Host
from network import Network
from support import Failure, require, run
from writer import Writer

MANUAL = pathlib.Path(__file__).resolve().parents[2] / "docs/reference/snapshots.md"
MEMBERS = {"db1": "10.0.0.5", "db2": "10.0.0.6", "db3": "10.0.0.7"}
APPLICATION = "10.0.0.10"


def promised_seconds():
    found = re.search(r"has a primary again within (\d+) seconds", " ".join(MANUAL.read_text().split()))
    require(found, f"{MANUAL} does not say how soon PostgreSQL has a primary again")
    return int(found[1])


class Life:
    def __init__(self):
        self.max_pause = promised_seconds()
        run("mount -t tmpfs none /dev/shm")
        network = Network([APPLICATION, *MEMBERS.values()])
        network.connect(APPLICATION, os.getpid())
        self.cluster = PatroniEtcd([Host(name, address, network) for name, address in MEMBERS.items()])
        self.cluster.begin_as_go_etcd()
        self.database = Database(settings_with_login(self.cluster.hosts))
        primary, _ = self.database.settle()
        self.writer = Writer(primary)
        print("ok: Patroni runs on the Go etcd")

    def stage(self, name, action, keeps_primary=False):
        began, before = time.monotonic(), self.writer.next_row()
        action()
        self.database.settle()
        after = self.writer.next_row()
        if keeps_primary:
            require((before.node, before.connection) == (after.node, after.connection), f"{name}: the primary changed")
        pause, switched = self.writer.longest_pause(began), time.monotonic()
        self.database.switch_over()
        switchover = self.writer.longest_pause(switched)
        report = f"{name}; writes paused for {pause:.1f} s, and {switchover:.1f} s in a switchover"
        require(max(pause, switchover) <= self.max_pause, f"{report}; the manual allows {self.max_pause} s")
        self.writer.check()
        print(f"ok: {report}")

    def rotate_ca_and_back_up(self):
        self.cluster.rotate_ca()
        # A switchover follows, so this backup names the wrong primary when it is restored.
        self.cluster.back_up()

    def lose_all_and_restore(self):
        self.cluster.stop()
        self.database.wait_for_demotion()
        self.cluster.restore()

    def play(self):
        self.stage("moved in", self.cluster.move_in)
        self.stage("a member replaced", self.cluster.replace_member, keeps_primary=True)
        self.stage("the CA rotated", self.rotate_ca_and_back_up, keeps_primary=True)
        self.stage("restored", self.lose_all_and_restore)
        self.stage("moved back", self.cluster.move_back)
        print(f"passed: {len(self.writer.rows)} rows, none lost, never two primaries")


if __name__ == "__main__":
    try:
        Life().play()
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
