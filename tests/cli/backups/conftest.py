"""Two clusters in this process, an empty store of each kind, and the command line."""

import asyncio
import os
import re
import sys

import pytest

from archive import manifests, objects
from broker.backups import next_object
from cli.main import run
from tests.archive.stores import seaweed, store_url
from tests.cli.backups.sites import running_site
from tests.cli.conftest import Ended

__all__ = ["seaweed", "store_url"]


@pytest.fixture
async def source(tmp_path):
    async with running_site(tmp_path / "source") as site:
        yield site


@pytest.fixture
async def target(tmp_path):
    async with running_site(tmp_path / "target") as site:
        yield site


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "backup"


@pytest.fixture
def small_objects(monkeypatch):
    """A few batches fill a block, a few blocks an object, and a few objects a page."""
    monkeypatch.setattr(objects, "BLOCK_BYTES", 200)
    monkeypatch.setattr("api.http.backups.batches.OBJECT_BYTES", 2000)
    monkeypatch.setattr(next_object, "STEP_BYTES", 500)
    monkeypatch.setattr(manifests, "PAGE_ENTRIES", 3)
    monkeypatch.setattr("cli.backups.archived_records.BLOCK_BYTES", 200)


@pytest.fixture
def kraft(tmp_path, monkeypatch, capfd):
    """`await kraft(site, "backup", url)` runs a command in a thread, and checks its exit code."""
    for name in [name for name in os.environ if name.startswith("KRAFT_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)

    async def call(site, *arguments, code=0):
        capfd.readouterr()
        servers = [] if site is None else ["-b", site.servers]
        ended = await asyncio.to_thread(run, [*map(str, arguments), *servers])
        sys.stdout.flush()
        out, err = capfd.readouterr()
        # The nodes log meanwhile, and may do so while the command has printed only a part of a line.
        out = re.sub(r"(?m)(^\d{4}-\d\d-\d\d |\d{4}-\d\d-\d\d [\d:]{8} \[[a-z]+ *\] ).*\n", "", out)
        assert ended == code, (out, err)
        return Ended(ended, out, err)

    return call
