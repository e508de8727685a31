"""Two clusters in this process, and `kraft mirror` from one to the other: in a thread, or as a process."""

import asyncio
import contextlib
import sys
from pathlib import Path

import pytest

from cli.mirroring import fetcher, promotion
from tests.cli.backups.conftest import kraft, source, target
from tests.waiting import until

__all__ = ["kraft", "source", "target"]

KRAFT = Path(sys.executable).with_name("kraft")


@pytest.fixture
def mirror(kraft, source, target, monkeypatch):
    """`await mirror("--topics", "t")` runs it once."""
    monkeypatch.setattr(fetcher, "ROUND_S", 0.01)
    monkeypatch.setattr(promotion, "QUIET_S", 0.05)

    async def call(*arguments, code=0):
        return await kraft(target, "mirror", "--from", source.cluster.bootstrap, "--once", *arguments, code=code)

    return call


@pytest.fixture
def promote(mirror, kraft, source, target):
    async def call(*arguments, code=0):
        return await kraft(target, "mirror", "promote", "--from", source.cluster.bootstrap, *arguments, code=code)

    return call


class RunningMirror:
    def __init__(self, process, folder):
        self.process = process
        self.out, self.err = folder / "mirror.out", folder / "mirror.err"

    async def says(self, text):
        await until(lambda: text in self.err.read_text(), f"the mirror has said {text!r}")

    async def end(self, signal_number):
        self.process.send_signal(signal_number)
        return await self.process.wait()


@contextlib.asynccontextmanager
async def running_mirror(source, target, folder, *arguments):
    command = [KRAFT, "mirror", "--from", source.cluster.bootstrap, "-b", target.servers, *arguments]
    with (folder / "mirror.out").open("w") as out, (folder / "mirror.err").open("w") as err:
        process = await asyncio.create_subprocess_exec(*command, stdout=out, stderr=err, cwd=folder)
    try:
        yield RunningMirror(process, folder)
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()
