"""What an operator types: etcdctl with its default timeouts, and commands on directories."""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from client import Json
from cluster import Member, ProcessCluster, as_flags
from gateway import Unavailable
from processes import Failure, demand, execute

# With these errors etcd tells a script to try again.
TEMPORARY = re.compile("unhealthy cluster|not enough started members|in sync with leader")
RETRY_PAUSE = 1.5


async def eventually[T](
    cluster: ProcessCluster, what: str, attempt: Callable[[], Awaitable[T]], pause: float = 0.3
) -> T:
    deadline = time.monotonic() + cluster.deadline
    while True:
        try:
            return await attempt()
        except Unavailable as error:
            if time.monotonic() > deadline:
                raise Failure(f"waited in vain for {what}: {error}") from error
        await asyncio.sleep(pause)


async def etcdctl(cluster: ProcessCluster, endpoint: Member, *arguments: str) -> str:
    """Runs a command once its endpoint serves, so that no election counts against the command's timeout."""
    settings = {"endpoints": endpoint.gateway.url}
    if cluster.tls:
        settings["cacert"] = str(cluster.side.certificates.certificate("first-ca"))
        settings["cert"] = str(cluster.side.certificates.certificate("first"))
        settings["key"] = str(cluster.side.certificates.key("first"))
    name = " ".join(["etcdctl", *arguments[:2]])

    async def attempt() -> str:
        await endpoint.gateway.call("kv/range", key="AA==")
        output = await execute(cluster.side.programs / "etcdctl", *as_flags(settings), *arguments)
        if output.succeeded:
            return output.text
        last_line = output.text.rpartition("\n")[2]
        if TEMPORARY.search(last_line):
            raise Unavailable(last_line)
        raise Failure(f"{name} failed: {last_line}")

    return await eventually(cluster, f"{name} at {endpoint.name}", attempt, RETRY_PAUSE)


def endpoint_beside(cluster: ProcessCluster, member: Member) -> Member:
    """Another voter that runs, or else the member itself."""
    return next((other for other in cluster.started_voters() if other is not member), member)


async def entry_of(member: Member, endpoint: Member) -> Json:
    entries: list[Json] = (await endpoint.gateway.call("cluster/member/list"))["members"]
    for entry in entries:
        if member.listed_url in entry["peerURLs"]:
            return entry
    raise Unavailable(f"{endpoint.name} does not list {member.name}")


async def id_of(cluster: ProcessCluster, member: Member, endpoint: Member) -> str:
    entry = await eventually(cluster, f"the member list of {endpoint.name}", lambda: entry_of(member, endpoint))
    return f"{int(entry['ID']):x}"


async def find_leader(cluster: ProcessCluster) -> Member:
    for member in cluster.started_voters():
        status = await member.gateway.call("maintenance/status")
        if status.get("leader") == status["header"]["member_id"]:
            return member
    raise Unavailable("there is no leader")


def backup_of(cluster: ProcessCluster, member: Member) -> Path:
    return cluster.folder / "data" / f"{member.name}.backup"


async def delete(directory: Path) -> None:
    await demand("rm", "-rf", directory)


async def copy(source: Path, destination: Path) -> None:
    await demand("cp", "--archive", "--sparse=always", "--no-target-directory", source, destination)
