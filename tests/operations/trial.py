"""Plays a scenario on both sides, judges it, and shrinks it if it fails."""

import asyncio
import collections
import json
import signal
import tempfile
import time
from dataclasses import dataclass, field, replace
from pathlib import Path

import steps
import writes
from admission import Admission
from cluster import ProcessCluster, Side
from commands import delete
from processes import Failure
from scenario import Scenario, Step

# These lie below the ports that the kernel gives to clients.
PORTS = range(3000, 32000, 100)
MAX_JOBS = len(PORTS) // 2
NOISE = ("peer became inactive", "request stats")
LOG_LINES = 3
LOG_WIDTH = 500


@dataclass
class Outcome:
    failure: str = ""
    position: str = ""
    logs: list[str] = field(default_factory=list)
    refusals: list[str] = field(default_factory=list)
    seconds: float = 0


@dataclass
class Verdict:
    scenario: Scenario
    reference: Outcome
    ours: Outcome

    @property
    def kind_of_failure(self) -> str:
        return "" if self.reference.failure else self.ours.failure.partition(":")[0]


def last_complaints(log: str) -> list[str]:
    """The last different warnings and errors of a log."""
    complaints: dict[str, str] = {}
    for line in log.splitlines():
        try:
            record = dict(json.loads(line))
        except ValueError, TypeError:
            if line.startswith(("panic", "thread ", "Error", "etcd")):
                complaints[line] = line
            continue
        if record.get("level") != "info" and not str(record.get("msg")).startswith(NOISE):
            message = str(record.get("msg"))
            complaints.pop(message, None)
            details = [str(value) for key, value in record.items() if key not in ("ts", "caller", "stacktrace")]
            complaints[message] = " | ".join(details)
    return [text[:LOG_WIDTH] for text in complaints.values()][-LOG_LINES:]


async def play_steps(cluster: ProcessCluster, scenario: Scenario) -> Outcome:
    began = time.monotonic()
    outcome = Outcome(refusals=cluster.refusals)
    try:
        for number, step in enumerate([*scenario.steps(), Step("check", [], "")], 1):
            outcome.position = f"step {number}, `{step}`"
            with (cluster.folder / "steps.log").open("a") as log:
                print(time.strftime("%T"), outcome.position, file=log)
            step_began = time.monotonic()
            await steps.perform(cluster, step)
            cluster.last_step_seconds = time.monotonic() - step_began
    except Failure as failure:
        outcome.failure = str(failure)
        for name, member in cluster.machines.items():
            outcome.logs += [f"{name}: {line}" for line in last_complaints(member.service.output())]
    outcome.seconds = time.monotonic() - began
    return outcome


class Trials:
    def __init__(self, reference: Side, ours: Side, folder: Path, jobs: int) -> None:
        self.reference = reference
        self.ours = ours
        self.folder = folder
        self.admission = Admission(jobs)
        self.first_ports = collections.deque(PORTS)

    async def play(self, side: Side, scenario: Scenario) -> Outcome:
        prefix = f"{scenario.name}.{'reference' if side.is_reference else 'ours'}."
        folder = Path(tempfile.mkdtemp(prefix=prefix, dir=self.folder))
        (folder / "data").mkdir()
        first_port = self.first_ports.popleft()
        cluster = ProcessCluster(side, scenario.settings, folder, range(first_port, first_port + PORTS.step))
        writer = asyncio.create_task(writes.keep_writing(cluster))
        try:
            outcome = await play_steps(cluster, scenario)
            if writer.done():
                writer.result()
            return outcome
        finally:
            writer.cancel()
            # A cancellation must not leave members behind.
            await asyncio.shield(self.clean_up(cluster, first_port))

    async def clean_up(self, cluster: ProcessCluster, first_port: int) -> None:
        for member in cluster.machines.values():
            await member.stop(signal.SIGKILL)
        self.first_ports.append(first_port)
        await delete(cluster.folder / "data")

    async def judge(self, scenario: Scenario, reference_attempts: int = 1) -> Verdict:
        """The reference may get several attempts, since it needs luck in some scenarios. Ours gets one."""
        async with self.admission.slot():
            ours = asyncio.create_task(self.play(self.ours, scenario))
            for _ in range(reference_attempts):
                reference = await self.play(self.reference, scenario)
                if not reference.failure:
                    return Verdict(scenario, reference, await ours)
            ours.cancel()
            await asyncio.wait([ours])
            return Verdict(scenario, reference, Outcome())

    async def shrink(self, verdict: Verdict) -> Verdict:
        """Simplifies a scenario as long as the reference passes it, and ours fails in the same way."""
        while True:
            results = await asyncio.gather(*map(self.judge, simpler(verdict.scenario)))
            alike = [result for result in results if result.kind_of_failure == verdict.kind_of_failure]
            if not alike:
                return verdict
            verdict = min(alike, key=lambda result: len(result.scenario.steps()))


def simpler(scenario: Scenario) -> list[Scenario]:
    """The scenario without some adjacent lines after the first, or with a default setting."""
    lines = scenario.lines
    candidates = []
    for first in range(1, len(lines)):
        for last in range(first, len(lines)):
            candidates.append(replace(scenario, lines=lines[:first] + lines[last + 1 :]))
    for settings in (replace(scenario.settings, tls=False), replace(scenario.settings, election_seconds=1)):
        if settings != scenario.settings:
            candidates.append(replace(scenario, settings=settings))
    return candidates
