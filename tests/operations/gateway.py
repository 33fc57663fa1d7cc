"""A client of one member's JSON gateway, which keeps its connections."""

import asyncio
import base64
import json
import ssl
from typing import Any

TIMEOUT = 5
Json = dict[str, Any]


class Unavailable(Exception):
    """The member did not serve a request."""


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


async def read_body(reader: asyncio.StreamReader, head: str) -> bytes:
    for line in head.lower().splitlines():
        if line.startswith("content-length:"):
            return await reader.readexactly(int(line.split(":")[1]))
    body = b""
    while size := int(await reader.readline(), 16):
        body += await reader.readexactly(size)
        await reader.readline()
    while (await reader.readline()).strip():
        pass  # This is a trailer.
    return body


class Gateway:
    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None) -> None:
        self.host = host
        self.port = port
        self.tls = tls
        self.idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    @property
    def url(self) -> str:
        return f"{'https' if self.tls else 'http'}://{self.host}:{self.port}"

    async def call(self, path: str, **request: object) -> Json:
        try:
            async with asyncio.timeout(TIMEOUT):
                return await self.exchange(path, json.dumps(request))
        except (OSError, EOFError, ValueError) as error:
            raise Unavailable(type(error).__name__) from error

    async def exchange(self, path: str, request: str) -> Json:
        if self.idle:
            reader, writer = self.idle.pop()
        else:
            reader, writer = await asyncio.open_connection(self.host, self.port, ssl=self.tls)
        try:
            headers = f"Host: {self.host}\r\nContent-Length: {len(request)}\r\n"
            writer.write(f"POST /v3/{path} HTTP/1.1\r\n{headers}\r\n{request}".encode())
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            body = await read_body(reader, head)
        except BaseException:
            writer.transport.abort()
            raise
        self.idle.append((reader, writer))
        if head.split()[1] != "200":
            raise Unavailable(body.decode().strip())
        response: Json = json.loads(body)
        return response

    def close(self) -> None:
        while self.idle:
            _, writer = self.idle.pop()
            writer.transport.abort()
