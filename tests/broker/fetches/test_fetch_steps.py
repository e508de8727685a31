"""A large fetch is read in short steps, counts its bytes meanwhile, and copes with what changes between the steps."""

import asyncio
from dataclasses import replace

import pytest

from api.kafka.flow.bytes_in_flight import KafkaBytesInFlight
from broker.fetches.fetch_values import ReadPosition
from broker.replication.replica import Fetched
from broker.steps import PARTITION_BYTES_MAX, STEP_BYTES
from logstore.log_answers import LogSlice
from tests.broker.fetches.fake_replicas import BATCH_BYTES, FOLLOWER, TOPIC, World, counts
from wire.errors import ErrorCode

MIB = 1 << 20
BATCHES = MIB // BATCH_BYTES


def backlog(partitions: int, *, memory_bytes: int = 1 << 30) -> World:
    """Return a world in which each partition has a MiB of records."""
    world = World(partitions)
    world.fetches.memory = KafkaBytesInFlight(memory_bytes)
    for replica in world.replicas:
        replica.append(BATCHES)
    return world


@pytest.mark.parametrize("follower", [None, FOLLOWER])
@pytest.mark.parametrize("max_wait_ms", [0, 500])
async def test_an_iteration_reads_one_step_and_the_bytes_count_until_the_answer(follower, max_wait_ms):
    world = backlog(8)
    memory, fetched = world.fetches.memory, world.set(follower=follower, max_bytes=STEP_BYTES // 2 + BATCH_BYTES)
    answer = world.fetch(fetched, max_bytes=50 * MIB, max_wait_ms=max_wait_ms)
    for read_count in (2, 4, 6):
        assert sum(replica.reads for replica in world.replicas) == read_count
        assert memory.held_bytes // (STEP_BYTES // 2) == read_count
        assert memory.answers.held_bytes == (0 if follower else memory.held_bytes), "no consumer waits for a follower"
        await asyncio.sleep(0)
    assert list(counts(await answer)) == list(range(8))
    await asyncio.sleep(0)
    assert memory.held_bytes == 0
    assert [replica.acknowledged for replica in world.replicas] == [[0] if follower else []] * 8, "S2"


async def test_one_partition_gives_a_bounded_part_but_a_larger_batch_whole():
    world = World(2)
    world.replicas[0].append(20 * BATCHES)
    large = Fetched(LogSlice(bytes(3 * MIB), 0, 1), 1, 0, 1)
    world.replicas[1]._read = lambda *limits: large if limits[-1] else replace(large, slice=LogSlice(b"", 0, 0))
    first = {0: PARTITION_BYTES_MAX // BATCH_BYTES}
    whole = await world.fetch(world.set(max_bytes=50 * MIB), max_bytes=50 * MIB)
    assert counts(whole) == first | {1: 3 * MIB // BATCH_BYTES}
    assert counts(await world.fetch(world.set(max_bytes=3 * MIB - 1), max_bytes=50 * MIB)) == first


async def test_answers_that_grow_side_by_side_stay_within_the_limit():
    world = backlog(32, memory_bytes=64 * MIB)
    answers = [world.fetch(world.set(), max_bytes=8 * MIB) for _ in range(16)]
    while not all(answer.done() for answer in answers):
        assert world.fetches.memory.held_bytes <= 32 * MIB
        await asyncio.sleep(0)
    assert all(counts(answer.result()) and len(answer.result()) == 32 for answer in answers)


async def test_a_fetch_does_not_wait_for_min_bytes_with_memory_that_others_need():
    world = backlog(1, memory_bytes=64 * MIB)
    world.replicas[0].log_end_offset = world.replicas[0].high_watermark = 1
    answer = world.fetch(world.set(), min_bytes=MIB, max_wait_ms=60_000)
    assert world.fetches.memory.held_bytes == BATCH_BYTES
    world.fetches.memory.answers.change(32 * MIB)
    world.replicas[0].append()
    assert counts(await answer) == {0: 2}


async def test_a_cancelled_fetch_reads_no_more_and_releases_its_memory():
    world = backlog(4)
    answer = world.fetch(world.set(), max_bytes=50 * MIB)
    answer.cancel()
    await asyncio.wait([answer])
    assert (sum(replica.reads for replica in world.replicas), world.fetches.memory.held_bytes) == (1, 0)


async def test_each_partition_has_the_state_of_its_own_step():
    world = backlog(4)
    fetched = world.set()
    answer = world.fetch(fetched, max_bytes=50 * MIB)
    world.replicas[0].resign()
    world.replicas[1].resign()
    fetched.drop(TOPIC, [2])
    world.replicas[3].append()
    found = {partition.index: result for partition, result in (await answer).items()}
    assert list(found) == [0, 1, 3]
    assert ErrorCode.NOT_LEADER_OR_FOLLOWER is found[1].refused.code
    assert [found[index].fetched.high_watermark for index in (0, 3)] == [BATCHES, BATCHES + 1]
    fetched.add(TOPIC, [(3, ReadPosition(BATCHES + 1, MIB))])
    assert sorted(partition.index for partition, result in world.fetch(fetched).items() if result.refused) == [0, 1]


async def test_a_fetch_that_is_ended_between_its_steps_names_every_partition():
    world = backlog(8)
    answer = world.fetch(world.set(), max_bytes=50 * MIB)
    world.fetches.answer_all_now()
    assert (list(counts(answer.result())), len(answer.result())) == ([0, 1], 8)


async def test_fetches_that_are_woken_together_stay_within_the_limit():
    world = World(1)
    memory = world.fetches.memory = KafkaBytesInFlight(16 * MIB)
    answers = [world.fetch(world.set(), max_wait_ms=60_000) for _ in range(32)]
    world.replicas[0].append(BATCHES)
    sizes = [counts(answer)[0] * BATCH_BYTES for answer in await asyncio.gather(*answers)]
    assert sum(sizes) <= 9 * MIB, "the share of answers is 8 MiB, and each fetch may take 64 KiB"
    assert (memory.held_bytes, world.fetches.waiting_count) == (0, 0)
