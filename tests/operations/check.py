"""Waits until members serve, and takes the listed way out of each allowed refusal."""

import asyncio
import time

import refusals
import writes
from cluster import Facts, Member, ProcessCluster
from gateway import Unavailable
from processes import Failure

PAUSE = 0.4


async def probe(cluster: ProcessCluster, member: Member) -> None:
    try:
        await writes.put(cluster, member)
        listed = (await member.gateway.call("cluster/member/list"))["members"]
    except Unavailable as error:
        raise Unavailable(f"{member.name}: {error}") from error
    if len(listed) != len(cluster.members):
        raise Unavailable(f"{member.name} lists {len(listed)} members instead of {len(cluster.members)}")


def keeps_failing(cluster: ProcessCluster, members: list[Member]) -> bool:
    """Whether the reference is beyond hope. Our programs always get the whole deadline."""
    limit = 10 + 2 * cluster.settings.election_seconds
    return cluster.side.is_reference and any(member.service.failures > limit for member in members)


async def await_service(cluster: ProcessCluster, named: list[Member]) -> None:
    deadline = time.monotonic() + cluster.deadline
    served: set[Member] = set()
    cured: set[str] = set()
    while True:
        members = named or [member for member in cluster.members if member.service.is_started]
        if not members:
            raise Failure("no member is started")
        try:
            for member in members:
                if not member.is_learner and member not in served:
                    await probe(cluster, member)
                    served.add(member)
            await writes.compare(cluster, members)
            break
        except Unavailable as error:
            waiting = [member for member in members if member not in served]
            if not cluster.side.is_reference and await refusals.cure_one(cluster, waiting, cured):
                deadline = time.monotonic() + cluster.deadline
                served.clear()
            elif time.monotonic() > deadline or keeps_failing(cluster, members):
                raise Failure(f"a member does not serve: {error}") from error
        await asyncio.sleep(PAUSE)
    for member in members:
        member.facts = Facts(has_served=True)
        member.service.failures = 0
