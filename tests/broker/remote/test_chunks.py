"""The cache of downloaded blocks serves every block that it is given, whatever it has already."""

import asyncio
from uuid import UUID

from hypothesis import example, given
from hypothesis import strategies as st

from archive.objects import ObjectHead
from broker.remote.chunks import Chunk, ChunkCache

SOURCE = UUID(int=1), 0, 0
DOWNLOADS = st.lists(st.tuples(st.integers(0, 12), st.integers(1, 8), st.booleans()))
"""The first offset of each block, its number of offsets, and whether it is read before the next download."""


def chunk_of(base_offset, end_offset):
    head = ObjectHead(
        topic_id=SOURCE[0], partition=0, base_offset=base_offset, end_offset=end_offset, last_leader_epoch=0,
        blocks=(), aborts=(),
    )  # fmt: skip
    return Chunk(SOURCE, head, 0, b"", ahead=1)


async def download_all(downloads):
    cache = ChunkCache()
    for base_offset, count, is_read in downloads:
        chunk = chunk_of(base_offset, base_offset + count)
        await cache.budget.take(chunk.size_bytes)
        cache.add(chunk)
        assert [offset for offset in range(base_offset, chunk.end_offset) if not cache.find(SOURCE, offset)] == []
        if is_read:
            cache.on_read(cache.find(SOURCE, base_offset), is_finished=bool(count % 2))
    for chunk in filter(None, (cache.find(SOURCE, offset) for offset in range(20))):
        cache.on_read(chunk)
    assert cache.budget.taken_bytes == 0, "a replaced chunk still holds memory that downloads wait for"


@given(DOWNLOADS)
@example([(3, 3, True), (3, 4, True)])
@example([(3, 3, False), (0, 8, True)])
def test_r4_a_block_is_served_although_a_repair_has_moved_its_borders(downloads):
    asyncio.run(download_all(downloads))
