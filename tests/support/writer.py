"""Writes to etcd, and remembers what was acknowledged. Each folder that needs it has a link to this file."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from client import ERRORS, Client, Json, decode, encode

# The range of the writer's keys. Each has itself as its value.
ALL_KEYS = {"key": encode("w/"), "range_end": encode("w0")}


def intact_keys(response: Json) -> frozenset[str]:
    """Those keys in the response to a range request that have the value which the writer gave them."""
    return frozenset(decode(pair["key"]) for pair in response.get("kvs", []) if pair.get("value") == pair["key"])


class Writer:
    def __init__(self) -> None:
        # Whoever gives writes up replaces this list, and so also gives up those that are under way.
        self.acknowledged: list[str] = []
        self.numbers = itertools.count()
        # Nothing is written in the background while this lock is held.
        self.paused = threading.RLock()
        self.stopped = threading.Event()
        self.last_error = ""
        self.longest_pause = (0.0, "")

    @contextmanager
    def new_key(self) -> Iterator[str]:
        """The key counts as acknowledged unless the block raises."""
        acknowledged, key = self.acknowledged, f"w/{next(self.numbers):06}"
        yield key
        acknowledged.append(key)

    def put(self, client: Client) -> None:
        with self.new_key() as key:
            client.put(key, key)

    def lost(self, client: Client, *, serializable: bool = False) -> set[str]:
        """The keys that were acknowledged before this call, and that the client's member lacks."""
        expected = set(self.acknowledged)
        return expected - intact_keys(client.call("kv/range", serializable=serializable, **ALL_KEYS))

    def start(self, connect: Callable[[int], Client], interval: float, *, keeps_connection: bool) -> None:
        """Writes in the background until `stopped` is set. `connect` is told how many writes have failed in a row."""
        threading.Thread(target=self.write, args=(connect, interval, keeps_connection), daemon=True).start()

    def write(self, connect: Callable[[int], Client], interval: float, keeps_connection: bool) -> None:
        client, failures, last_write = None, 0, time.monotonic()
        while not self.stopped.wait(interval):
            with self.paused:
                try:
                    client = client or connect(failures)
                    self.put(client)
                except ERRORS as error:
                    failures, self.last_error = failures + 1, repr(error)
                else:
                    now = time.monotonic()
                    self.longest_pause = max(self.longest_pause, (now - last_write, time.strftime("%T")))
                    failures, last_write = 0, now
                if client and (failures or not keeps_connection):
                    client.connection.close()
                    client = None

    def take_pause(self) -> tuple[float, str]:
        """The longest time between two writes in the background since the last call, and when it ended."""
        with self.paused:
            pause, self.longest_pause = self.longest_pause, (0.0, "")
        return pause
