"""A take-over may give a log back to the store's shorter history; a group that was further moves back (G4)."""

from broker.groups.offsets import TopicPartition
from tests.broker.remote.recipes import copy_directories, put_back, run_advice, write_each
from tests.waiting import until


async def test_g4_a_group_goes_on_where_the_records_of_the_store_end(site, tmp_path, kraft):
    await site.create()
    await site.checkpoint()
    copy = await copy_directories(site, tmp_path / "copy")
    await write_each(site, b"stored", 3)
    await site.checkpoint()
    await put_back(site, copy)
    await write_each(site, b"set aside", 8)
    await site.commit("g", 8)
    await run_advice(kraft, site, "--take-over")
    await write_each(site, b"next", 9)
    await until(lambda: site.node.groups.stable_offsets("g", [TopicPartition("t", 0)]))
    assert 3 == (await site.offsets())["g", "t", 0][0]
