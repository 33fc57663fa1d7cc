"""The closed list of cases in which we refuse and etcd serves. docs/reference/differences.md has the same list."""

import contextlib
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from cluster import Member, ProcessCluster
from commands import backup_of, copy, delete, entry_of
from gateway import Unavailable
from processes import demand

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/differences.md"
HEADING = "## When a member refuses to serve\n"
# The advice "A member that has lost data must be replaced" also follows the error for a damaged store.
LOST_DATA = "(?<!A member that )has lost data|has already been bootstrapped"
WAITS = "had another store before"
UNTRUSTED = f"(?s)certificate signed by unknown authority.*{WAITS}"
LEFT_OVER = "newer files are left over .*? run `([^`]+)`"


@dataclass(frozen=True)
class Refusal:
    # The name and the command stand in the first and the last cell of the manual's row.
    name: str
    command: str
    message: str
    applies: Callable[[ProcessCluster, Member], bool]
    cure: Callable[[ProcessCluster, Member], Awaitable[None]]


def lacks_data(member: Member) -> bool:
    return member.facts.is_emptied or member.facts.is_older


def intact_voters(cluster: ProcessCluster) -> list[Member]:
    return [member for member in cluster.started_voters() if not lacks_data(member)]


def has_quorum(cluster: ProcessCluster) -> bool:
    return 2 * len(intact_voters(cluster)) > len(cluster.voters())


def silent_voters(cluster: ProcessCluster) -> list[Member]:
    return [member for member in cluster.voters() if not member.service.is_started]


def has_lost_data(cluster: ProcessCluster, member: Member) -> bool:
    return member.facts.has_served and lacks_data(member) and has_quorum(cluster)


def has_lost_the_quorum(cluster: ProcessCluster, member: Member) -> bool:
    is_stuck = bool(intact_voters(cluster)) and not has_quorum(cluster) and not silent_voters(cluster)
    return member.facts.has_served and lacks_data(member) and is_stuck


def waits_for_a_member(cluster: ProcessCluster, member: Member) -> bool:
    return member.facts.is_emptied and bool(silent_voters(cluster)) and not has_quorum(cluster)


def cannot_verify_a_member(cluster: ProcessCluster, member: Member) -> bool:
    needs_tls = any(other.peer_scheme == "https" for other in cluster.started_voters())
    return member.facts.is_emptied and needs_tls and not member.has_peer_files and not has_quorum(cluster)


def may_be_a_copy(cluster: ProcessCluster, member: Member) -> bool:
    running = [other for other in cluster.machines.values() if other is not member and other.service.is_started]
    return member.is_forced and member.facts.is_moved and len(running) >= 2


def is_overlaid(_cluster: ProcessCluster, member: Member) -> bool:
    return member.facts.is_overlaid


async def rejoin(cluster: ProcessCluster, member: Member) -> None:
    await member.stop()
    await delete(member.directory)
    await cluster.start(member, {"auto-rejoin": "true"})
    member.is_learner = False


async def force_and_rejoin(cluster: ProcessCluster, _member: Member) -> None:
    survivor = intact_voters(cluster)[0]
    for member in cluster.members:
        await member.stop()
    survivor.is_forced = True
    await cluster.start(survivor)
    for member in cluster.members:
        if member is not survivor:
            await rejoin(cluster, member)


async def start_the_others(cluster: ProcessCluster, _member: Member) -> None:
    for member in silent_voters(cluster):
        await cluster.start(member)


async def configure_peer_tls(cluster: ProcessCluster, member: Member) -> None:
    await member.stop()
    member.has_peer_files = True
    await cluster.start(member)


async def force_elsewhere(cluster: ProcessCluster, member: Member) -> None:
    await member.stop()
    member.peer_port = cluster.free_port()
    member.is_forced = True
    await cluster.start(member)


async def unpack_anew(cluster: ProcessCluster, member: Member) -> None:
    command = re.findall(LEFT_OVER, member.service.output())[-1]
    await member.stop()
    await demand("sh", "-c", command)
    await copy(backup_of(cluster, member), member.directory)
    await cluster.start(member)


REFUSALS = [
    Refusal("Lost data", "--auto-rejoin", f"{LOST_DATA}|history mismatch", has_lost_data, rejoin),
    Refusal(
        "Lost data and quorum",
        "--force-new-cluster",
        f"{LOST_DATA}|history mismatch",
        has_lost_the_quorum,
        force_and_rejoin,
    ),
    Refusal(
        "An unreachable member",
        "Start the unreachable member",
        f"{LOST_DATA}|{WAITS}",
        waits_for_a_member,
        start_the_others,
    ),
    Refusal("An untrusted member", "--peer-trusted-ca-file", UNTRUSTED, cannot_verify_a_member, configure_peer_tls),
    Refusal(
        "Copy or original", "--initial-advertise-peer-urls", "or a copy of that member", may_be_a_copy, force_elsewhere
    ),
    Refusal("Leftover files", "the command shown in the error message", LEFT_OVER, is_overlaid, unpack_anew),
]


async def note_publication(cluster: ProcessCluster, member: Member) -> None:
    """A member may have served before any check saw it. The others then list its client URLs."""
    if member.facts.is_emptied and not member.facts.has_served:
        for witness in intact_voters(cluster):
            with contextlib.suppress(Unavailable):
                if witness.facts.has_served and (await entry_of(member, witness)).get("clientURLs"):
                    member.facts.has_served = True


async def cure_one(cluster: ProcessCluster, members: list[Member], cured: set[str]) -> bool:
    """Runs the command of a case whose message and facts both match. Each has one try on a member."""
    for member in members:
        output = member.service.output()
        for refusal in REFUSALS:
            attempt = f"{refusal.name} on {member.name}"
            if attempt in cured or not re.search(refusal.message, output):
                continue
            await note_publication(cluster, member)
            if refusal.applies(cluster, member):
                cured.add(attempt)
                cluster.refusals.append(refusal.name)
                await refusal.cure(cluster, member)
                return True
    return False


def difference_from_manual() -> str | None:
    section = PAGE.read_text().partition(HEADING)[2].partition("\n## ")[0]
    rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("|")][2:]
    if len(rows) != len(REFUSALS):
        return f"{PAGE.name} lists {len(rows)} cases, and the test {len(REFUSALS)}"
    for row, refusal in zip(rows, REFUSALS, strict=True):
        if not row[0].startswith(f"**{refusal.name}.**") or refusal.command not in row[-1]:
            return f"{PAGE.name} does not list the case '{refusal.name}' with '{refusal.command}'"
    return None
