"""Commands, and a supervisor that restarts a server on failure."""

import asyncio
import contextlib
import signal
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE, STDOUT

RESTART_PAUSE = 1
DEADLINE = 60
# No setting of the caller reaches the programs. Those for Go save CPU time.
ENVIRONMENT = {"PATH": "/usr/bin:/bin", "GOMAXPROCS": "1", "GOGC": "400"}


class Failure(Exception):
    """A scenario cannot go on. The text up to the first colon is the kind of failure."""


@dataclass
class Output:
    succeeded: bool
    text: str


async def execute(*command: str | Path, variables: dict[str, str] | None = None) -> Output:
    environment = ENVIRONMENT | (variables or {})
    process = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=STDOUT, env=environment)
    try:
        text, _ = await asyncio.wait_for(process.communicate(), DEADLINE)
    except TimeoutError:
        return Output(False, f"it has not ended after {DEADLINE} s")
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    return Output(process.returncode == 0, text.decode(errors="replace").strip())


async def demand(*command: str | Path, variables: dict[str, str] | None = None) -> None:
    output = await execute(*command, variables=variables)
    if not output.succeeded:
        raise Failure(f"{Path(command[0]).name} {command[1]} failed: {output.text}")


class Service:
    def __init__(self, log: Path) -> None:
        self.log = log
        self.failures = 0
        # The exit code of the first failure since it was started.
        self.exit_code = 0
        self.log_offsets: list[int] = []
        self.process: asyncio.subprocess.Process | None = None
        self.supervisor: asyncio.Task[None] | None = None

    @property
    def is_started(self) -> bool:
        return self.supervisor is not None

    async def start(self, command: list[str]) -> None:
        self.log_offsets = []
        self.failures = 0
        self.exit_code = 0
        await self.spawn(command)
        self.supervisor = asyncio.create_task(self.supervise(command))

    async def spawn(self, command: list[str]) -> None:
        with self.log.open("ab") as log:
            self.log_offsets.append(log.tell())
            # As under systemd, each server has its own session. The kernel then schedules it apart from the others.
            self.process = await asyncio.create_subprocess_exec(
                *command, stdout=log, stderr=log, env=ENVIRONMENT, start_new_session=True
            )

    async def supervise(self, command: list[str]) -> None:
        while self.process and (exit_code := await self.process.wait()):
            self.failures += 1
            self.exit_code = self.exit_code or exit_code
            await asyncio.sleep(RESTART_PAUSE)
            await self.spawn(command)

    async def stop(self, how: signal.Signals) -> None:
        if supervisor := self.supervisor:
            self.supervisor = None
            supervisor.cancel()
            await asyncio.wait([supervisor])
        if self.process:
            with contextlib.suppress(ProcessLookupError):
                self.process.send_signal(how)
            try:
                await asyncio.wait_for(self.process.wait(), DEADLINE)
            except TimeoutError:
                raise Failure(f"a member does not stop: {self.log.stem}") from None

    def output(self) -> str:
        """What the present process has logged, and the one before it if the supervisor has restarted that."""
        if not self.process:
            return ""
        with self.log.open("rb") as log:
            log.seek(min(self.log_offsets[-2:]))
            return log.read().decode(errors="replace")
