"""Starts a further scenario only while the processors keep up. Starved members would miss their timeouts."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from pathlib import Path

# This many scenarios run however busy the machine is.
MIN_JOBS = 3
THREADS_PER_PROCESSOR = 4
SAMPLES = 10


async def is_busy() -> bool:
    """Samples the number of runnable threads for half a second."""
    total = 0
    for _ in range(SAMPLES):
        await asyncio.sleep(0.05)
        runnable, _, _ = Path("/proc/loadavg").read_text().split()[3].partition("/")
        total += int(runnable)
    return total / SAMPLES > THREADS_PER_PROCESSOR * (os.cpu_count() or 1)


class Admission:
    def __init__(self, jobs: int) -> None:
        self.jobs = asyncio.Semaphore(jobs)
        self.queue = asyncio.Lock()
        self.running = 0

    @contextlib.asynccontextmanager
    async def slot(self) -> AsyncIterator[None]:
        async with self.jobs:
            async with self.queue:
                while self.running >= MIN_JOBS and await is_busy():
                    pass
                self.running += 1
            try:
                yield
            finally:
                self.running -= 1
