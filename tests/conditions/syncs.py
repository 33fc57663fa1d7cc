"""Delays the syncs of any program, by an amount that can change while it runs.

The Go etcd makes its system calls without libc, so a preloaded library would not reach it. As a program, this file
installs a seccomp filter, passes the filter's listener to the socket of a `Syncs`, and executes a command.
"""

import asyncio
import contextlib
import ctypes
import fcntl
import os
import platform
import select
import socket
import struct
import sys
from collections.abc import Callable
from pathlib import Path

SECCOMP, FSYNC, FDATASYNC = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}[platform.machine()]
# From linux/seccomp.h and linux/filter.h.
SET_MODE_FILTER, NEW_LISTENER, WAIT_KILLABLE = 1, 8, 32
NOTIFY, ALLOW, CONTINUE = 0x7FC00000, 0x7FFF0000, 1
RECEIVE, SEND, NOTIFICATION_BYTES = 0xC0502100, 0xC0182101, 80
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06


class Syncs:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.delay: Callable[[], float] = lambda: 0
        self.waiting: set[tuple[int, int]] = set()
        self.loop = asyncio.get_running_loop()
        self.server = socket.create_server(str(path), family=socket.AF_UNIX)
        self.loop.add_reader(self.server, self.accept)

    def wrap(self, command: list[str]) -> list[str]:
        return [sys.executable, "-B", __file__, str(self.path), *command]

    def set_delay(self, delay: Callable[[], float]) -> None:
        """Also ends the waits that have begun."""
        self.delay = delay
        for call in list(self.waiting):
            self.release(call)

    def accept(self) -> None:
        with self.server.accept()[0] as connection:
            for listener in socket.recv_fds(connection, 1, 1)[1]:
                self.loop.add_reader(listener, self.receive, listener)

    def receive(self, listener: int) -> None:
        poll = select.poll()
        poll.register(listener)
        events = dict(poll.poll(0)).get(listener, 0)
        if events & select.POLLHUP:
            self.loop.remove_reader(listener)
        elif events & select.POLLIN:
            with contextlib.suppress(FileNotFoundError):
                notification = fcntl.ioctl(listener, RECEIVE, bytes(NOTIFICATION_BYTES))
                call = (listener, struct.unpack_from("Q", notification)[0])
                self.waiting.add(call)
                self.loop.call_later(min(self.delay(), 3600), self.release, call)

    def release(self, call: tuple[int, int]) -> None:
        if call in self.waiting:
            self.waiting.remove(call)
            listener, identifier = call
            # The caller may have been killed.
            with contextlib.suppress(FileNotFoundError):
                fcntl.ioctl(listener, SEND, struct.pack("QqiI", identifier, 0, 0, CONTINUE))


def install_filter() -> int:
    program = [
        (LOAD, 0, 0, 0),
        (JUMP_IF_EQUAL, 2, 0, FSYNC),
        (JUMP_IF_EQUAL, 1, 0, FDATASYNC),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, NOTIFY),
    ]
    instructions = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in program))
    header = struct.pack("HP", len(program), ctypes.addressof(instructions))
    libc = ctypes.CDLL(None, use_errno=True)
    # Before Linux 5.19, a signal restarts the wait.
    for flags in (NEW_LISTENER | WAIT_KILLABLE, NEW_LISTENER):
        if (listener := libc.syscall(SECCOMP, SET_MODE_FILTER, flags, header)) >= 0:
            return listener
    raise OSError(ctypes.get_errno(), "cannot install the seccomp filter")


if __name__ == "__main__":
    with socket.socket(socket.AF_UNIX) as supervisor:
        supervisor.connect(sys.argv[1])
        socket.send_fds(supervisor, [b"."], [install_filter()])
    os.execv(sys.argv[2], sys.argv[2:])
