"""The steps of a scenario. `run --help` prints their descriptions."""

import asyncio
import contextlib
import re
import signal
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from certificates import HOSTS
from check import await_service
from client import encode
from cluster import Facts, Member, ProcessCluster, as_flags
from commands import backup_of, copy, delete, endpoint_beside, etcdctl, eventually, find_leader, id_of
from gateway import Unavailable
from processes import Failure, demand
from refusals import WAITS
from scenario import Step
from writer import ALL_KEYS, intact_keys

Action = Callable[..., Awaitable[None]]


@dataclass(frozen=True)
class Verb:
    action: Action
    options: str
    is_for_each: bool
    needs_stop: bool


VERBS: dict[str, Verb] = {}


def verb(options: str = "", *, is_for_each: bool = True, needs_stop: bool = False) -> Callable[[Action], Action]:
    """Registers a step. It gets each member or the list of all, and its option if that pattern is not empty."""

    def register(action: Action) -> Action:
        VERBS[action.__name__.replace("_", "-")] = Verb(action, options, is_for_each, needs_stop)
        return action

    return register


def validate(step: Step) -> None:
    known = VERBS.get(step.verb)
    if not known or not re.fullmatch(known.options, step.option) or (known.is_for_each and not step.members):
        raise ValueError(f"`{step}` is not a step")


async def perform(cluster: ProcessCluster, step: Step) -> None:
    known = VERBS[step.verb]
    members = [cluster.machine(name) for name in step.members]
    if known.needs_stop and any(member.service.is_started for member in members):
        raise Failure("the step needs a stopped member")
    option = [step.option] if known.options else []
    if not known.is_for_each:
        await known.action(cluster, members, *option)
        return
    actions = [known.action(cluster, member, *option) for member in members]
    for result in await asyncio.gather(*actions, return_exceptions=True):
        if result:
            raise result


@verb(is_for_each=False)
async def check(cluster: ProcessCluster, members: list[Member]) -> None:
    """Waits until these members, or all that are started, serve every acknowledged write and agree."""
    await await_service(cluster, members)


@verb(r"\d+(\.\d+)?", is_for_each=False)
async def pause(_cluster: ProcessCluster, _members: list[Member], seconds: str) -> None:
    """Lets that many seconds pass."""
    await asyncio.sleep(float(seconds))


@verb("|new|existing")
async def start(cluster: ProcessCluster, member: Member, state: str) -> None:
    """Starts it under the supervisor; `new` or `existing` changes its initial cluster state."""
    member.state = state or member.state
    await cluster.start(member)


@verb()
async def watch(cluster: ProcessCluster, member: Member) -> None:
    """Waits until its start fails, waits for other members, or serves its peers."""

    async def attempt() -> None:
        if not member.service.failures and not re.search(f"serving peer traffic|{WAITS}", member.service.output()):
            raise Unavailable("it is still starting")

    await eventually(cluster, f"the start of {member.name}", attempt)


@verb()
async def stop(_cluster: ProcessCluster, member: Member) -> None:
    """Stops it with SIGTERM."""
    await member.stop()


@verb()
async def kill(_cluster: ProcessCluster, member: Member) -> None:
    """Stops it with SIGKILL."""
    await member.stop(signal.SIGKILL)


@verb(needs_stop=True)
async def interrupt(cluster: ProcessCluster, member: Member) -> None:
    """Starts a joining member, and kills it as soon as it has heard from a leader."""

    async def attempt() -> None:
        if not re.search("elected leader|became follower at term [1-9]", member.service.output()):
            raise Unavailable("it has heard from no leader")

    await cluster.start(member)
    await eventually(cluster, f"the join of {member.name}", attempt, pause=0.005)
    await member.stop(signal.SIGKILL)


@verb()
async def fill(cluster: ProcessCluster, member: Member) -> None:
    """Writes 4 MB through it, which makes a join take longer."""
    value = encode("x" * 500_000)
    for _ in range(8):
        await eventually(cluster, "a put", lambda: member.gateway.call("kv/put", key=encode("ballast"), value=value))


@verb()
async def lead(cluster: ProcessCluster, member: Member) -> None:
    """Makes it the leader."""
    target = str(int(await id_of(cluster, member, member), 16))

    async def attempt() -> None:
        leader = await find_leader(cluster)
        if leader is not member:
            await leader.gateway.call("maintenance/transfer-leadership", targetID=target)

    await eventually(cluster, f"the leadership of {member.name}", attempt)


@verb(is_for_each=False)
async def stop_leader(cluster: ProcessCluster, _members: list[Member]) -> None:
    """Stops the leader, which must hand over to another member."""
    leader = await eventually(cluster, "a leader", lambda: find_leader(cluster))
    before = len(leader.service.output())
    await leader.stop()
    if "leadership transfer finished" not in leader.service.output()[before:]:
        raise Failure(f"the leader did not hand over: {leader.name}")


@verb(needs_stop=True)
async def block(_cluster: ProcessCluster, member: Member) -> None:
    """Responds with 503 at its peer URL until it is started, as a plaintext proxy does."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read(65536)
            writer.write(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")

    member.proxy = await asyncio.start_server(respond, member.host, member.peer_port)


@verb("|learner", needs_stop=True)
async def add(cluster: ProcessCluster, member: Member, role: str) -> None:
    """Runs `etcdctl member add`, also for a `learner`."""
    flags = [f"--peer-urls={member.peer_url}", *(["--learner"] if role else [])]
    printed = await etcdctl(cluster, endpoint_beside(cluster, member), "member", "add", member.name, *flags)
    if f"{member.name}={member.peer_url}" not in printed:
        raise Failure(f"etcdctl member add printed no settings: {printed}")
    member.state = "existing"
    member.is_learner = bool(role)
    member.listed_url = member.peer_url
    member.facts = Facts()
    cluster.members.append(member)


@verb()
async def promote(cluster: ProcessCluster, member: Member) -> None:
    """Runs `etcdctl member promote`."""
    if not member.is_learner:
        return  # The way out of a refusal has promoted it.
    endpoint = endpoint_beside(cluster, member)
    await etcdctl(cluster, endpoint, "member", "promote", await id_of(cluster, member, endpoint))
    member.is_learner = False


@verb()
async def remove(cluster: ProcessCluster, member: Member) -> None:
    """Runs `etcdctl member remove`."""
    endpoint = endpoint_beside(cluster, member)
    await etcdctl(cluster, endpoint, "member", "remove", await id_of(cluster, member, endpoint))
    cluster.members = [other for other in cluster.members if other is not member]


@verb(needs_stop=True)
async def replace(cluster: ProcessCluster, member: Member) -> None:
    """Empties it, runs `etcdctl member replace` with its URL, starts it, and waits until it votes under a new ID."""
    await wipe(cluster, member)
    endpoint = endpoint_beside(cluster, member)
    old_id = await id_of(cluster, member, endpoint)
    if cluster.side.is_reference:
        await remove(cluster, member)
        await add(cluster, member, "")
    else:
        await etcdctl(cluster, endpoint, "member", "replace", old_id, f"--peer-urls={member.peer_url}")
    member.facts = Facts()
    await cluster.start(member)

    async def attempt() -> None:
        listed = (await member.gateway.call("cluster/member/list"))["members"]
        if any(entry.get("isLearner") or int(entry["ID"]) == int(old_id, 16) for entry in listed):
            raise Unavailable(f"{member.name} lists {listed}")

    await eventually(cluster, f"the replacement of {member.name}", attempt)


@verb("|there")
async def update(cluster: ProcessCluster, member: Member, where: str) -> None:
    """Runs `etcdctl member update` with the peer URL of its settings, at another member or `there`."""
    endpoint = member if where else endpoint_beside(cluster, member)
    member_id = await id_of(cluster, member, endpoint)
    await etcdctl(cluster, endpoint, "member", "update", member_id, f"--peer-urls={member.peer_url}")
    member.listed_url = member.peer_url


@verb()
async def change_address(_cluster: ProcessCluster, member: Member) -> None:
    """Gives its settings another IP address."""
    member.host = HOSTS[(HOSTS.index(member.host) + 1) % len(HOSTS)]


@verb()
async def change_port(cluster: ProcessCluster, member: Member) -> None:
    """Gives its settings other ports for peers and clients."""
    member.peer_port = cluster.free_port()
    member.client_port = cluster.free_port()


@verb()
async def change_scheme(_cluster: ProcessCluster, member: Member) -> None:
    """Changes the peer URL of its settings from http to https, or back."""
    member.peer_scheme = "https" if member.peer_scheme == "http" else "http"
    member.has_peer_files = True


@verb("first|renewed|second|wrong-san")
async def certify(_cluster: ProcessCluster, member: Member, certificate: str) -> None:
    """Sets its peer certificate: `first`, `renewed` or `wrong-san` of the first CA, or `second`."""
    member.certificate = certificate
    member.has_peer_files = True


@verb("first-ca|second-ca|both-cas")
async def trust(_cluster: ProcessCluster, member: Member, trusted: str) -> None:
    """Sets the CAs of its peers: `first-ca`, `second-ca` or `both-cas`."""
    member.trusted = trusted


@verb(needs_stop=True)
async def wipe(_cluster: ProcessCluster, member: Member) -> None:
    """Deletes its data directory."""
    await delete(member.directory)
    member.keys = frozenset()
    member.facts.is_emptied = True


@verb()
async def go_on_from(cluster: ProcessCluster, member: Member) -> None:
    """Gives the cluster up on purpose, with all writes that this member's directory is not known to hold."""
    cluster.given_up = frozenset(cluster.writer.acknowledged) - member.keys
    cluster.writer.acknowledged = list(member.keys)
    for other in cluster.members:
        other.facts.has_served = False
        other.facts.is_older = False
        if other.facts.is_emptied:
            other.listed_url = other.peer_url


@verb(needs_stop=True)
async def force(cluster: ProcessCluster, member: Member) -> None:
    """Goes on from it, and starts it with --force-new-cluster until it is next stopped."""
    if cluster.members != [member]:
        await go_on_from(cluster, member)
    cluster.members = [member]
    member.is_forced = True
    await cluster.start(member)


@verb()
async def save(cluster: ProcessCluster, member: Member) -> None:
    """Runs `etcdctl snapshot save` at it."""
    cluster.snapshot_keys = member.keys
    await etcdctl(cluster, member, "snapshot", "save", str(cluster.folder / "data" / "snapshot"))


@verb(needs_stop=True)
async def restore(cluster: ProcessCluster, member: Member) -> None:
    """Replaces its directory with `etcdutl snapshot restore`."""
    await delete(member.directory)
    flags = as_flags(cluster.identity(member))
    await demand(cluster.side.programs / "etcdutl", "snapshot", "restore", cluster.folder / "data" / "snapshot", *flags)
    member.keys = cluster.snapshot_keys
    member.listed_url = member.peer_url
    member.facts.is_older = True


@verb(needs_stop=True)
async def back_up(cluster: ProcessCluster, member: Member) -> None:
    """Copies its directory, as a cold backup."""
    await delete(backup_of(cluster, member))
    await copy(member.directory, backup_of(cluster, member))
    member.backup_keys = member.keys


@verb("|over", needs_stop=True)
async def put_back(cluster: ProcessCluster, member: Member, over: str) -> None:
    """Replaces its directory with the cold backup, or unpacks that `over` it."""
    if not over:
        await delete(member.directory)
    await copy(backup_of(cluster, member), member.directory)
    member.keys = member.backup_keys
    member.facts.is_older = True
    member.facts.is_overlaid = bool(over)


@verb(needs_stop=True)
async def move(_cluster: ProcessCluster, member: Member) -> None:
    """Moves its directory as if to another disk."""
    former = member.directory
    member.directory = former.with_name(f"{former.name}-moved")
    await copy(former, member.directory)
    await delete(former)
    member.facts.is_moved = True


@verb("|advertised")
async def drill(cluster: ProcessCluster, member: Member, advertised: str) -> None:
    """Forces its cold backup on other ports, which may be `advertised`, and deletes all keys there."""
    double = cluster.machine("drill")
    await delete(double.directory)
    await copy(backup_of(cluster, member), double.directory)
    double.is_forced = True
    double.certificate = member.certificate
    double.trusted = member.trusted
    double.has_peer_files = member.has_peer_files
    peer_url = double.peer_url if advertised else member.peer_url
    await cluster.start(double, {"name": member.name, "initial-advertise-peer-urls": peer_url})
    found = await eventually(cluster, "the copy", lambda: double.gateway.call("kv/range", **ALL_KEYS))
    if not member.backup_keys <= intact_keys(found):
        raise Failure("acknowledged writes are lost: the copy lacks some")
    await eventually(cluster, "the copy", lambda: double.gateway.call("kv/deleterange", **ALL_KEYS))
    await double.stop()


# The following steps demand nothing of real etcd.


@verb(".+")
async def logs(cluster: ProcessCluster, member: Member, text: str) -> None:
    """Waits until ours has logged that text, in which <url:m1> and <id:m1> stand for a peer URL and an ID."""
    if cluster.side.is_reference:
        return
    for kind, name in re.findall(r"<(url|id):(\w+)>", text):
        named = cluster.machine(name)
        value = named.peer_url if kind == "url" else await id_of(cluster, named, endpoint_beside(cluster, named))
        text = text.replace(f"<{kind}:{name}>", value)

    async def attempt() -> None:
        if text not in member.service.output():
            raise Unavailable(text)

    await eventually(cluster, f"a line in the log of {member.name}", attempt)


@verb()
async def exits(cluster: ProcessCluster, member: Member) -> None:
    """Waits until ours exits with 1, and leaves it stopped. Real etcd may serve, so it is killed and emptied."""

    async def attempt() -> None:
        if not member.service.exit_code:
            raise Unavailable("it runs")

    if cluster.side.is_reference:
        await kill(cluster, member)
        await wipe(cluster, member)
        return
    await eventually(cluster, f"the exit of {member.name}", attempt, pause=0.1)
    await kill(cluster, member)
    if member.service.exit_code != 1:
        raise Failure(f"a member has the wrong exit code: {member.service.exit_code} of {member.name}")


@verb()
async def has_forgotten(cluster: ProcessCluster, member: Member) -> None:
    """Demands that ours has none of the writes that were last given up."""
    if not cluster.side.is_reference:
        found = await eventually(cluster, "a read", lambda: member.gateway.call("kv/range", **ALL_KEYS))
        if kept := cluster.given_up & intact_keys(found):
            raise Failure(f"writes that were given up are back: {member.name} has {len(kept)}")


@verb(r"\d+", is_for_each=False)
async def took_under(cluster: ProcessCluster, _members: list[Member], seconds: str) -> None:
    """Demands that ours has finished the previous step in less than that many seconds."""
    if not cluster.side.is_reference and cluster.last_step_seconds >= int(seconds):
        raise Failure(f"a step is too slow: {cluster.last_step_seconds:.1f} s")
