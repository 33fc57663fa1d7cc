"""Calls one member's JSON gateway without holding up the other scenarios."""

import asyncio
import ssl
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from client import ERRORS, Client, Json

TIMEOUT = 5
# No call may wait for a thread while others hang. Threads start only when they are needed.
THREADS = ThreadPoolExecutor(max_workers=4096)


class Unavailable(Exception):
    """The member did not serve a request."""


@dataclass(frozen=True)
class Gateway:
    host: str
    port: int
    tls: ssl.SSLContext | None

    @property
    def url(self) -> str:
        return f"{'https' if self.tls else 'http'}://{self.host}:{self.port}"

    async def call(self, path: str, **request: object) -> Json:
        def exchange() -> Json:
            with Client(self.host, self.tls, port=self.port, timeout=TIMEOUT) as client:
                return client.call(path, **request)

        try:
            return await asyncio.get_running_loop().run_in_executor(THREADS, exchange)
        except ERRORS as error:
            raise Unavailable(repr(error)) from error
