"""The procedures of docs/operate/members.md and the manual's short checks, on the running hosts db1, db2 and db3."""

from hosts import Failure, eventually, power_off, power_on
from lab import Lab, Machine, chapter, is_as_before, state_of
from life import has_retired
from setups import token_in


@chapter
def inspect_members(host: Machine) -> None:
    host.play("binary-version")
    host.play("show-settings")
    # These blocks change nothing, so one that times out on a busy machine is repeated.
    eventually(host.play, "cluster-health")
    eventually(host.play, "member-health")
    eventually(host.play, "list-members")


@chapter
def add_fourth_member(lab: Lab) -> None:
    (db4,) = lab.booted(4)
    db4.play("join-by-token", token_in(lab[2].play("token-for-db4")))
    eventually(db4.has_voters, 4)
    eventually(db4.holds, "first", "day")
    eventually(db4.run, "systemctl is-active etcd-issuer")


@chapter
def retire_third_machine(lab: Lab) -> None:
    db3 = lab[3]
    before = state_of(db3)
    eventually(db3.play, "preview-leave")
    is_as_before(before)
    eventually(db3.has_voters, 4)
    db3.play("leave")
    eventually(lab[2].has_voters, 3)
    has_retired(db3)
    eventually(lab[4].ask, "put retired db3")


def listed_member(host: Machine, text: str) -> str:
    members = host.ask("member list").splitlines()
    for line in members:
        if text in line:
            return line
    raise Failure(f"{host.name} lists no {text}: {members}")


@chapter
def move_fourth_member(lab: Lab) -> None:
    db2, db4 = lab[2], lab[4]
    entry = eventually(listed_member, db2, f"db4, https://{db4.address}:2380")
    power_off(db4)
    db4.set_address("10.0.0.9")
    power_on(db4)
    eventually(db2.ask, "put moved db4")
    eventually(db4.has_logged, "etcd rejoin")
    db4.play("move-member")
    # It keeps its ID and its data.
    eventually(listed_member, db2, entry.replace("10.0.0.8", db4.address))
    eventually(db4.has_voters, 3)
    db4.finds_nothing("/var/lib/etcd -name set-aside")
    eventually(db4.holds, "first", "day")
    eventually(db4.holds, "moved", "db4")


def change_members(lab: Lab) -> None:
    inspect_members(lab[2])
    add_fourth_member(lab)
    retire_third_machine(lab)
    move_fourth_member(lab)
