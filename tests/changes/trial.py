"""Makes one change or several on new machines, follows the cures, and checks the outcome."""

from change import CLUSTER, NEW, Change
from checks import FIRST_KEY, stays_well
from denials import restart_helpers, restart_member
from hosts import eventually
from machine import BACKUP, ISSUER, MEMBER, RENEW, Machine
from room import Room


def machines_for(room: Room, changes: list[Change], start: str) -> tuple[Machine, Machine]:
    """The machine that is changed, and the one that writes."""
    if start == CLUSTER:
        writer, host, _ = room.cluster()
        return host, writer
    if start != NEW:
        host = room.member()
    elif early := [change for change in changes if change.precedes_package]:
        (host,) = room.boot([])
        for change in early:
            change.steps(host)
        room.install(host)
    else:
        (host,) = room.installed()
    return host, host


def try_changes(room: Room, changes: list[Change], start: str) -> None:
    host, writer = machines_for(room, changes, start)
    if start == NEW:
        host.enable(MEMBER)
    for change in changes:
        if not change.precedes_package:
            change.steps(host)
    denials = [change.denied for change in changes if change.denied]
    restart_member(host, denials, room.transcript)
    if start == NEW:
        eventually(host.run, f"etcdctl put {FIRST_KEY} {FIRST_KEY}")
    others = sorted(host.services - {MEMBER})
    if denials:
        restart_helpers(
            host, [*([ISSUER] if host.has_issuer else []), BACKUP, RENEW, *others], denials, room.transcript
        )
    elif others:
        host.run(f"systemctl restart {' '.join(others)}")
    stays_well(host, writer, {name for denial in denials for name in denial.gives_up})
