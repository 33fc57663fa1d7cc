"""What can be wrong with a machine. Each condition holds while its context is entered."""

import asyncio
import contextlib
import math
import os
import signal
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from subprocess import PIPE

from machine import Machine
from network import DEAD_IPV4, DEAD_IPV6

STARVED_RUN = 0.03
STOP_INTERVAL = 0.1
Holding = AsyncIterator[None]


@dataclass(frozen=True)
class Condition:
    hold: Callable[[Machine, float], contextlib.AbstractAsyncContextManager[None]]
    help: str
    # Seeds choose among these amounts, and take the condition this many times per round.
    amounts: tuple[float, ...]
    weight: int


CONDITIONS: dict[str, Condition] = {}


def condition(*amounts: float, weight: int = 1) -> Callable[[Callable[[Machine, float], Holding]], None]:
    def register(hold: Callable[[Machine, float], Holding]) -> None:
        name = hold.__name__.replace("_", "-")
        CONDITIONS[name] = Condition(contextlib.asynccontextmanager(hold), hold.__doc__ or "", amounts, weight)

    return register


@condition(0.1, 0.3, 0.7, 1.2, 2, 3, 7, weight=6)
async def syncs(machine: Machine, seconds: float) -> Holding:
    """Each sync takes this many seconds longer."""
    machine.syncs.set_delay(lambda: seconds)
    yield
    machine.syncs.set_delay(lambda: 0)


@condition(1.5, 3, 6, weight=2)
async def stalls(machine: Machine, seconds: float) -> Holding:
    """The disk stalls for this many seconds, then works for two, and so on."""
    loop = asyncio.get_running_loop()
    began = loop.time()
    machine.syncs.set_delay(lambda: max(0, seconds - (loop.time() - began) % (seconds + 2)))
    yield
    machine.syncs.set_delay(lambda: 0)


@condition(weight=2)
async def hung(machine: Machine, _: float) -> Holding:
    """No sync returns."""
    machine.syncs.set_delay(lambda: math.inf)
    yield
    machine.syncs.set_delay(lambda: 0)


@condition(weight=2)
async def frozen(machine: Machine, _: float) -> Holding:
    """The file system is frozen, as during the backup of a virtual machine."""
    # No signal ends a process that waits for a frozen file system. So the shell thaws it even if this process dies.
    script = 'fsfreeze --freeze "$0" && echo && read -r _; fsfreeze --unfreeze "$0"'
    shell = await asyncio.create_subprocess_exec(
        "sh", "-c", script, machine.volume, stdin=PIPE, stdout=PIPE, start_new_session=True
    )
    assert shell.stdin and shell.stdout
    try:
        if not await shell.stdout.readline():
            raise RuntimeError("fsfreeze has failed")
        yield
    finally:
        shell.stdin.close()
        await shell.wait()


@condition(0, 0, 20, 60, weight=2)
async def free(machine: Machine, mebibytes: float) -> Holding:
    """Another program fills the volume, until this many MiB are free."""
    filler = machine.volume / "filler"
    with filler.open("wb") as file:
        for step in (32 << 20, 1 << 20, 4096):
            with contextlib.suppress(OSError):
                while (disk := os.statvfs(filler)).f_bavail * disk.f_frsize - step >= mebibytes * (1 << 20):
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)
    yield
    filler.unlink()


@contextlib.asynccontextmanager
async def signalled(machine: Machine, stopped_seconds: float) -> Holding:
    async def alternate() -> None:
        while True:
            # A member that starts meanwhile is stopped too.
            for _ in range(round(stopped_seconds / STOP_INTERVAL)):
                machine.signal(signal.SIGSTOP)
                await asyncio.sleep(STOP_INTERVAL)
            machine.signal(signal.SIGCONT)
            await asyncio.sleep(STARVED_RUN)

    task = asyncio.create_task(alternate())
    yield
    task.cancel()
    machine.signal(signal.SIGCONT)


@condition(0.2, 0.5, 0.9, 1.5, weight=3)
async def starved(machine: Machine, seconds: float) -> Holding:
    """The process runs for 30 ms at a time, and then waits this many seconds."""
    async with signalled(machine, seconds):
        yield


@condition()
async def stopped(machine: Machine, _: float) -> Holding:
    """The process does not run, as in a paused virtual machine."""
    async with signalled(machine, 3600):
        yield


@condition(1, 1, 2, weight=2)
async def silent_dns(machine: Machine, servers: float) -> Holding:
    """This many of the two name servers do not respond, beginning with the first."""
    machine.port.silent_name_servers = int(servers)
    yield
    machine.port.silent_name_servers = 0


@condition(0.5, 1.2, 3)
async def slow_dns(machine: Machine, seconds: float) -> Holding:
    """The name servers respond after this many seconds."""
    machine.port.lookup_seconds = seconds
    yield
    machine.port.lookup_seconds = 0


@condition(1, 2)
async def dead_ipv4(machine: Machine, count: float) -> Holding:
    """The machine's name first has this many addresses that drop packets."""
    machine.port.dead_addresses = DEAD_IPV4[: int(count)]
    yield
    machine.port.dead_addresses = []


@condition()
async def dead_ipv6(machine: Machine, _: float) -> Holding:
    """The machine's name also has an IPv6 address that drops packets."""
    machine.port.dead_addresses = [DEAD_IPV6]
    yield
    machine.port.dead_addresses = []


@condition(0.05, 0.15, 0.3, 0.3, weight=2)
async def round_trip(machine: Machine, seconds: float) -> Holding:
    """A round trip to each other member takes this many seconds."""
    machine.port.round_trip = seconds
    yield
    machine.port.round_trip = 0
