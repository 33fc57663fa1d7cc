"""The clients of a trial. They start requests at a fixed rate, so a member that hangs holds up no other request."""

import asyncio
import base64
import contextlib
import itertools
import json
import random
import ssl
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from client import Json, Refused, encode
from machine import Machine

# Longer than the 7 seconds after which etcd gives a request up.
TIMEOUT = 10
WRITE_INTERVAL, PROBE_INTERVAL, HEAVY_INTERVAL = 0.2, 0.7, 0.1
LARGE_VALUE_BYTES = 48 << 10
PUTS_PER_COMPACTION = 30
FAILURES = (OSError, EOFError, Refused)
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(frozen=True)
class Write:
    key: str
    machine: Machine
    began: float
    acknowledged: float


async def exchange(connection: Connection, request: bytes) -> tuple[int, bytes]:
    reader, writer = connection
    writer.write(request)
    head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
    status = int(head.split()[1])
    _, has_length, rest = head.partition("\r\ncontent-length:")
    if has_length:
        return status, await reader.readexactly(int(rest.split()[0]))
    body = b""
    while length := int(await reader.readuntil(b"\r\n"), 16):
        body += (await reader.readexactly(length + 2))[:-2]
    while await reader.readuntil(b"\r\n") != b"\r\n":
        pass
    return status, body


class Load:
    def __init__(self, machines: list[Machine], tls: ssl.SSLContext | None) -> None:
        self.machines = machines
        self.tls = tls
        self.idle: dict[Machine, list[Connection]] = defaultdict(list)
        self.writes: list[Write] = []
        self.healthy: list[float] = []
        self.errors: dict[str, str] = {}
        self.term = 0
        self.value = base64.b64encode(random.randbytes(LARGE_VALUE_BYTES)).decode()

    async def connect(self, machine: Machine) -> Connection:
        while self.idle[machine]:
            reader, writer = self.idle[machine].pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.close()
        return await asyncio.open_connection(machine.address, 2379, ssl=self.tls)

    async def send(self, machine: Machine, line: str, body: str = "") -> Json:
        request = f"{line} HTTP/1.1\r\nHost: {machine.address}\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        async with asyncio.timeout(TIMEOUT):
            connection = await self.connect(machine)
            try:
                status, response = await exchange(connection, request.encode())
            except BaseException:
                connection[1].transport.abort()
                raise
        self.idle[machine].append(connection)
        if status != 200:
            raise Refused(response.decode().strip())
        return json.loads(response)

    async def call(self, machine: Machine, path: str, **request: object) -> Json:
        return await self.send(machine, f"POST /v3/{path}", json.dumps(request))

    async def write(self, machine: Machine, number: int) -> None:
        key, began = encode(f"w/{number:06}"), time.monotonic()
        response = await self.call(machine, "kv/put", key=key, value=key)
        self.writes.append(Write(key, machine, began, time.monotonic()))
        self.term = max(self.term, int(response["header"]["raft_term"]))

    async def probe(self, machine: Machine, _: int) -> None:
        await self.send(machine, "GET /health")
        self.healthy.append(time.monotonic())

    async def read(self, machine: Machine, _: int) -> None:
        """A read that waits for the disk must not hold up the member's other work."""
        key = random.choice(self.writes).key if self.writes else encode("w/")
        await self.call(machine, "maintenance/status")
        await self.call(machine, "kv/range", key=key, serializable=True)

    async def overwrite(self, machine: Machine, number: int) -> None:
        response = await self.call(machine, "kv/put", key=encode("large"), value=self.value)
        if number % PUTS_PER_COMPACTION == 0:
            await self.call(machine, "kv/compaction", revision=response["header"]["revision"])

    async def repeat(self, action: Callable[[Machine, int], Awaitable[None]], interval: float) -> None:
        async def attempt(machine: Machine, number: int) -> None:
            try:
                await action(machine, number)
            except FAILURES as error:
                if isinstance(error, Refused) or machine.name not in self.errors:
                    self.errors[machine.name] = repr(error)

        async with asyncio.TaskGroup() as group:
            for number, machine in enumerate(itertools.cycle(self.machines), 1):
                group.create_task(attempt(machine, number))
                await asyncio.sleep(interval)

    async def run(self, is_heavy: bool) -> None:
        clients = [self.repeat(self.write, WRITE_INTERVAL), self.repeat(self.probe, PROBE_INTERVAL)]
        if is_heavy:
            clients += [self.repeat(action, HEAVY_INTERVAL) for action in (self.overwrite, self.read)]
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(*clients)
