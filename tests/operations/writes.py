"""The writes of a scenario, and the comparison of what members hold with what was acknowledged."""

import asyncio
import contextlib
import itertools

from client import Json, encode
from cluster import Member, ProcessCluster
from gateway import Unavailable
from processes import Failure
from writer import ALL_KEYS, intact_keys

PAUSE = 0.8


async def put(cluster: ProcessCluster, member: Member) -> None:
    with cluster.writer.new_key() as key:
        await member.gateway.call("kv/put", key=encode(key), value=encode(key))


async def keep_writing(cluster: ProcessCluster) -> None:
    """Writes to each voter in turn. One that hangs does not hold up the writes to the others."""

    async def attempt(member: Member) -> None:
        with contextlib.suppress(Unavailable):
            if member in cluster.members:
                await put(cluster, member)

    async with asyncio.TaskGroup() as group:
        for turn in itertools.count():
            if voters := cluster.started_voters():
                group.create_task(attempt(voters[turn % len(voters)]))
            await asyncio.sleep(PAUSE)


async def compare(cluster: ProcessCluster, members: list[Member]) -> None:
    """Demands that these members have every acknowledged write, and equal records up to a common revision."""
    wanted = frozenset(cluster.writer.acknowledged)
    responses = {}
    for member in members:
        responses[member] = await member.gateway.call("kv/range", serializable=member.is_learner, **ALL_KEYS)
        if missing := wanted - intact_keys(responses[member]):
            if member.is_learner:
                raise Unavailable(f"the learner {member.name} lags")
            raise Failure(f"acknowledged writes are lost: {member.name} lacks {len(missing)} of {len(wanted)}")
    revision = min(int(response["header"]["revision"]) for response in responses.values())

    def records(member: Member) -> list[Json]:
        return [record for record in responses[member].get("kvs", []) if int(record["mod_revision"]) <= revision]

    for member in members:
        if records(member) != records(members[0]):
            raise Failure(f"members differ: {members[0].name} and {member.name}, up to revision {revision}")
        member.keys = wanted
