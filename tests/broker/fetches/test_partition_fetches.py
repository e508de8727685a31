"""A fetch of many partitions is fair and bounded, is answered once, and reads only partitions that have changed."""

import asyncio
from uuid import UUID

import pytest

from broker.errors import IsolatedLeaderError
from broker.fetches.fetch_set import FetchSet
from broker.fetches.fetch_values import FetchBounds, FetchResult, ReadPosition
from broker.fetches.refills import WAIT_S_MAX
from broker.replication.divergence import EpochEnd
from broker.replication.replica import Fetched
from logstore.log_answers import LogSlice
from tests.broker.fetches.fake_replicas import BATCH_BYTES, FOLLOWER, TOPIC, FakeReplica, World, counts
from wire.errors import ErrorCode, RefusedError


def only(answers) -> FetchResult:
    (answered,) = answers.values()
    return answered


async def test_partitions_share_max_bytes_and_the_first_batch_is_always_sent():
    world = World(3)
    for replica in world.replicas:
        replica.append(5)
    answers = world.fetch(world.set(), max_bytes=7 * BATCH_BYTES)
    assert counts(answers) == {0: 5, 1: 2}
    assert len(answers) == 3, "each partition has an answer"
    assert counts(world.fetch(world.set(), max_bytes=0)) == {0: 1}
    assert counts(world.fetch(world.set(max_bytes=BATCH_BYTES))) == {0: 1, 1: 1, 2: 1}


async def test_a_session_serves_its_partitions_in_turns():
    world = World(4)
    for replica in world.replicas:
        replica.append(100)
    fetched = world.set()
    offsets = [0] * 4
    for _ in range(8):
        for index, count in counts(world.fetch(fetched, max_bytes=2 * BATCH_BYTES)).items():
            offsets[index] += count
            fetched.add(TOPIC, [(index, ReadPosition(offsets[index], 1 << 20))])
    assert offsets == [4, 4, 4, 4]


async def test_records_are_sent_again_until_the_client_advances_its_offset():
    world = World(1)
    world.replicas[0].append()
    fetched = world.set()
    assert counts(world.fetch(fetched)) == {0: 1}
    assert counts(world.fetch(fetched)) == {0: 1}
    fetched.add(TOPIC, [(0, ReadPosition(1, 1 << 20))])
    assert counts(world.fetch(fetched)) == {}


async def test_a_waiting_fetch_is_answered_with_the_first_record():
    world = World(3)
    waiting = world.fetch(world.set(), max_wait_ms=60_000)
    await asyncio.sleep(0)
    assert not waiting.done()
    world.replicas[1].append()
    assert counts(await waiting) == {1: 1}


async def test_a_fetch_waits_for_min_bytes_over_all_partitions():
    world = World(3)
    waiting = world.fetch(world.set(), min_bytes=3 * BATCH_BYTES, max_wait_ms=60_000)
    for replica in world.replicas[:2]:
        replica.append()
        await asyncio.sleep(0.02)  # sleeps: the fetch reads again after a few ms, and must not be done
        assert not waiting.done()
    world.replicas[2].append()
    assert counts(await waiting) == {0: 1, 1: 1, 2: 1}


async def test_a_short_wait_ends_as_soon_as_min_bytes_are_there(monkeypatch):
    monkeypatch.setattr("broker.fetches.partition_fetches.READ_AGAIN_S", 60)
    world = World(1)
    waiting = world.fetch(world.set(follower=FOLLOWER), min_bytes=2 * BATCH_BYTES, max_wait_ms=50_000)
    for is_enough in (False, True):
        world.replicas[0].append()
        await asyncio.sleep(0)
        assert waiting.done() == is_enough
    assert counts(await waiting) == {0: 2}


@pytest.mark.parametrize(
    ("max_bytes", "partition_max_bytes", "found"),
    [(1 << 20, 3 * BATCH_BYTES, {0: 3, 1: 1}), (int(3.5 * BATCH_BYTES), 1 << 20, {0: 3})],
    ids=["a partition is full", "the answer is full"],
)
async def test_a_fetch_of_a_backlog_does_not_wait_for_min_bytes(max_bytes, partition_max_bytes, found):
    world = World(2)
    world.replicas[0].append(5)
    world.replicas[1].append(1)
    fetched = world.set(max_bytes=partition_max_bytes)
    assert counts(world.fetch(fetched, max_bytes=max_bytes, min_bytes=1 << 20, max_wait_ms=60_000)) == found


async def test_a_follower_that_asks_for_no_bytes_waits_for_its_deadline():
    """Without disk space it sets max_bytes=0 for a partition that has records."""
    world = World(1)
    world.replicas[0].append(5)
    world.replicas[0]._read = lambda offset, *_: Fetched(LogSlice(b"", offset, offset), 5, 0, 5)
    waiting = world.fetch(world.set(follower=FOLLOWER, max_bytes=0), max_wait_ms=20)
    assert isinstance(waiting, asyncio.Future)
    assert counts(await waiting) == {}


@pytest.mark.parametrize("max_wait_ms", [0, 5])
async def test_an_empty_fetch_waits_for_the_leaders_sync(max_wait_ms):
    """Even beyond its deadline, since the record is already acknowledged (acks=1)."""
    world = World(2)
    replica = world.replicas[1]
    replica.end_once_synced = 1
    waiting = world.fetch(world.set(), max_wait_ms=max_wait_ms, min_bytes=1 << 20)
    await asyncio.sleep(0.02)  # sleeps: beyond the deadline
    assert not waiting.done()
    replica.append()
    assert counts(await asyncio.wait_for(waiting, 20)) == {1: 1}


async def test_a_fetch_is_answered_with_fewer_bytes_at_its_deadline():
    world = World(2)
    world.replicas[0].append()
    answers = await world.fetch(world.set(), min_bytes=1 << 20, max_wait_ms=20)
    assert counts(answers) == {0: 1}
    assert len(answers) == 2


async def test_an_error_or_a_divergence_is_answered_at_once():
    world = World(2)
    world.replicas[0].refusal = RefusedError(ErrorCode.OFFSET_OUT_OF_RANGE, "no")
    answers = world.fetch(world.set(), max_wait_ms=60_000)
    assert [one.refused and one.refused.code for one in answers.values()] == [ErrorCode.OFFSET_OUT_OF_RANGE, None]
    world.replicas[0].refusal, world.replicas[1].diverging = None, EpochEnd(1, 0)
    answers = world.fetch(world.set(), max_wait_ms=60_000)
    assert [one.fetched.diverging for one in answers.values()] == [None, EpochEnd(1, 0)]


async def test_a_lost_leadership_ends_the_wait_and_the_next_fetch_reads_the_new_replica():
    world = World(1)
    fetched = world.set()
    waiting = world.fetch(fetched, max_wait_ms=60_000)
    old = world.replicas[0]
    world.replicas[0] = FakeReplica(world.purgatory)
    world.replicas[0].append(3)
    old.resign()
    assert counts(await waiting) == {0: 3}
    world.replicas[0].append(1)
    assert counts(world.fetch(fetched)) == {0: 4}


async def test_each_unknown_topic_has_its_own_error():
    world = World(1)
    fetched = world.set()
    fetched.add(UUID(int=8), [(0, ReadPosition(0, 1))])
    fetched.add("name", [(0, ReadPosition(0, 1))])
    codes = [one.refused and one.refused.code for one in world.fetch(fetched).values()]
    assert codes == [None, ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]


async def test_a_follower_reads_to_the_log_end_and_acknowledges_its_fetch_offset():
    """S2: each fetch acknowledges the records below its offset."""
    world = World(1)
    replica = world.replicas[0]
    replica.append(3, committed=False)
    assert counts(world.fetch(world.set())) == {}
    fetched = world.set(follower=FOLLOWER)
    assert counts(world.fetch(fetched)) == {0: 3}
    fetched.add(TOPIC, [(0, ReadPosition(3, 1 << 20))])
    waiting = world.fetch(fetched, max_wait_ms=60_000)
    assert replica.acknowledged == [0, 3]
    replica.append(committed=False)
    assert counts(await waiting) == {0: 1}


async def test_a_new_high_watermark_waits_for_the_next_answer_to_a_follower():
    world = World(1)
    replica = world.replicas[0]
    fetched = world.set(follower=FOLLOWER)
    waiting = world.fetch(fetched, max_wait_ms=30)
    replica.append(1, committed=False)
    await waiting
    fetched.add(TOPIC, [(0, ReadPosition(1, 1 << 20))])
    waiting = world.fetch(fetched, max_wait_ms=500)
    reads = replica.reads
    replica.high_watermark = 1
    world.purgatory.advance(replica.high_watermark_key, 1)
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert replica.reads == reads
    assert only(await waiting).fetched.high_watermark == 1


async def test_a_session_reads_only_partitions_that_have_changed():
    world = World(50)
    fetched = world.set()
    fetched.watch()
    world.fetch(fetched)
    for replica in world.replicas:
        replica.reads = 0
    world.replicas[17].append()
    assert counts(world.fetch(fetched)) == {17: 1}
    assert [index for index, replica in enumerate(world.replicas) if replica.reads] == [17]
    assert world.lookups == 50


async def test_a_session_reads_all_partitions_at_intervals():
    """There is no event when retention moves the start of a log."""
    world = World(3)
    world.fetches._read_all_s = 0.0
    fetched = world.set()
    assert len(world.fetch(fetched)) == 3
    assert len(world.fetch(fetched)) == 3


async def test_a_second_fetch_of_a_session_ends_the_first_one():
    world = World(1)
    fetched = world.set()
    first = world.fetch(fetched, max_wait_ms=60_000)
    second = world.fetch(fetched, max_wait_ms=60_000)
    assert counts(await first) == {}
    world.replicas[0].append()
    assert counts(await second) == {0: 1}


async def test_answered_and_cancelled_fetches_are_forgotten():
    world = World(2)
    waiting = world.fetch(world.set(), max_wait_ms=10)
    await waiting
    fetched = world.set(follower=FOLLOWER)
    gone = world.fetch(fetched, max_wait_ms=60_000)
    gone.cancel()
    await asyncio.wait([gone])  # unlike gather, from Python 3.12 on, it lets the future's callbacks run first
    fetched.close()
    assert not world.fetches._waiting
    world.replicas[0].append()


async def test_a_closed_fetch_set_has_no_watchers():
    world = World(2)
    for follower in (None, FOLLOWER):
        fetched = world.set(follower=follower)
        fetched.watch()
        world.fetch(fetched)
        assert world.purgatory._purgatory._watchers
        fetched.drop(TOPIC, [0, 5])
        fetched.close()
        assert not world.purgatory._purgatory._watchers


async def test_a_leader_learns_which_partitions_a_follower_no_longer_fetches():
    world = World(2)
    consumer, follower = world.set(), world.set(follower=FOLLOWER)
    for fetched in (consumer, follower):
        world.fetch(fetched)
        fetched.drop(TOPIC, [0])
        fetched.end(is_disconnected=True)
    broker_id, _ = FOLLOWER
    assert [replica.left for replica in world.replicas] == [[(broker_id, False)], [(broker_id, True)]]


async def test_waiting_fetches_are_answered_when_the_node_stops():
    world = World(1)
    waiting = world.fetch(world.set(), max_wait_ms=60_000)
    world.fetches.answer_all_now()
    assert counts(await waiting) == {}


@pytest.mark.parametrize("max_wait_ms", [0, -5])
async def test_a_fetch_without_max_wait_is_answered_at_once(max_wait_ms):
    world = World(1)
    assert counts(world.fetch(world.set(), max_wait_ms=max_wait_ms)) == {}


async def acknowledging_follower(world: World, sent: range) -> FetchSet:
    """Return a follower's session that has got a record of each of these partitions, and is about to acknowledge."""
    fetched = world.set(follower=FOLLOWER)
    fetched.watch()
    for index in sent:
        world.replicas[index].append(committed=False)
    assert counts(world.fetch(fetched, max_wait_ms=500)) == dict.fromkeys(sent, 1)
    fetched.add(TOPIC, [(index, ReadPosition(1, 1 << 20)) for index in sent])
    return fetched


@pytest.mark.parametrize("is_in_sync", [True, False])
async def test_a_follower_that_is_in_sync_gets_a_high_watermark_without_a_read(is_in_sync):
    world = World(2)
    replica = world.replicas[0]
    replica.is_in_sync = is_in_sync
    fetched = await acknowledging_follower(world, range(1))
    waiting = world.fetch(fetched, max_wait_ms=500)
    reads = replica.reads
    replica.high_watermark = 1
    world.purgatory.advance(replica.high_watermark_key, 1)
    world.replicas[1].append(committed=False)
    assert {partition.index: answered.fetched.high_watermark for partition, answered in (await waiting).items()} == {
        0: 1,
        1: 0,
    }
    world.fetch(fetched)
    assert replica.reads - reads == (0 if is_in_sync else 2), "S8: a replica joins only by a fetch that counts"


async def test_the_requests_of_a_full_window_go_to_a_follower_in_one_round(monkeypatch):
    monkeypatch.setattr("broker.fetches.refills.WAIT_S_MAX", 60)
    monkeypatch.setattr("broker.fetches.refills.WAIT_ROUNDS", 1e12)
    world = World(10)
    fetched = await acknowledging_follower(world, range(2))
    for replica in world.replicas[2:5]:
        replica.append(committed=False)
    world.fetches.full_windows += 1
    waiting = world.fetch(fetched, max_wait_ms=4_000)
    assert world.replicas[0].acknowledged[-1:] == [1], "the acknowledgement does not wait"
    for replica in world.replicas[5:7]:
        for _ in range(3):
            await asyncio.sleep(0)
        assert not waiting.done()
        replica.append(committed=False)
    for _ in range(3):
        await asyncio.sleep(0)
    assert counts(waiting.result()) == dict.fromkeys(range(2, 7), 1)


@pytest.mark.parametrize("is_window_full", [True, False])
async def test_records_wait_for_refills_only_briefly_and_only_behind_a_full_window(is_window_full):
    world = World(10)
    fetched = await acknowledging_follower(world, range(2))
    world.replicas[2].append(committed=False)
    world.fetches.full_windows += is_window_full
    answers = world.fetch(fetched, max_wait_ms=4_000)
    assert isinstance(answers, asyncio.Future) == is_window_full
    if is_window_full:
        await asyncio.sleep(2 * WAIT_S_MAX)  # timers run in their order, however late
        answers = answers.result()
    assert counts(answers) == {2: 1}


async def test_l6_an_isolated_leader_serves_what_it_has_and_refuses_only_the_partitions_that_are_at_their_end():
    world = World(2)
    world.replicas[0].append(3)
    for replica in world.replicas:
        replica.is_isolated = True
    answers = world.fetch(world.set(), max_wait_ms=60_000)
    assert counts(answers) == {0: 3}
    assert [one.refused and one.refused.code for one in answers.values()] == [None, ErrorCode.NOT_LEADER_OR_FOLLOWER]


@pytest.mark.parametrize("was_waiting", [False, True])
async def test_l6_the_refusal_of_an_isolated_leader_ends_a_long_wait_but_not_at_once(monkeypatch, was_waiting):
    """Java's consumer fetches again without a pause, so a refusal that came at once would make it spin."""
    monkeypatch.setattr("broker.fetches.partition_fetches.ISOLATED_WAIT_S", 0.05)
    world, now_s = World(1), asyncio.get_running_loop().time
    (replica,), began_s = world.replicas, now_s()
    replica.is_isolated = not was_waiting
    waiting = world.fetch(world.set(), max_wait_ms=600_000)
    if was_waiting:
        replica.is_isolated = True
        world.purgatory.fail(replica.high_watermark_key, RuntimeError())
    (answer,) = (await asyncio.wait_for(waiting, 30)).values()
    assert isinstance(answer.refused, IsolatedLeaderError)
    assert now_s() - began_s >= 0.049


@pytest.mark.parametrize("end", ["answered", "cancelled"])
async def test_a_fetch_that_has_ended_leaves_no_deadline(end):
    world = World(1)
    waiting = world.fetch(world.set(), max_wait_ms=60_000)
    assert world.purgatory._purgatory.next_deadline_ms is not None
    if end == "answered":
        world.replicas[0].append()
    else:
        waiting.cancel()
    await asyncio.wait([waiting])
    assert (world.purgatory._purgatory.next_deadline_ms, world.fetches.waiting_count) == (None, 0)


@pytest.mark.parametrize("max_wait_ms", [1, 60_000], ids=["at the deadline", "woken"])
async def test_a_fetch_that_fails_gets_the_error_and_delays_no_other(max_wait_ms):
    world = World(1)
    failing = world.fetches.fetch(world.set(), FetchBounds(1 << 20, 1, max_wait_ms), lambda _: 1 / 0)
    other = world.fetch(world.set(), max_wait_ms=max_wait_ms)
    if max_wait_ms > 1:
        world.replicas[0].append()
    await asyncio.wait_for(other, 10)
    assert isinstance(failing.exception(), ZeroDivisionError)
    assert world.fetches.waiting_count == 0


@pytest.mark.parametrize("end", ["the leader's sync is late", "the node stops"])
async def test_a_fetch_that_fails_in_its_last_read_gets_the_error_and_delays_no_other(monkeypatch, end):
    monkeypatch.setattr("broker.fetches.partition_fetches.LEADER_SYNC_S_MAX", 0.001)
    world = World(1)
    world.replicas[0].end_once_synced = 1
    failing = world.fetches.fetch(world.set(), FetchBounds(1 << 20, 1, 1), lambda _: 1 / 0)
    other = world.fetch(world.set(), max_wait_ms=1)
    if end == "the node stops":
        world.fetches.answer_all_now()
    await asyncio.wait([failing, other], timeout=10)
    assert isinstance(failing.exception(), ZeroDivisionError)
    assert (counts(other.result()), world.fetches.waiting_count) == ({}, 0)


async def test_answered_fetches_do_not_pile_up_behind_an_earlier_deadline(monkeypatch):
    monkeypatch.setattr("broker.purgatory.SWEEP_WAITERS_MIN", 8)
    world = World(1)
    earlier = world.fetch(world.set(), max_wait_ms=30_000)
    for _ in range(50):
        fetched = world.set()
        world.fetch(fetched, max_wait_ms=60_000)
        fetched.waiting.finish()
    assert not earlier.done()
    assert len(world.purgatory._purgatory._by_deadline) <= 8
