"""`kraft consume -g GROUP --drain` prints what the group has not read, commits it, and ends."""

import asyncio
import os
from contextlib import redirect_stdout

import pytest
from structlog.testing import capture_logs

from cli.main import run
from cli.records.outputs.printer import Printer
from kraft_log import AsyncClient
from tests.cli.backups.sites import records
from tests.cli.exports.lakes import committed, write

DRAIN = ("consume", "t", "-g", "g", "--drain", "-f", "%p:%o ")


async def test_a_drain_ends_where_the_partitions_ended_at_its_start(site, kraft, monkeypatch):
    await write(site, 2, 1)
    loop = asyncio.get_running_loop()
    print_records = Printer.write

    def write_more_and_print(*arguments):
        asyncio.run_coroutine_threadsafe(write(site, 1, 1), loop).result()
        print_records(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Printer, "write", write_more_and_print)
        assert (await kraft(site, *DRAIN)).out == "0:0 0:1 1:0 "
    assert await committed(site) == {0: 2, 1: 1}
    assert (await kraft(site, *DRAIN, "-n", "3")).out == "0:2 0:3 1:1 "
    assert (await kraft(site, *DRAIN)).out == "1:2 "
    assert (await kraft(site, *DRAIN)).out == ""


@pytest.mark.ci
async def test_a_drain_commits_past_markers_and_says_if_its_group_is_beyond_the_end(site, kraft):
    await site.write(records(b"a"), producer_id=7)
    await site.end(7, commits=True)
    await site.commit("g", 9, partition=1)
    ended = await kraft(site, *DRAIN, code=1)
    assert (ended.out, await committed(site)) == ("0:0 ", {0: 2, 1: 9})
    assert "t partition 1 from offset 9 (it ends at offset 0" in ended.err


@pytest.mark.ci
async def test_a_drain_commits_nothing_that_a_pipe_s_reader_has_left(site, monkeypatch):
    monkeypatch.setattr("cli.records.consuming.piped_records.SETTLING_S", 60)  # the reader may be slow to leave
    await write(site, 2, 1)
    reader, writer = os.pipe()
    with capture_logs(), os.fdopen(writer, "w") as out, redirect_stdout(out):  # the node logs to stdout too
        head = asyncio.create_task(asyncio.to_thread(lambda: (os.read(reader, 1), os.close(reader))))
        await asyncio.to_thread(run, [*DRAIN, "-b", site.servers])
        await head
    assert await committed(site) == {0: 0, 1: 0}


@pytest.mark.ci
async def test_s17_a_drain_commits_nothing_to_a_recreated_topic(site, kraft, monkeypatch):
    await write(site, 2, 1)
    loop = asyncio.get_running_loop()

    async def recreate():
        await site.http("DELETE", "/topics/t")
        await site.create("t", 2)

    def await_arrival(_):
        asyncio.run_coroutine_threadsafe(recreate(), loop).result()

    monkeypatch.setattr("cli.records.consuming.printed_drain._await_arrival", await_arrival)
    assert "deleted and recreated" in (await kraft(site, *DRAIN, code=1)).err
    assert not any((await committed(site)).values())


@pytest.mark.ci
async def test_a_group_with_members_is_refused_before_any_record(site, kraft):
    await write(site, 2, 1)
    async with AsyncClient(site.servers) as client, client.consume("t", group="g") as consumer:
        await consumer.poll(30)
        ended = await kraft(site, *DRAIN, code=4)
    assert (ended.out, "group g has 1 member" in ended.err) == ("", True)


@pytest.mark.long
async def test_a_drain_renews_an_unchanged_offset_so_that_it_does_not_expire(site, kraft):
    await site.commit("g", 0, metadata="old")
    await kraft(site, *DRAIN)
    assert (await site.offsets())["g", "t", 0][:2] == (0, "")
