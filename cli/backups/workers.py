"""Runs a command's jobs a few at a time, each with its own connection, and shows how far they are.

Stores are asynchronous and the HTTP client blocks, so jobs are coroutines that send their requests in threads.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

import click

from cli.client.http_client import HttpClient
from cli.terminal.invocation import current
from cli.terminal.progress import StatusLine
from cli.terminal.rendering import size

WORKERS: Final = 4
"""How many jobs run at the same time. Each job holds one object in memory, or a few pieces of an object."""
ATTEMPT_S: Final = 15.0
"""How long a node may be silent before the next node is asked. A node itself waits 10 s for a leader."""

Job = TypeVar("Job")


async def run_jobs(jobs: Iterable[Job], work: Callable[[Job], Awaitable[None]]) -> None:
    """Await `work` for each job, `WORKERS` jobs at a time. The first error cancels the other jobs, and is raised."""
    waiting = iter(jobs)

    async def worker() -> None:
        for job in waiting:
            await work(job)

    tasks = [asyncio.create_task(worker()) for _ in range(WORKERS)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def run_requests(
    client: HttpClient, jobs: Iterable[Job], work: Callable[[HttpClient, Job], Awaitable[None]]
) -> None:
    """Run jobs as `run_jobs` does, and give each running job its own HTTP client for the same servers as `client`.

    These clients are closed when the command ends.
    """
    idle = [client.another() for _ in range(WORKERS)]

    async def with_client(job: Job) -> None:
        own = idle.pop()
        await work(own, job)
        idle.append(own)

    await run_jobs(jobs, with_client)


async def in_threads(client: HttpClient, jobs: Iterable[Job], work: Callable[[HttpClient, Job], object]) -> None:
    """Run jobs as `run_requests` does, but each in a thread, for a function `work` that blocks."""

    async def in_thread(own: HttpClient, job: Job) -> None:
        await asyncio.to_thread(work, own, job)

    await run_requests(client, jobs, in_thread)


class CopyProgress:
    """Counts bytes and partitions, and shows them on a terminal."""

    def __init__(self, verb: str, partitions_count: int, *, total_bytes: int | None = None) -> None:
        self.line = StatusLine(current())
        self.size_bytes = 0
        self.warnings: list[str] = []
        self._verb = verb
        self._partitions_count = partitions_count
        self._finished_count = 0
        self._total = "" if total_bytes is None else f" of {size(total_bytes)}"
        self._start_s = time.monotonic()

    def add(self, size_bytes: int = 0, *, partitions: int = 0) -> None:
        self.size_bytes += size_bytes
        self._finished_count += partitions
        if self.line.is_due:
            rate = size(self.size_bytes / (time.monotonic() - self._start_s))
            self.line.show(
                f"{self._verb} {size(self.size_bytes)}{self._total} at {rate}/s, "
                f"{self._finished_count:,} of {self._partitions_count:,} partitions"
            )

    def notice(self, text: str) -> None:
        self.line.clear()
        current().notice(text)

    def warn(self, text: str) -> None:
        """Add a warning to `warnings`, and print it at once, even with --quiet.

        It is printed at once because the command may be interrupted before its summary.
        """
        self.warnings.append(text)
        self.line.clear()
        click.echo(f"kraft: {text}", err=True)
