"""Patroni, PostgreSQL and a writer for a story of tests/packages, which operates the etcd cluster under them.

The story starts this in the folder for its files, with PATRONI_DIR and POSTGRES_DIR set. Each line of input is a JSON
list with a method of Bystander and its arguments, and is answered by "ok". A failure is printed, and ends the process.
"""

import json
import os
import sys

import yaml
from database import PORTS, Database, states
from support import WORK, Failure, require, run
from writer import Writer

# The paths that the manual uses.
SETTINGS_FILE = "/etc/patroni/patroni.yml"
PKI_DIR = "/etc/patroni/etcd"


def lives():
    """What a restart of PostgreSQL or a promotion would change."""
    fields = ("role", "timeline", "postmaster_start_time")
    return {name: [state.get(field) for field in fields] for name, state in states().items()}


class Bystander:
    def start(self, addresses):
        run("mount -t tmpfs none /dev/shm")
        self.database = Database({"hosts": [f"{address}:2379" for address in addresses]})
        primary, _ = self.database.settle()
        self.writer = Writer(primary)
        self.first_row, self.lives = self.writer.next_row(), lives()

    def check(self):
        """Both nodes reach etcd, and PostgreSQL has noticed nothing since the start."""
        self.database.settle()
        now, first, last = lives(), self.first_row, self.writer.next_row()
        require(now == self.lives, f"role, timeline and start of PostgreSQL were {self.lives}, and are {now}")
        require((last.node, last.connection) == (first.node, first.connection), "the writer has lost its connection")
        self.writer.check()

    def patronictl(self, line):
        """Runs a line of the manual with the settings of the first node."""
        line = line.replace(SETTINGS_FILE, f"{WORK}/{next(iter(PORTS))}.yml")
        printed = run(f"{os.environ['PATRONI_DIR']}/{line}")
        require("Success" in printed, f"{line} prints: {printed}")

    def restart(self, name, settings, pki_dir):
        """`settings` is the manual's part of patroni.yml, and `pki_dir` has the files that it names."""
        self.database.restart(name, yaml.safe_load(settings.replace(PKI_DIR, pki_dir))["etcd3"])


if __name__ == "__main__":
    bystander = Bystander()
    try:
        for request in sys.stdin:
            method, *arguments = json.loads(request)
            getattr(bystander, method)(*arguments)
            print("ok")
    except Failure as failure:
        sys.exit(str(failure))
