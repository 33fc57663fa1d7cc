"""Plays one case on one side, and prints its measures as JSON. It needs network and mount namespaces of its own."""

import asyncio
import contextlib
import itertools
import json
import signal
import subprocess
import sys
import time
from dataclasses import asdict
from pathlib import Path

from case import Case, parse
from client import encode, tls_context
from conditions import CONDITIONS
from load import FAILURES, Load
from machine import Machine
from measures import Measures
from network import ADDRESSES, Network
from processes import Failure

EVENT_AFTER = 3
DEADLINE = 60
POLL_INTERVAL = 0.1


class Trial:
    def __init__(self, case: Case, programs: Path, certificates: Path, logs: Path) -> None:
        self.case = case
        self.logs = logs
        network = Network()
        has_tls = "tls" in case.flags
        own_files = certificates if has_tls else None
        self.machines = [Machine(name, network, programs, own_files, logs) for name in ADDRESSES]
        files = (certificates / name for name in ("first-ca.crt", "first.crt", "first.key"))
        self.load = Load(self.machines, tls_context(*files) if has_tls else None)

    def note(self, text: str) -> None:
        with (self.logs / "steps.log").open("a") as log:
            print(f"{time.strftime('%T')}.{int(time.time() % 1 * 1000):03}", text, file=log)

    def select(self, role: str) -> list[Machine]:
        return self.machines if role == "all" else [self.machines[["leader", "follower", "other"].index(role)]]

    async def start(self) -> None:
        for machine in self.machines:
            await machine.start()

    async def await_writes(self, since: float) -> float:
        """Returns the time by which each member has acknowledged a write that began after `since`."""
        while True:
            first = {write.machine: write.acknowledged for write in reversed(self.load.writes) if write.began > since}
            if len(first) == len(self.machines):
                return max(first.values())
            if time.monotonic() > since + DEADLINE:
                out = {each.name: self.load.errors.get(each.name) for each in self.machines if each not in first}
                raise Failure(f"these members do not serve after {DEADLINE} s on healthy machines: {out}")
            await asyncio.sleep(POLL_INTERVAL)

    async def assign_roles(self) -> None:
        statuses = {machine: await self.load.call(machine, "maintenance/status") for machine in self.machines}
        self.machines = sorted(statuses, key=lambda it: statuses[it]["leader"] != statuses[it]["header"]["member_id"])
        self.note("leader, follower and other: " + " ".join(machine.name for machine in self.machines))

    async def disturb(self, machine: Machine) -> None:
        await asyncio.sleep(EVENT_AFTER)
        self.note(f"{self.case.event} {machine.name}")
        await machine.service.stop(signal.SIGTERM if self.case.event == "restart" else signal.SIGKILL)
        if self.case.event != "kill":
            self.note(f"start {machine.name}")
            await machine.start()

    async def suffer(self) -> tuple[float, float]:
        """Returns when the condition began and ended. All members are started then."""
        async with contextlib.AsyncExitStack() as stack:
            for machine in self.select(self.case.affected):
                await stack.enter_async_context(CONDITIONS[self.case.condition].hold(machine, self.case.amount))
            began = time.monotonic()
            self.note("the condition begins")
            await self.start()
            events = asyncio.gather(*map(self.disturb, self.select(self.case.victim) if self.case.event else []))
            await asyncio.sleep(self.case.seconds)
            ended = time.monotonic()
            self.note("the condition ends")
        await events
        await self.start()
        return began, ended

    async def check_keys(self) -> None:
        acknowledged = {write.key for write in self.load.writes}
        deadline = time.monotonic() + DEADLINE
        for machine in self.machines:
            response = None
            while not response and time.monotonic() < deadline:
                with contextlib.suppress(*FAILURES):
                    response = await self.load.call(machine, "kv/range", key=encode("w/"), range_end=encode("w0"))
            if not response:
                raise Failure(f"{machine.name} serves no read")
            if lost := acknowledged - {pair["key"] for pair in response["kvs"] if pair["key"] == pair["value"]}:
                raise Failure(f"{machine.name} lacks {len(lost)} of {len(acknowledged)} acknowledged writes")

    async def member_ids(self) -> set[str]:
        return {member["ID"] for member in (await self.load.call(self.machines[0], "cluster/member/list"))["members"]}

    async def measure(self) -> Measures:
        ids = None
        if "bootstrap" not in self.case.flags:
            await self.start()
            await self.await_writes(time.monotonic())
            await self.assign_roles()
            ids = await self.member_ids()
        term = self.load.term
        began, ended = await self.suffer()
        recovered = await self.await_writes(ended)
        await self.check_keys()
        if ids and ids != await self.member_ids():
            raise Failure("a member has replaced itself, although its data was intact")

        def longest_pause(machines: list[Machine]) -> float:
            times = [write.acknowledged for write in self.load.writes if write.machine in machines]
            times = [began, *(each for each in times if began < each < recovered), recovered]
            return max(later - earlier for earlier, later in itertools.pairwise(times))

        return Measures(
            pause=longest_pause(self.machines),
            absence=max(longest_pause([machine]) for machine in self.machines),
            recovery=recovered - ended,
            elections=self.load.term - term,
            writes=sum(began < write.acknowledged < ended for write in self.load.writes),
            healthy=sum(began < each < ended for each in self.load.healthy),
        )

    async def play(self) -> dict[str, object]:
        clients = asyncio.create_task(self.load.run("heavy" in self.case.flags))
        try:
            measures = await self.measure()
            if clients.done():
                clients.result()
            return asdict(measures)
        except Failure as failure:
            return {"failure": str(failure)}
        finally:
            self.note(f"the last errors: {self.load.errors}")
            clients.cancel()
            for machine in self.machines:
                await machine.service.stop(signal.SIGKILL)


async def main(text: str, *folders: str) -> None:
    print(json.dumps(await Trial(parse(text), *map(Path, folders)).play()))


if __name__ == "__main__":
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4g", "tmpfs", "/run"], check=True)
    asyncio.run(main(*sys.argv[1:]))
