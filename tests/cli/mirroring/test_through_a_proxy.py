"""A backup, a restore and a mirror are exact behind a proxy that mishandles requests or limits bodies (R5, M1)."""

import json
import random

import pytest

from tests.cli.backups.sites import records
from tests.faults.proxies.faulty_proxy import Fault, FaultyProxy, at_random, once

LIMIT_BYTES = 2_000


def proxy_of(site, plan=None):
    return FaultyProxy([site.cluster.nodes[0].http.port], plan)


async def fill(source):
    """Write records, offsets, schedules and schemas, of which no kind fits into one request."""
    chance = random.Random(0)
    await source.create("t", 3)
    await source.fill(40)
    offsets = [{"topic_name": "t", "partition_id": index, "offset": 0, "metadata": "m" * 900} for index in range(3)]
    await source.http("POST", "/consumer-groups/g/offsets:commit", json={"offsets": offsets})
    for index in range(6):
        text = chance.randbytes(500).hex()
        schedule = {"delay_s": 3600, "value": {"type": "STRING", "data": text}}
        await source.http("POST", "/topics/t/schedules", json=schedule)
        schema = {"schema": json.dumps({"type": "record", "name": "r", "doc": text, "fields": []})}
        async with source.cluster.client.post(
            source.cluster.url(f"/subjects/s{index}/versions"), json=schema
        ) as answer:
            assert answer.status == 200


async def copy_through(front, back, command, source, kraft, folder, code=0):
    if command == "mirror":
        return await kraft(back, "mirror", "--from", source.cluster.bootstrap, "--once", code=code)
    await kraft(front, "backup", folder)
    return await kraft(back, "restore", folder, code=code)


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("mirror")
@pytest.mark.parametrize("command", ["restore", "mirror"])
@pytest.mark.parametrize("fault", [None, *(pytest.param(fault, marks=pytest.mark.long) for fault in Fault)])
async def test_a_copy_is_exact(source, target, kraft, tmp_path, command, fault):
    await fill(source)
    with (
        proxy_of(source, fault and at_random(0, [fault])) as front,
        proxy_of(target, fault and at_random(0, [fault])) as back,
    ):
        back.body_bytes_max = LIMIT_BYTES
        await copy_through(front, back, command, source, kraft, tmp_path / "backup")
    assert back.hits["bodies refused"]
    assert await target.read() == await source.read()
    assert len((await target.http("GET", "/consumer-groups/g/offsets"))["data"]) == 3
    if command == "restore":
        assert len((await target.http("GET", "/topics/t/schedules"))["data"]) == 6
        assert len((await kraft(target, "schema", "list")).out.splitlines()[1:]) == 6


@pytest.mark.usefixtures("mirror")
@pytest.mark.parametrize("command", ["restore", "mirror"])
async def test_a_copy_knows_its_own_topic_and_names_the_limit_that_one_batch_exceeds(
    source, target, kraft, tmp_path, command
):
    await source.create("t")
    await source.fill(2)
    await source.write(records(b"x" * LIMIT_BYTES))
    with proxy_of(target, once(Fault.TWICE, "^POST [^ ]*/topics (?!.*validate_only)")) as proxy:
        proxy.body_bytes_max = LIMIT_BYTES
        ended = await copy_through(source, proxy, command, source, kraft, tmp_path / "backup", code=1)
    assert "the batch at offset 2 of t-0" in ended.err
    assert "bytes is above its limit for bodies" in ended.err
