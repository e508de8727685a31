"""A copy that ends by itself has every key, although the source is written and compacted while it runs (M1, R5)."""

import asyncio
from base64 import b64decode

import pytest

from broker.backups import next_object
from cli.mirroring import fetcher
from cli.mirroring.source import Source
from tests.cli.backups.sites import records, running_site
from tests.waiting import until

KEYS = [b"a", b"b", b"c", b"replaced", b"d"]


@pytest.fixture
async def source(tmp_path):
    async with running_site(tmp_path / "source", settings=("log.cleaner.backoff.ms=15",)) as site:
        yield site


@pytest.fixture
async def replace_key(source):
    """Fill the topic. The returned function writes one key again, and waits until its first record is gone."""
    await source.create("t", cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")
    for key in KEYS:
        await source.write(records(b"first", key=key))

    async def replace():
        if source.replica().high_watermark == len(KEYS):
            await source.write(records(b"second", key=b"replaced"))
            source.replica().log.roll()
            await source.write(records(b"last", key=b"e"))
            await until(lambda: source.replica().log.compaction.clean_end_offset > len(KEYS))

    return replace


async def assert_has_every_key(site):
    values = {b64decode(one["key"]["data"]): b64decode(one["value"]["data"]) for one in (await site.read())[2]}
    assert {key: values.get(key) for key in KEYS} == dict.fromkeys(KEYS, b"first") | {b"replaced": b"second"}


@pytest.mark.parametrize("fetch_bytes", [1, 1 << 20])
async def test_m1_a_single_run_of_the_mirror_has_every_key(mirror, target, replace_key, monkeypatch, fetch_bytes):
    loop, list_offsets = asyncio.get_running_loop(), Source.list_offsets

    async def list_and_replace(*arguments, **keywords):
        offsets = await list_offsets(*arguments, **keywords)
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(replace_key(), loop))
        return offsets

    monkeypatch.setattr(Source, "list_offsets", list_and_replace)
    monkeypatch.setattr(fetcher, "FETCH_BYTES", fetch_bytes)
    await mirror()
    await assert_has_every_key(target)


@pytest.mark.ci
@pytest.mark.parametrize("object_bytes", [1, 1 << 20])
async def test_r5_a_backup_has_every_key(kraft, source, target, replace_key, tmp_path, monkeypatch, object_bytes):
    read = next_object._read

    async def replace_and_read(*arguments):
        await replace_key()
        return await read(*arguments)

    monkeypatch.setattr(next_object, "_read", replace_and_read)
    monkeypatch.setattr(next_object, "STEP_BYTES", 1)
    monkeypatch.setattr("api.http.backups.batches.OBJECT_BYTES", object_bytes)
    await kraft(source, "backup", tmp_path / "backup")
    await kraft(target, "restore", tmp_path / "backup")
    await assert_has_every_key(target)
