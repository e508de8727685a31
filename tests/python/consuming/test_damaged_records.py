"""A member of a group skips damaged records only if it was asked to, and says so. `kraft consume -g` always does."""

import asyncio

import pytest

from kraft_log import AsyncClient, Refused
from tests.api.http.harness.real_groups import group_cluster
from tests.cli.backups.raw_batches import malformed
from tests.faults.harness.cluster import KRAFT


@pytest.fixture
async def api(tmp_path):
    """A topic whose offsets 0 and 3 are sound. The offsets 1, 2, 4 and 5 can't be read."""
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 1)
        node = made.cluster.running_nodes[0]
        for value in "ab":
            await made.produce("t", 0, value)
            replica = node.replica(node.image.topic("t").topic_id, 0)
            await replica.append(bytearray(malformed()), acks=-1, timeout_ms=30_000)
        yield made


async def test_damage_is_an_error_unless_it_is_to_be_skipped_even_between_atomic_batches(api, caplog):
    async with AsyncClient(api.cluster.url("")) as kraft:
        with pytest.raises(Refused, match="offsets 1 to 2"):
            async with kraft.consume("t", group="strict") as records:
                [record async for record in records]
        async with kraft.consume("t", group="lenient", skip_damaged=True) as records:
            for value in "ab":
                assert (await anext(records)).text == value
                async with kraft.atomic(commit=records) as batch:
                    pass
                assert batch.is_written
    assert (await api.committed("strict"), await api.committed("lenient")) == ({("t", 0): 1}, {("t", 0): 4})
    assert "skipped offsets 1 to 2 of t-0" in caplog.text


@pytest.mark.long
async def test_the_command_prints_the_rest_and_fails(api):
    command = [KRAFT, "-b", api.cluster.url(""), "consume", "t", "-g", "g", "--from-beginning", "-n", "2"]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdout=pipe, stderr=pipe)
    printed, said = await process.communicate()
    assert (printed, process.returncode) == (b"a\nb\n", 1)
    assert b"t partition 0: offsets 1 to 2 are in a batch that its producer has malformed" in said
    assert b"2 records are malformed; the rest was printed" in said
